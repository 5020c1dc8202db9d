use std::sync::atomic::AtomicBool;

use super::*;

fn run(entries: &[(u32, Name, u8)], marks: &[(&str, &str)]) -> Run {
    let mut run = Run::default();
    for (owner, name, value) in entries {
        let of_owner = run.entries.entry(Owner(*owner)).or_default();
        of_owner.push((*name, [*value; VALUE_LEN]));
    }
    let marks = marks.iter();
    run.marks
        .extend(marks.map(|(name, value)| (name.as_bytes().to_vec(), value.as_bytes().to_vec())));
    run
}

fn values(runs: &Runs, owner: u32, names: &[Name]) -> Vec<Option<u8>> {
    let found = runs.get_many(Owner(owner), names).unwrap();
    found.iter().map(|value| value.map(|v| v[0])).collect()
}

#[test]
fn what_was_taken_in_is_found_also_after_opening_again() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("runs");
    let runs = Runs::open(&path, Arc::new(|_, _| false)).unwrap();
    runs.take_in(run(&[(1, 9, 1), (1, 3, 2), (2, 9, 3)], &[("a1", "x")]))
        .unwrap();
    runs.take_in(run(&[(1, 9, 4), (1, 9, 5)], &[("a2", "y")]))
        .unwrap();
    drop(runs);
    let runs = Runs::open(&path, Arc::new(|_, _| false)).unwrap();
    assert_eq!(values(&runs, 1, &[9, 3, 4]), [Some(5), Some(2), None]);
    assert_eq!(values(&runs, 2, &[9]), [Some(3)]);
    assert_eq!(runs.mark(b"a1").unwrap(), Some(b"x".to_vec()));
    let marks = runs.marks(b"a").unwrap();
    assert_eq!(marks.keys().collect::<Vec<_>>(), [b"1", b"2"]);
    let mut all = 0;
    runs.for_each(&mut |_, _, _| {
        all += 1;
        true
    })
    .unwrap();
    assert_eq!(all, 3);
    assert!(runs.usage().bytes > 0);
}

#[test]
fn a_store_whose_manifest_ends_early_has_all_runs_or_is_refused() {
    let mut refused = 0;
    for missing in (1..400).step_by(30) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("runs");
        let open = || Runs::open(&path, Arc::new(|_, _| false));
        let runs = open().unwrap();
        for name in [1, 2] {
            runs.take_in(run(&[(1, name, 7)], &[])).unwrap();
        }
        drop(runs);
        let current = std::fs::read_to_string(path.join("CURRENT")).unwrap();
        let manifest = path.join(current.trim());
        let all = std::fs::read(&manifest).unwrap();
        std::fs::write(&manifest, &all[..all.len().saturating_sub(missing)]).unwrap();
        match open() {
            Ok(runs) => assert_eq!(values(&runs, 1, &[1, 2]), [Some(7); 2], "{missing}"),
            Err(error) => refused += usize::from(error.to_string().contains("has lost")),
        }
    }
    assert!(refused > 0);
}

#[test]
fn an_owner_goes_whole_and_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let runs = Runs::open(&dir.path().join("runs"), Arc::new(|_, _| false)).unwrap();
    runs.take_in(run(&[(1, 9, 1), (2, 9, 2), (3, 9, 3)], &[("o2", "")]))
        .unwrap();
    runs.remove_owner(Owner(2), &[b"o2".to_vec()]).unwrap();
    for (owner, left) in [(1, Some(1)), (2, None), (3, Some(3))] {
        assert_eq!(values(&runs, owner, &[9]), [left]);
    }
    assert_eq!(runs.mark(b"o2").unwrap(), None);
}

/// A filter is made for as many.
#[test]
fn entries_are_counted_in_all_files_also_after_opening_again() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("runs");
    let runs = Runs::open(&path, Arc::new(|_, _| false)).unwrap();
    for file in 0..25u128 {
        let names = file * 4_000..(file + 1) * 4_000;
        // As hashes are: all over.
        let entries = names.map(|name| (1, name.wrapping_mul(Name::MAX / 1_000_003), 1));
        runs.take_in(run(&entries.collect::<Vec<_>>(), &[]))
            .unwrap();
    }
    // Each file also has the mark with the number of its last run.
    let usage = runs.usage();
    assert_eq!(usage.entries, 100_000 + usage.files);
    drop(runs);
    let entries = Runs::open(&path, Arc::new(|_, _| false))
        .unwrap()
        .usage()
        .entries;
    assert!((95_000..110_000).contains(&entries), "{entries}");
}

#[test]
fn what_the_rule_gives_up_goes_and_marks_stay() {
    let dir = tempfile::tempdir().unwrap();
    let gives_up = Arc::new(AtomicBool::new(false));
    let asked = Arc::clone(&gives_up);
    let rule: Rule =
        Arc::new(move |owner, value| asked.load(Ordering::Relaxed) && owner.0 == 1 && value[0] < 5);
    let runs = Runs::open(&dir.path().join("runs"), rule).unwrap();
    runs.take_in(run(&[(1, 1, 1), (1, 2, 7), (2, 1, 1)], &[("m", "1")]))
        .unwrap();
    runs.compact();
    assert_eq!(values(&runs, 1, &[1, 2]), [Some(1), Some(7)]);
    gives_up.store(true, Ordering::Relaxed);
    // A file is merged again only with another.
    runs.take_in(run(&[(3, 1, 9)], &[])).unwrap();
    runs.compact();
    assert_eq!(values(&runs, 1, &[1, 2]), [None, Some(7)]);
    assert_eq!(values(&runs, 2, &[1]), [Some(1)]);
    assert_eq!(runs.mark(b"m").unwrap(), Some(b"1".to_vec()));
}
