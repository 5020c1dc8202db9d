//! Fuzz targets: functions that come back from any bytes; a panic is a finding. The test here runs each over its seeds and what is like
//! them, so that `make test` compiles and tries them; `scripts/fuzz.sh` lets libFuzzer look further, led by coverage.
#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a panic is a finding"
)]

pub mod batch;
pub mod deliver_at;
pub mod derived_files;
pub mod frame;
mod log;
pub mod recovery;
pub mod repeat;
pub mod request;
pub mod timer_files;

#[cfg(test)]
mod tests {
    use std::{fs, thread};

    use proptest::{
        collection::vec,
        prelude::*,
        sample::{Index, select},
        test_runner::{Config, TestRunner},
    };

    use super::*;

    type Target = fn(&[u8]);

    const TARGETS: [(&str, Target); 8] = [
        ("batch", batch::run),
        ("deliver_at", deliver_at::run),
        ("derived_files", derived_files::run),
        ("frame", frame::run),
        ("recovery", recovery::run),
        ("repeat", repeat::run),
        ("request", request::run),
        ("timer_files", timer_files::run),
    ];

    /// What clients sent, and what was found once; some have none.
    fn seeds(target: &str) -> Vec<Vec<u8>> {
        let folder = format!("{}/../seeds/{target}", env!("CARGO_MANIFEST_DIR"));
        let files = fs::read_dir(folder).into_iter().flatten();
        let bytes = files.map(|file| fs::read(file.unwrap().path()).unwrap());
        bytes.collect()
    }

    /// One of them, or nothing, with some bytes replaced, taken out, or put between the others.
    fn like(mut seeds: Vec<Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
        seeds.push(Vec::new());
        let change = (any::<Index>(), 0..8_usize, vec(any::<u8>(), 0..16));
        (select(seeds), vec(change, 0..8)).prop_map(|(mut bytes, changes)| {
            for (at, cut, new) in changes {
                let at = at.index(bytes.len() + 1);
                let end = (at + cut).min(bytes.len());
                drop(bytes.splice(at..end, new));
            }
            bytes
        })
    }

    #[test]
    fn every_target_comes_back_from_its_seeds_and_what_is_like_them() {
        thread::scope(|scope| {
            for (name, run) in TARGETS {
                scope.spawn(move || {
                    let seeds = seeds(name);
                    for seed in &seeds {
                        run(seed);
                    }
                    let config = Config {
                        cases: 2_000,
                        failure_persistence: None,
                        ..Config::default()
                    };
                    let tried = TestRunner::new(config).run(&like(seeds), |bytes| {
                        run(&bytes);
                        Ok(())
                    });
                    tried.unwrap_or_else(|why| panic!("{name}: {why}"));
                });
            }
        });
    }
}
