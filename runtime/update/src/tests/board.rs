//! A simulated board: a card with a write cache, a boot loader, a web server and a power switch.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::time::Duration;

use super::{IMAGE_SIZE, System, trusted_key};
use crate::{Boot, Error, Files, Host, Observation, Operation, Release, Reply, Slot, Slots, Source, Status, Updater};

const SLOT_SIZE: usize = IMAGE_SIZE + 10_000;
/// Maximum number of bytes that the server delivers per read.
const PACKET: usize = 50_000;

/// The fate of unsynced writes in a power cut.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cache {
    Lost,
    Kept,
    /// Files keep their sizes, but the unsynced part is zeros. Half of a slot's unsynced content is kept.
    Torn,
}

#[derive(Clone, Default)]
struct Disk {
    slots: [Vec<u8>; 2],
    files: BTreeMap<String, Vec<u8>>,
}

#[derive(Default)]
pub(super) struct State {
    /// The card as programs see it, and the part of that which is durable.
    cached: Disk,
    durable: Disk,
    /// The slots are numbered 0 and 1.
    running: usize,
    committed: usize,
    once: Option<usize>,
    has_fallen_back: bool,
    /// Whether the boot loader cannot read the selected slot at the next boot.
    pub(super) fails_to_load: bool,
    /// The reason for which the firmware would refuse the other slot.
    pub(super) firmware_error: Option<&'static str>,
    /// The systems that a slot may hold when it boots.
    known: Vec<System>,
    /// Number of writes that are made before the power fails. The last of them does not return.
    pub(super) writes_left: Option<usize>,
    pub(super) writes: usize,
    pub(super) served: Vec<u8>,
    /// Number of bytes after which the server cuts each connection.
    pub(super) connection_limit: Option<usize>,
    /// The offset from which the server delivers nothing.
    pub(super) outage_at: Option<usize>,
    /// The page that replaces the file in the next request for a range.
    pub(super) portal: Option<Vec<u8>>,
    pub(super) requested_offsets: Vec<u64>,
    /// The engines that the installed image `app` has code for.
    pub(super) engines: BTreeSet<String>,
    /// The error of the compiler in the other slot.
    pub(super) compiler_error: Option<&'static str>,
    pub(super) free_space: u64,
    /// Whether writes to a slot succeed without storing anything, as on a worn card.
    pub(super) drops_writes: bool,
    /// A file, and the number of its reads that fail.
    pub(super) read_errors: (&'static str, usize),
    pub(super) health: Observation,
    pub(super) published: Vec<Status>,
    pub(super) slept: Duration,
}

pub(super) struct Board(RefCell<State>);

impl Board {
    /// Returns a running board whose card has been flashed with `system`.
    pub(super) fn new(system: &System) -> Self {
        let mut disk = Disk { slots: [system.image.clone(), Vec::new()], ..Disk::default() };
        for slot in &mut disk.slots {
            slot.resize(SLOT_SIZE, 0);
        }
        Self(RefCell::new(State {
            cached: disk.clone(),
            durable: disk,
            known: vec![system.clone()],
            engines: [system.release.engine.clone()].into(),
            free_space: u64::MAX,
            health: Observation { pods: Some(Vec::new()), ..Observation::default() },
            ..State::default()
        }))
    }

    pub(super) fn state(&self) -> RefMut<'_, State> {
        self.0.borrow_mut()
    }

    /// Puts the update file of `system` on the server.
    pub(super) fn serve(&self, system: &System, file: Vec<u8>) {
        let mut state = self.state();
        state.known.push(system.clone());
        state.served = file;
    }

    /// Returns the running release. Panics unless its slot holds a complete image.
    pub(super) fn release(&self) -> Release {
        let state = self.state();
        let system = state.known.iter().find(|system| state.durable.slots[state.running].starts_with(&system.image));
        system.expect("the running slot holds a complete image").release.clone()
    }

    pub(super) fn version(&self) -> String {
        self.release().version.to_string()
    }

    pub(super) fn with<T>(&self, work: impl FnOnce(Updater<'_>) -> T) -> T {
        work(Updater { release: &self.release(), slots: self, files: self, host: self })
    }

    pub(super) fn perform(&self, operation: &Operation) -> Reply {
        self.with(|updater| updater.perform(operation, &[], &|| ()))
    }

    pub(super) fn status(&self) -> Status {
        self.state().published.last().expect("a published status").clone()
    }

    pub(super) fn has_power(&self) -> bool {
        self.state().writes_left != Some(0)
    }

    /// Restores the power and runs the boot loader.
    pub(super) fn reset(&self, cache: Cache) {
        let mut state = self.state();
        let (mut disk, durable) = (state.cached.clone(), state.durable.clone());
        match cache {
            Cache::Lost => disk = durable,
            Cache::Kept => {}
            Cache::Torn => {
                for (name, content) in &mut disk.files {
                    let synced = durable.files.get(name).filter(|synced| content.starts_with(synced));
                    content[synced.map_or(0, Vec::len)..].fill(0);
                }
                for (slot, synced) in disk.slots.iter_mut().zip(&durable.slots) {
                    slot[..SLOT_SIZE / 2].copy_from_slice(&synced[..SLOT_SIZE / 2]);
                }
            }
        }
        (state.cached, state.durable) = (disk.clone(), disk);
        state.running = state.once.take().unwrap_or(state.committed);
        state.has_fallen_back = std::mem::take(&mut state.fails_to_load);
        if state.has_fallen_back {
            state.running = 1 - state.running;
        }
        state.writes_left = None;
    }

    /// Reboots, and performs the step of process 1.
    pub(super) fn reboot(&self) -> Boot {
        self.reset(Cache::Kept);
        self.with(|updater| updater.boot()).expect("the boot is recorded")
    }

    /// Reboots into a trial, and commits it.
    pub(super) fn pass_trial(&self) {
        assert!(matches!(self.reboot(), Boot::Trial(_)));
        self.with(|updater| updater.commit()).expect("committed");
    }

    /// Changes one byte of the slot that is not running.
    pub(super) fn damage_other_slot(&self) {
        let mut state = self.state();
        let other = 1 - state.running;
        state.cached.slots[other][5] ^= 1;
    }

    fn write(&self, change: impl FnOnce(&mut State)) -> io::Result<()> {
        if self.has_power() {
            let mut state = self.state();
            change(&mut state);
            state.writes += 1;
            state.writes_left = state.writes_left.map(|left| left - 1);
        }
        if self.has_power() { Ok(()) } else { Err(io::Error::other("no power")) }
    }
}

fn slot(number: usize) -> Slot {
    [Slot::A, Slot::B][number]
}

impl Slots for Board {
    fn running(&self) -> Slot {
        slot(self.state().running)
    }

    fn committed(&self) -> io::Result<Slot> {
        Ok(slot(self.state().committed))
    }

    fn capacity(&self, _: Slot) -> u64 {
        SLOT_SIZE as u64
    }

    fn read_at(&self, slot: Slot, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        (&self.state().cached.slots[slot as usize][offset as usize..]).read_exact(buffer)
    }

    fn write_at(&self, slot: Slot, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write(|state| {
            let slot = slot as usize;
            assert!(slot != state.running && slot != state.committed && state.once.is_none(), "the slot can boot");
            if !state.drops_writes {
                state.cached.slots[slot][offset as usize..][..bytes.len()].copy_from_slice(bytes);
            }
        })
    }

    fn sync(&self, slot: Slot) -> io::Result<()> {
        self.write(|state| state.durable.slots[slot as usize].clone_from(&state.cached.slots[slot as usize]))
    }

    fn boot_once(&self, slot: Slot) -> io::Result<()> {
        self.write(|state| state.once = Some(slot as usize))
    }

    fn commit(&self, slot: Slot) -> io::Result<()> {
        self.write(|state| (state.committed, state.once) = (slot as usize, None))
    }
}

impl Files for Board {
    fn size(&self, name: &str) -> io::Result<u64> {
        Ok(self.state().cached.files.get(name).map_or(0, Vec::len) as u64)
    }

    fn read_at(&self, name: &str, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let (failing, count) = self.state().read_errors;
        if name == failing && count > 0 {
            self.state().read_errors.1 -= 1;
            return Err(io::Error::from_raw_os_error(5));
        }
        (&self.state().cached.files[name][offset as usize..]).read_exact(buffer)
    }

    fn append(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.write(|state| state.cached.files.entry(name.into()).or_default().extend_from_slice(bytes))
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        self.write(|state| drop(state.durable.files.insert(name.into(), state.cached.files[name].clone())))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.write(|state| {
            for disk in [&mut state.cached, &mut state.durable] {
                let content = disk.files.remove(from).unwrap_or_default();
                disk.files.insert(to.into(), content);
            }
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.write(|state| drop(state.cached.files.remove(name)))
    }
}

/// The body of a response.
struct Connection {
    bytes: io::Cursor<Vec<u8>>,
    is_cut: bool,
}

impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = buffer.len().min(PACKET);
        match self.bytes.read(&mut buffer[..length])? {
            0 if self.is_cut => Err(io::ErrorKind::ConnectionReset.into()),
            length => Ok(length),
        }
    }
}

impl Host for Board {
    fn open(&self, _: &str, offset: u64) -> io::Result<Source> {
        let mut state = self.state();
        state.requested_offsets.push(offset);
        if let Some(page) = state.portal.take_if(|_| offset > 0) {
            return Ok(Source { size: Some(offset + page.len() as u64), reader: Box::new(io::Cursor::new(page)) });
        }
        let (start, size) = (offset as usize, state.served.len());
        let limits = [state.connection_limit.map(|limit| start + limit), state.outage_at];
        let end = limits.into_iter().flatten().fold(size, usize::min).max(start);
        let connection = Connection { bytes: io::Cursor::new(state.served[start..end].to_vec()), is_cut: end < size };
        Ok(Source { reader: Box::new(connection), size: Some(size as u64) })
    }

    fn trusts(&self, key: &[u8; 32]) -> bool {
        key == trusted_key().verifying_key().as_bytes()
    }

    fn images_without_code(&self, engine: &str) -> Result<Vec<String>, Error> {
        Ok(if self.state().engines.contains(engine) { Vec::new() } else { vec!["app".to_owned()] })
    }

    fn compile_ahead(&self, _: Slot, engine: &str, progress: &dyn Fn(String)) -> Result<(), Error> {
        if self.state().engines.contains(engine) {
            return Ok(());
        }

        progress("compiling app".into());
        if let Some(error) = self.state().compiler_error {
            return Err(Error::Invalid(error.into()));
        }
        self.write(|state| state.engines.extend([engine.to_owned()])).map_err(Error::io("the cache"))
    }

    /// A simulated bundle consists of the name of the engine that it has code for.
    fn add_code(&self, file: &str, engine: &str) -> Result<(), Error> {
        if self.state().cached.files[file] == b"invalid" {
            return Err(Error::Invalid("not a bundle".into()));
        }
        let add = |state: &mut State| {
            if state.cached.files[file] == engine.as_bytes() {
                state.engines.insert(engine.to_owned());
            }
        };
        self.write(add).map_err(Error::io(file))
    }

    fn check_firmware(&self, _: Slot) -> Result<(), Error> {
        self.state().firmware_error.map_or(Ok(()), |error| Err(Error::Invalid(error.into())))
    }

    fn has_fallen_back(&self) -> bool {
        self.state().has_fallen_back
    }

    fn free_space(&self) -> u64 {
        self.state().free_space
    }

    fn observe(&self) -> Observation {
        self.state().health.clone()
    }

    fn publish(&self, status: &Status) {
        self.state().published.push(status.clone());
    }

    fn sleep(&self, time: Duration) {
        self.state().slept += time;
    }
}
