//! A disk in memory, with power cuts and other faults.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

use super::disk::{Disk, FileId, PAGE, ReadError};

pub(super) const SECTOR: usize = 512;

#[derive(Clone, Default)]
pub(crate) struct State {
    pub(super) files: BTreeMap<FileId, Vec<u8>>,
    /// The earlier contents of the pages that have not been synced, by offset.
    dirty: BTreeMap<(FileId, usize), Vec<u8>>,
    /// The changes of the directory that have not been synced.
    created: Vec<FileId>,
    removed: Vec<(FileId, Vec<u8>)>,
    /// Number of changes and syncs after which every operation fails.
    pub(crate) steps_left: Option<usize>,
    pub(crate) capacity: Option<usize>,
    /// The offsets of failing pages. They follow their file when it is renamed.
    pub(super) unreadable: Vec<(FileId, usize)>,
    pub(super) unwritable: Vec<(FileId, usize)>,
}

impl State {
    fn step(&mut self) -> io::Result<()> {
        if let Some(left) = &mut self.steps_left {
            *left = left.checked_sub(1).ok_or(io::ErrorKind::Other)?;
        }
        Ok(())
    }
}

#[derive(Clone, Default)]
pub(crate) struct SimulatedDisk(Rc<RefCell<State>>);

impl SimulatedDisk {
    pub(crate) fn state(&self) -> RefMut<'_, State> {
        self.0.borrow_mut()
    }

    #[cfg(test)]
    pub(super) fn snapshot(&self) -> Self {
        Self(Rc::new((*self.0).clone()))
    }

    /// Leaves each unsynced sector old, new or destroyed, and reverts some of the directory's unsynced changes.
    pub(crate) fn cut_power(&self, rng: &mut fastrand::Rng) {
        let State { mut files, dirty, created, removed, .. } = self.0.take();
        files.extend(removed.into_iter().filter(|_| rng.bool()));
        files.retain(|file, _| !created.contains(file) || rng.bool());

        for ((file, offset), old) in dirty {
            let Some(bytes) = files.get_mut(&file).and_then(|bytes| bytes.get_mut(offset..)) else { continue };
            let outcomes = [0..1, 1..2, 2..3, 0..6][rng.usize(..4)].clone();
            for (sector, old) in bytes.chunks_mut(SECTOR).zip(old.chunks(SECTOR)) {
                match rng.u8(outcomes.clone()) {
                    0 => sector.copy_from_slice(old),
                    1 => rng.fill(sector),
                    _ => {}
                }
            }
        }
        self.state().files = files;
    }
}

impl Disk for SimulatedDisk {
    fn list(&self) -> io::Result<Vec<(FileId, usize)>> {
        Ok(self.state().files.iter().rev().map(|(file, bytes)| (*file, bytes.len())).collect())
    }

    fn read(&self, file: FileId, offset: usize, buffer: &mut [u8]) -> Result<(), ReadError> {
        let state = self.state();
        let is_bad =
            state.unreadable.iter().any(|&(bad, at)| bad == file && (offset..offset + buffer.len()).contains(&at));
        if is_bad || state.steps_left == Some(0) {
            return Err(ReadError::Medium);
        }

        let bytes = state.files.get(&file).and_then(|bytes| bytes.get(offset..)).unwrap_or_default();
        let count = bytes.len().min(buffer.len());
        buffer[..count].copy_from_slice(&bytes[..count]);
        Ok(())
    }

    fn write(&self, file: FileId, offset: usize, bytes: &[u8]) -> io::Result<()> {
        let state = &mut *self.state();
        for (page, offset) in bytes.chunks(PAGE).zip((offset..).step_by(PAGE)) {
            state.step()?;
            let is_full =
                state.capacity.is_some_and(|limit| state.files.values().map(Vec::len).sum::<usize>() >= limit);
            let contents = state.files.entry(file).or_insert_with(|| {
                state.created.push(file);
                Vec::new()
            });

            if contents.len() < offset + PAGE {
                if is_full {
                    return Err(io::ErrorKind::StorageFull.into());
                }
                contents.resize(offset + PAGE, 0);
            }

            if state.unwritable.contains(&(file, offset)) {
                return Err(io::ErrorKind::Other.into());
            }

            assert_eq!((offset % PAGE, page.len()), (0, PAGE), "the queue writes whole pages");
            let target = &mut contents[offset..offset + PAGE];
            state.dirty.entry((file, offset)).or_insert_with(|| target.to_vec());
            target.copy_from_slice(page);
        }

        state.step()?;
        state.dirty.retain(|(dirty, _), _| *dirty != file);
        Ok(())
    }

    fn remove(&self, file: FileId) -> io::Result<()> {
        let state = &mut *self.state();
        state.step()?;
        state.removed.extend(state.files.remove_entry(&file));
        Ok(())
    }

    fn rename(&self, from: FileId, to: FileId) -> io::Result<()> {
        let state = &mut *self.state();
        state.step()?;
        let Some(bytes) = state.files.remove(&from) else { return Ok(()) };
        state.files.insert(to, bytes);

        for (file, _) in state.unreadable.iter_mut().chain(&mut state.unwritable).filter(|(file, _)| *file == from) {
            *file = to;
        }
        Ok(())
    }

    fn sync_directory(&self) -> io::Result<()> {
        let mut state = self.state();
        state.step()?;
        state.created.clear();
        state.removed.clear();
        Ok(())
    }
}
