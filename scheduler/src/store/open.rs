//! Creates an empty timer store, or opens one from its last checkpoint.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque},
    sync::Arc,
};

use common::units::Offset;
use storage::disk::{OpenMode, is_of_place, read_all};

use super::{
    StoreError, StoreOptions, TimerStore,
    files::{SpanFile, remove_runs},
    manifest::{MANIFEST, Manifest, Marks},
    run::Run,
    run_places::next_generation,
    span::FileName,
};

/// Returns the last checkpoint; `None` if there is none, or if it is damaged.
fn read_manifest(options: &StoreOptions) -> Result<Option<Manifest>, StoreError> {
    let path = options.dir.join(MANIFEST);
    if !options.disk.exists(&path) {
        return Ok(None);
    }
    match read_all(&*options.disk, &path) {
        Err(error) if is_of_place(&error) => Ok(None),
        read => Ok(Manifest::decode(&read?)),
    }
}

impl TimerStore {
    /// Creates an empty store. Deletes all files of an earlier one.
    pub fn create(options: StoreOptions) -> Result<Self, StoreError> {
        let mut next_file = 0;
        if options.disk.exists(&options.dir) {
            let manifest = options.dir.join(MANIFEST);
            if options.disk.exists(&manifest) {
                options.disk.remove_file(&manifest)?;
                options.disk.sync_dir(&options.dir)?;
            }
            // A checkpoint of the earlier store may still be written. It must not match the files of this store, so
            // their numbers continue.
            next_file = remove_runs(&options, &HashSet::new())?;
        }
        Ok(Self {
            next_file,
            ..Self::empty(options)
        })
    }

    /// Returns whether the last checkpoint has frames behind `log_end`. Once the log has grown again, [`Self::open`] cannot notice that.
    pub fn is_ahead(options: &StoreOptions, log_end: Offset) -> Result<bool, StoreError> {
        Ok(read_manifest(options)?.is_some_and(|manifest| manifest.marks.settled_to > log_end))
    }

    /// Opens the store from its last checkpoint. Returns it with its position in the log: the caller must apply all
    /// later frames. Returns `None` if there is no checkpoint, or if it does not match a log that ends at `log_end`.
    pub fn open(
        options: StoreOptions,
        log_end: Offset,
    ) -> Result<Option<(Self, Marks)>, StoreError> {
        let Some(manifest) = read_manifest(&options)?.filter(|m| m.marks.settled_to <= log_end)
        else {
            return Ok(None);
        };
        let mut store = Self::empty(options);
        store.pending = manifest.pending;
        store.pending_bytes = manifest.pending_bytes;
        store.bookkeeping = manifest.bookkeeping;
        store.moved = manifest.moved.into_iter().collect();
        for info in manifest.runs {
            let FileName { span, number } = info.file;
            let path = info.file.path(&store.options.dir);
            if !store.options.disk.exists(&path) {
                return Ok(None);
            }
            store.next_file = store.next_file.max(number + 1);
            // If a span has several files, the last one is written to.
            if store
                .files
                .get(&span)
                .is_none_or(|file| file.name != info.file)
            {
                let file = store.options.disk.open(&path, OpenMode::ReadWrite)?;
                let file = SpanFile {
                    name: info.file,
                    file,
                    len: 0,
                    unsynced: false,
                };
                store.files.insert(span, file);
            }
            if let Some(span) = store.files.get_mut(&span) {
                span.len = span.len.max(info.end());
                let runs = if info.file.span.is_of_moved() {
                    &mut store.moved_runs
                } else {
                    &mut store.runs
                };
                runs.push(Run::new(info, Arc::clone(&span.file)));
            }
        }
        for span in store.files.values() {
            if span.file.len()? < span.len {
                return Ok(None);
            }
            // Removes bytes that were written after the checkpoint.
            span.file.set_len(span.len)?;
        }
        let kept = store.files.values().map(|file| file.name).collect();
        store.next_file = store.next_file.max(remove_runs(&store.options, &kept)?);
        Ok(Some((store, manifest.marks)))
    }

    fn empty(options: StoreOptions) -> Self {
        Self {
            options,
            memtable: BTreeMap::new(),
            unsorted: Vec::new(),
            unsorted_first: None,
            removed: BTreeSet::new(),
            runs: Vec::new(),
            generation: next_generation(),
            files: BTreeMap::new(),
            next_file: 0,
            obsolete: Vec::new(),
            done: None,
            ahead: VecDeque::new(),
            merge: None,
            moved: HashMap::new(),
            moved_runs: Vec::new(),
            pending: 0,
            pending_bytes: 0,
            bookkeeping: (0, 0),
            changes: 0,
        }
    }
}
