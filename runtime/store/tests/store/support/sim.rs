//! A simulated machine whose disk can lose power or fail on demand. It implements the store's `Medium` and `RawFile` in
//! memory.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};

use husk_store::{Medium, RawFile};

const STORE: &str = "store";
const NEW: &str = "new";
const KEY: &str = "key";
/// The files that form a set of unread files.
const MOVED: [&str; 5] = [STORE, "store.journal-0", "store.journal-1", "stale-0", "stale-1"];
const PAGE: usize = 4096;

/// The fault of a bad page. It outlasts reboots and renames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bad {
    Unreadable,
    /// As on Linux, the sync reports the failure, and not the write.
    Unwritable,
}

/// An injected fault. It lasts until it is cleared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The disk is full: every write fails.
    Full,
    /// The file system is read-only.
    ReadOnly,
    /// A sync fails and later syncs do not report it. The data stays in the page cache only.
    Sync,
    /// Reads fail.
    Read,
    /// Reads fail if they include this offset of the named file.
    Sector(&'static str, u64),
    /// The disk is full, but existing data can be overwritten.
    NoFreeBlock,
}

/// A machine with a disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct Machine(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    names: BTreeMap<String, usize>,
    files: Vec<SimFile>,
    /// Number of boots so far. Handles from earlier boots are invalid.
    boot: u64,
    /// Number of operations until the power is cut.
    operations_until_cut: Option<u64>,
    fault: Option<Fault>,
    operations: u64,
    random: Random,
    on_sync: Hook,
}

#[derive(Default)]
struct Hook(Option<Box<dyn FnMut() + Send>>);

#[derive(Debug, Default)]
struct SimFile {
    durable: Vec<u8>,
    cached: Vec<u8>,
    unsynced: Vec<Unsynced>,
    bad: Vec<(Bad, Range<usize>)>,
}

#[derive(Clone, Debug)]
enum Unsynced {
    Write(usize, Vec<u8>),
    Len(usize),
}

impl Machine {
    pub(crate) fn medium(&self) -> Box<dyn Medium> {
        Box::new(Handle { machine: self.clone(), boot: self.inner().boot, file: None, set: 0 })
    }

    /// Cuts the power after `operations` more disk operations.
    pub(crate) fn cut_after(&self, operations: u64) {
        self.inner().operations_until_cut = Some(operations);
    }

    /// Returns whether the power is off.
    pub(crate) fn is_off(&self) -> bool {
        self.inner().operations_until_cut == Some(0)
    }

    /// Restores the power. Each unsynced write is kept, lost or torn, regardless of its order.
    pub(crate) fn boot(&self, seed: u64) {
        let mut inner = self.inner();
        let inner = &mut *inner;
        inner.random = Random(seed);
        inner.boot += 1;
        inner.operations_until_cut = None;
        inner.fault = None;
        for file in &mut inner.files {
            file.lose_power(&mut inner.random);
        }
    }

    pub(crate) fn fail(&self, fault: impl Into<Option<Fault>>) {
        self.inner().fault = fault.into();
    }

    /// Makes pages of a file fail.
    pub(crate) fn spoil(&self, name: &str, bad: Bad, pages: Range<usize>) {
        let mut inner = self.inner();
        let file = inner.names[name];
        inner.files[file].bad.push((bad, pages));
    }

    /// Makes all pages work again.
    pub(crate) fn cure(&self) {
        self.inner().files.iter_mut().for_each(|file| file.bad.clear());
    }

    /// Returns the number of disk operations so far, such as writes and syncs.
    pub(crate) fn operations(&self) -> u64 {
        self.inner().operations
    }

    /// Sets a hook that is called during each sync.
    pub(crate) fn on_sync(&self, hook: impl FnMut() + Send + 'static) {
        self.inner().on_sync = Hook(Some(Box::new(hook)));
    }

    /// Returns the bytes of the store's file or of a quarantined file.
    pub(crate) fn file(&self, name: &str) -> Option<Vec<u8>> {
        let inner = self.inner();
        inner.names.get(name).map(|file| inner.files[*file].cached.clone())
    }

    pub(crate) fn store_file(&self) -> Option<Vec<u8>> {
        self.file(STORE)
    }

    /// Replaces the store's file with these bytes.
    pub(crate) fn replace_store(&self, bytes: Vec<u8>) {
        self.replace(STORE, bytes);
    }

    /// Returns a machine with a copy of the named files.
    pub(crate) fn with_files(&self, names: &[&str]) -> Self {
        let copy = Self::default();
        for (name, bytes) in names.iter().filter_map(|name| Some((name, self.file(name)?))) {
            copy.replace(name, bytes);
        }
        copy
    }

    /// Replaces a file with these bytes.
    pub(crate) fn replace(&self, name: &str, bytes: Vec<u8>) {
        let mut inner = self.inner();
        inner.files.push(SimFile { durable: bytes.clone(), cached: bytes, ..SimFile::default() });
        let file = inner.files.len() - 1;
        inner.names.insert(name.into(), file);
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().expect("no panic with the lock")
    }
}

impl Inner {
    /// Counts one operation. If it is the last before a power cut, chance decides whether it takes effect.
    fn operate(&mut self) -> io::Result<()> {
        self.operations += 1;
        match &mut self.operations_until_cut {
            Some(0) => return Err(off()),
            Some(left) => *left -= 1,
            None => {}
        }
        if self.fault == Some(Fault::ReadOnly) {
            return Err(io::ErrorKind::ReadOnlyFilesystem.into());
        }
        Ok(())
    }

    /// Returns an error if the power was cut during the last operation.
    fn survived(&self) -> io::Result<()> {
        if self.operations_until_cut == Some(0) { Err(off()) } else { Ok(()) }
    }
}

fn off() -> io::Error {
    io::Error::other("the power is off")
}

fn in_set(set: u64, name: &str) -> String {
    if set == 0 { name.into() } else { format!("{set}/{name}") }
}

impl SimFile {
    fn is_bad(&self, kind: Bad, offset: usize, len: usize) -> bool {
        let end = offset.saturating_add(len).div_ceil(PAGE);
        self.bad.iter().any(|(bad, pages)| *bad == kind && pages.start < end && offset / PAGE < pages.end)
    }

    fn lose_power(&mut self, random: &mut Random) {
        let mut left = std::mem::take(&mut self.unsynced);
        // The disk reorders writes.
        for i in (1..left.len()).rev() {
            left.swap(i, random.below(i + 1));
        }
        // Vary the surviving fraction from almost nothing to everything.
        let kept_of_8 = random.below(9);
        for op in left {
            if random.below(8) >= kept_of_8 {
                continue;
            }
            match op {
                Unsynced::Len(len) => resize(&mut self.durable, len),
                Unsynced::Write(offset, data) => {
                    // A torn write keeps an arbitrary part of its data.
                    let (from, to) = match random.below(3) {
                        0 => (random.below(data.len() + 1), random.below(data.len() + 1)),
                        _ => (0, data.len()),
                    };
                    let (from, to) = (from.min(to), from.max(to));
                    write_at(&mut self.durable, offset + from, &data[from..to]);
                }
            }
        }
        self.cached.clone_from(&self.durable);
    }
}

/// Without optimisation, `Vec::resize` writes one byte at a time.
fn resize(bytes: &mut Vec<u8>, len: usize) {
    bytes.truncate(len);
    bytes.append(&mut vec![0; len - bytes.len()]);
}

fn write_at(bytes: &mut Vec<u8>, offset: usize, data: &[u8]) {
    if data.is_empty() {
        return;
    }
    if bytes.len() < offset + data.len() {
        resize(bytes, offset + data.len());
    }
    bytes[offset..offset + data.len()].copy_from_slice(data);
}

/// A handle to the medium, or to an open file if `file` is set.
#[derive(Debug)]
struct Handle {
    machine: Machine,
    boot: u64,
    file: Option<usize>,
    /// The number of the set of unread files that the medium opens, or 0.
    set: u64,
}

impl Handle {
    fn inner(&self) -> io::Result<MutexGuard<'_, Inner>> {
        let inner = self.machine.inner();
        if inner.boot == self.boot { Ok(inner) } else { Err(io::Error::other("stale handle")) }
    }

    fn with_file(&self, file: usize) -> Box<dyn RawFile> {
        Box::new(Self { machine: self.machine.clone(), boot: self.boot, file: Some(file), set: 0 })
    }

    fn index(&self) -> usize {
        self.file.expect("an open file")
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut inner = self.inner()?;
        inner.operate()?;
        // A rename together with its directory sync. If the power is cut meanwhile, it either happens or does not.
        if inner.survived().is_ok() || inner.random.below(2) == 0 {
            let file = inner.names.remove(from).ok_or(io::ErrorKind::NotFound)?;
            inner.names.insert(to.into(), file);
        }
        inner.survived()
    }
}

impl Medium for Handle {
    fn name(&self) -> String {
        STORE.into()
    }

    fn open(&self) -> io::Result<Option<Box<dyn RawFile>>> {
        Ok(self.inner()?.names.get(&in_set(self.set, STORE)).map(|file| self.with_file(*file)))
    }

    fn create(&self) -> io::Result<Box<dyn RawFile>> {
        let mut inner = self.inner()?;
        inner.operate()?;
        inner.files.push(SimFile::default());
        let file = inner.files.len() - 1;
        inner.names.insert(NEW.into(), file);
        Ok(self.with_file(file))
    }

    fn publish(&self) -> io::Result<()> {
        self.rename(NEW, STORE)
    }

    fn discard(&self) {
        if let Ok(mut inner) = self.inner() {
            inner.names.remove(NEW);
        }
    }

    fn set_aside(&self) -> io::Result<String> {
        let name = format!("corrupt-{}", self.set_aside_number()? + 1);
        self.rename(STORE, &name)?;
        Ok(name)
    }

    fn set_aside_number(&self) -> io::Result<u64> {
        let inner = self.inner()?;
        Ok(inner.names.keys().filter(|name| name.starts_with("corrupt-")).count() as u64)
    }

    // `has_journal` keeps its default, so `Store::open_on` ignores the journal as released versions do.
    fn open_journal(&self, copy: usize) -> io::Result<Box<dyn RawFile>> {
        let name = in_set(self.set, &self.journal_name(copy));
        if !self.inner()?.names.contains_key(&name) {
            self.machine.replace(&name, Vec::new());
        }
        Ok(self.with_file(self.inner()?.names[&name]))
    }

    fn is_stale(&self, copy: usize) -> bool {
        self.machine.file(&in_set(self.set, &format!("stale-{copy}"))).is_some()
    }

    fn set_stale(&self, copy: usize, is_stale: bool) -> io::Result<()> {
        let name = format!("stale-{copy}");
        self.inner()?.operate()?;
        self.inner()?.names.remove(&name);
        if is_stale {
            self.machine.replace(&name, Vec::new());
        }
        Ok(())
    }

    fn unread(&self) -> io::Result<Vec<u64>> {
        let inner = self.inner()?;
        Ok(inner.names.keys().filter_map(|name| name.strip_suffix("/store.journal-0")?.parse().ok()).collect())
    }

    fn keep_unread(&self, number: u64) -> io::Result<()> {
        let mut inner = self.inner()?;
        inner.operate()?;
        if inner.fault == Some(Fault::NoFreeBlock) {
            return Err(io::ErrorKind::StorageFull.into());
        }

        for name in MOVED {
            if let Some(file) = inner.names.remove(name) {
                inner.names.insert(in_set(number, name), file);
            }
        }
        Ok(())
    }

    fn open_unread(&self, set: u64) -> io::Result<Box<dyn Medium>> {
        Ok(Box::new(Self { machine: self.machine.clone(), boot: self.boot, file: None, set }))
    }

    fn discard_unread(&self, number: u64) -> io::Result<()> {
        let mut inner = self.inner()?;
        inner.operate()?;
        for name in MOVED {
            inner.names.remove(&in_set(number, name));
        }
        Ok(())
    }

    fn read_key(&self) -> io::Result<Option<String>> {
        Ok(self.machine.file(KEY).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    fn create_key(&self, contents: &str) -> io::Result<()> {
        let file = self.create()?;
        file.write(0, contents.as_bytes())?;
        file.sync()?;
        self.rename(NEW, KEY)
    }
}

impl RawFile for Handle {
    fn size(&self) -> io::Result<u64> {
        Ok(self.inner()?.files[self.index()].cached.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let inner = self.inner()?;
        if inner.fault == Some(Fault::Read) {
            return Err(io::Error::from_raw_os_error(5));
        }
        if let Some(Fault::Sector(name, at)) = inner.fault
            && inner.names.get(name) == self.file.as_ref()
            && (offset..offset + out.len() as u64).contains(&at)
        {
            return Err(io::Error::from_raw_os_error(5));
        }
        let from = usize::try_from(offset).unwrap_or(usize::MAX);
        let range = inner.files[self.index()].cached.get(from..from.saturating_add(out.len()));
        out.copy_from_slice(range.ok_or(io::ErrorKind::UnexpectedEof)?);
        if inner.files[self.index()].is_bad(Bad::Unreadable, from, out.len()) {
            out.fill(0);
            return Err(io::Error::from_raw_os_error(5));
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut inner = self.inner()?;
        inner.operate()?;
        let is_new_block = offset + data.len() as u64 > inner.files[self.index()].durable.len() as u64;
        if inner.fault == Some(Fault::Full) || (inner.fault == Some(Fault::NoFreeBlock) && is_new_block) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let offset = usize::try_from(offset).expect("a small file");
        let file = &mut inner.files[self.index()];
        write_at(&mut file.cached, offset, data);
        file.unsynced.push(Unsynced::Write(offset, data.to_vec()));
        inner.survived()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut inner = self.inner()?;
        inner.operate()?;
        let len = usize::try_from(len).expect("a small file");
        if inner.fault == Some(Fault::NoFreeBlock) && len > inner.files[self.index()].cached.len() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let file = &mut inner.files[self.index()];
        resize(&mut file.cached, len);
        file.unsynced.push(Unsynced::Len(len));
        inner.survived()
    }

    fn sync(&self) -> io::Result<()> {
        let mut inner = self.inner()?;
        inner.operate()?;
        inner.survived()?;
        if let Some(mut hook) = inner.on_sync.0.take() {
            drop(inner);
            hook();
            inner = self.inner()?;
            inner.on_sync.0 = Some(hook);
        }
        let failed = inner.fault == Some(Fault::Sync);
        let file = &mut inner.files[self.index()];
        let unsynced = std::mem::take(&mut file.unsynced);
        if failed {
            // As on Linux, the pages are now marked clean, and no later sync writes them.
            return Err(io::Error::from_raw_os_error(5));
        }
        let mut result = Ok(());
        for op in unsynced {
            match op {
                Unsynced::Write(offset, data) if file.is_bad(Bad::Unwritable, offset, data.len()) => {
                    result = Err(io::Error::from_raw_os_error(5));
                }
                Unsynced::Write(offset, data) => write_at(&mut file.durable, offset, &data),
                Unsynced::Len(len) => resize(&mut file.durable, len),
            }
        }
        if result.is_err() {
            file.cached.clone_from(&file.durable);
        }
        result
    }
}

impl std::fmt::Debug for Hook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Hook")
    }
}

/// SplitMix64.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    pub(crate) fn below(&mut self, bound: usize) -> usize {
        (self.next() % bound as u64) as usize
    }
}
