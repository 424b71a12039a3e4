//! Pod admission on a board, and the layout of its memory pool (RES-08, RES-14).
//!
//! All memory that a pod can ever need is assigned before it starts, so that no start fails because of other pods:
//!
//! ```text
//! pool:    engine | pod | pod | … | one probe of any pod
//! pod:     logs and mailboxes | sidecars | one hook | app containers, or before them one init container
//! region:  memory | heap | guard | fiber stack
//! ```

use core::ops::Range;

use serde::{Deserialize, Serialize};

use crate::Board;
use crate::manifest::{Command, Container, Kind, Pod};

/// Size in bytes of the inaccessible guard below a fiber's stack. All regions are aligned to it.
pub const GUARD: usize = 128;

/// A limited resource of a board.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resource {
    /// [`Board::pods`].
    Pods,
    /// [`Board::containers`].
    Containers,
    /// [`Board::probes`].
    Probes,
    /// [`Board::specs`].
    Specs,
    /// CPU in millicores.
    Cpu,
    /// [`Board::pool`].
    Memory,
    /// One of [`Board::devices`].
    Device(u8),
}

/// The reason why a pod was not admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejection {
    /// The insufficient resource.
    pub resource: Resource,
    /// Amount that the pod needs.
    pub requested: usize,
    /// Amount that other pods use.
    pub used: usize,
    /// Total amount on the board.
    pub capacity: usize,
}

/// The memory region of an instance within the pool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Region {
    /// The instance's linear memory.
    pub memory: Range<usize>,
    /// Heap for the engine's allocations for the instance. The guard follows it.
    pub heap: Range<usize>,
    /// Stack of the instance's fiber.
    pub stack: Range<usize>,
}

impl Region {
    /// Lays out the region for a command, beginning at `start`.
    pub fn new(board: &Board, command: &Command<'_>, start: usize) -> Self {
        let heap = start + clamp_size(command.memory).next_multiple_of(16);
        // The store and its fiber each have an interpreter with its own stack.
        let guard = (heap + clamp_size(command.heap) + 2 * board.wasm_stack).next_multiple_of(GUARD);
        let stack = guard + GUARD..(guard + GUARD + board.fiber_stack).next_multiple_of(GUARD);
        Self { memory: start..start + clamp_size(command.memory), heap: heap..guard, stack }
    }

    /// Returns whether two regions overlap and thus cannot be used at the same time.
    pub const fn overlaps(&self, other: &Self) -> bool {
        self.memory.start < other.stack.end && other.memory.start < self.stack.end
    }
}

/// Clamps a size to a value that exceeds every board's memory but cannot make a sum overflow.
fn clamp_size(bytes: u32) -> usize {
    bytes.min(1 << 24) as usize
}

/// Locations in the pool that are assigned to a container.
#[derive(Clone, Debug)]
pub struct Places {
    /// Ring buffer for the container's output.
    pub log: Range<usize>,
    /// Ring buffer for messages to the container.
    pub mailbox: Range<usize>,
    /// Start of the [`Region`] of the container's main process.
    pub own: usize,
    /// Start of the region for the container's hooks.
    pub hooks: usize,
}

/// The resources that have been assigned to admitted pods.
#[derive(Debug)]
pub struct Admission {
    board: &'static Board,
    /// Used amounts of pods, containers, probes, spec bytes and CPU.
    usage: [usize; 5],
    /// Bit set of the claimed peripherals.
    devices: u32,
    /// End offset of the last pod.
    end: usize,
    /// Size of the largest probe region.
    probe: usize,
}

impl Admission {
    /// Creates the initial state, in which the engine occupies the first `engine_heap` bytes of the pool.
    pub fn new(board: &'static Board, engine_heap: u32) -> Self {
        let end = clamp_size(engine_heap).next_multiple_of(GUARD);
        Self { board, usage: [0; 5], devices: 0, end, probe: 0 }
    }

    /// Returns the offset of the rest of the pool, where the probe region starts.
    pub const fn end(&self) -> usize {
        self.end
    }

    /// Returns the number of pool bytes that are assigned.
    pub const fn memory(&self) -> usize {
        self.end + self.probe
    }

    /// Admits a pod, and calls `place` with the locations of each of its containers.
    ///
    /// # Errors
    /// Fails if a resource is insufficient. Nothing is assigned and `place` is not called in that case.
    pub fn admit<'a>(&mut self, pod: &Pod<'a>, place: &mut dyn FnMut(Container<'a>, Places)) -> Result<(), Rejection> {
        let board = self.board;
        let (mut containers, mut probes, mut devices, mut probe) = (0, 0, 0, self.probe);
        for container in pod.containers.iter() {
            containers += 1;
            devices |= container.devices;
            for (_, command) in container.probes.iter() {
                probes += 1;
                probe = probe.max(command.map_or(0, |command| self.size(&command)));
            }
        }
        let mut usage = self.usage;
        let requests = [
            (Resource::Pods, 1, board.pods),
            (Resource::Containers, containers, board.containers),
            (Resource::Probes, probes, board.probes),
            (Resource::Specs, pod.spec.len(), board.specs),
            (Resource::Cpu, clamp_size(pod.cpu.request), 1000),
        ];
        for (used, (resource, requested, capacity)) in usage.iter_mut().zip(requests) {
            *used = fit(resource, requested, *used, capacity)?;
        }
        if let taken @ 1.. = devices & self.devices {
            fit(Resource::Device(taken.trailing_zeros() as u8), 1, 1, 1)?;
        }
        let end = self.lay_out(pod, &mut |_, _| {});
        fit(Resource::Memory, end + probe - self.memory(), self.memory(), board.pool)?;
        self.lay_out(pod, place);
        *self = Self { board, usage, devices: self.devices | devices, end, probe };
        Ok(())
    }

    /// Lays out a pod and returns its end offset.
    fn lay_out<'a>(&self, pod: &Pod<'a>, place: &mut dyn FnMut(Container<'a>, Places)) -> usize {
        let mailbox = |container: &Container<'_>| if container.has_mailbox { self.board.mailbox } else { 0 };
        let (mut rings, mut sidecars, mut hook) = (0, 0, 0);
        for container in pod.containers.iter() {
            rings += self.board.log_ring + mailbox(&container);
            sidecars += if container.kind == Kind::Sidecar { self.size(&container.command) } else { 0 };
            hook = container.hooks.iter().map(|(_, command)| self.size(&command)).fold(hook, usize::max);
        }
        let (mut ring, mut sidecar) = (self.end, self.end + rings.next_multiple_of(GUARD));
        let hooks = sidecar + sidecars;
        let (mut app, mut end) = (hooks + hook, hooks + hook);
        for container in pod.containers.iter() {
            let next = match container.kind {
                Kind::Init => &mut (hooks + hook),
                Kind::Sidecar => &mut sidecar,
                Kind::App => &mut app,
            };
            let main_region = allocate(next, self.size(&container.command));
            end = end.max(main_region.end);
            let (log, mailbox) = (allocate(&mut ring, self.board.log_ring), allocate(&mut ring, mailbox(&container)));
            place(container, Places { log, mailbox, own: main_region.start, hooks });
        }
        end
    }

    fn size(&self, command: &Command<'_>) -> usize {
        Region::new(self.board, command, 0).stack.end
    }
}

fn allocate(next: &mut usize, size: usize) -> Range<usize> {
    *next += size;
    *next - size..*next
}

/// Returns the amount in use after adding `requested`, or a rejection if that exceeds `capacity`.
fn fit(resource: Resource, requested: usize, used: usize, capacity: usize) -> Result<usize, Rejection> {
    Some(used + requested).filter(|sum| *sum <= capacity).ok_or(Rejection { resource, requested, used, capacity })
}
