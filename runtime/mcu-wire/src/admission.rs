//! Which pods run on a board, and where in its pool (RES-08, RES-14).
//!
//! Everything that a pod will ever need has its place before it begins, so that no start fails for what others have taken:
//!
//! ```text
//! pool:  engine | pod | pod | … | a probe of any pod
//! pod:   logs and mailboxes | sidecars | a hook | apps, and before them an init container
//! room:  memory | heap | guard | fiber stack
//! ```

use core::ops::Range;

use serde::{Deserialize, Serialize};

use crate::Board;
use crate::manifest::{Command, Container, Kind, Pod};

/// Bytes below a fiber's stack that nobody may touch; all places begin at a multiple of it.
pub const GUARD: usize = 128;

/// What a board has only so much of.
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
    /// Thousandths of the processor.
    Cpu,
    /// [`Board::pool`].
    Memory,
    /// One of [`Board::devices`].
    Device(u8),
}

/// Why a pod doesn't run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejection {
    /// Of what there is too little.
    pub resource: Resource,
    /// What it needs.
    pub requested: usize,
    /// What others have.
    pub used: usize,
    /// What there is.
    pub capacity: usize,
}

/// The parts of an instance's place in the pool.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Room {
    /// Its linear memory.
    pub memory: Range<usize>,
    /// What the engine allocates for it. The guard follows.
    pub heap: Range<usize>,
    /// Of its fiber.
    pub stack: Range<usize>,
}

impl Room {
    /// For a command, from `start` on.
    pub fn new(board: &Board, command: &Command<'_>, start: usize) -> Self {
        let heap = start + bounded(command.memory).next_multiple_of(16);
        // A store has an interpreter with a stack, and so has its fiber.
        let guard = (heap + bounded(command.heap) + 2 * board.wasm_stack).next_multiple_of(GUARD);
        let stack = guard + GUARD..(guard + GUARD + board.fiber_stack).next_multiple_of(GUARD);
        Self { memory: start..start + bounded(command.memory), heap: heap..guard, stack }
    }

    /// Can't both be used at a time?
    pub const fn overlaps(&self, other: &Self) -> bool {
        self.memory.start < other.stack.end && other.memory.start < self.stack.end
    }
}

/// More than any board has, and so little that no sum overflows.
fn bounded(bytes: u32) -> usize {
    bytes.min(1 << 24) as usize
}

/// Where a container has what it needs.
#[derive(Clone, Debug)]
pub struct Places {
    /// Its output.
    pub log: Range<usize>,
    /// Messages to it.
    pub mailbox: Range<usize>,
    /// Where its own [`Room`] begins.
    pub own: usize,
    /// Where that of its hooks does.
    pub hooks: usize,
}

/// What has been given away.
#[derive(Debug)]
pub struct Admission {
    board: &'static Board,
    /// Pods, containers, probes, specs, processor.
    counted: [usize; 5],
    devices: u32,
    /// The end of the last pod.
    end: usize,
    /// The biggest room of a probe.
    probe: usize,
}

impl Admission {
    /// Before any pod, behind so many bytes of the engine.
    pub fn new(board: &'static Board, engine_heap: u32) -> Self {
        let end = bounded(engine_heap).next_multiple_of(GUARD);
        Self { board, counted: [0; 5], devices: 0, end, probe: 0 }
    }

    /// Where the rest of the pool begins: the room of probes.
    pub const fn end(&self) -> usize {
        self.end
    }

    /// Bytes of the pool that are given away.
    pub const fn memory(&self) -> usize {
        self.end + self.probe
    }

    /// Takes a pod, and tells `place` of each of its containers.
    ///
    /// # Errors
    /// There is too little of something. Then nothing is taken or told.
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
        let mut counted = self.counted;
        let wanted = [
            (Resource::Pods, 1, board.pods),
            (Resource::Containers, containers, board.containers),
            (Resource::Probes, probes, board.probes),
            (Resource::Specs, pod.spec.len(), board.specs),
            (Resource::Cpu, bounded(pod.cpu.request), 1000),
        ];
        for (used, (resource, requested, capacity)) in counted.iter_mut().zip(wanted) {
            *used = fit(resource, requested, *used, capacity)?;
        }
        if let taken @ 1.. = devices & self.devices {
            fit(Resource::Device(taken.trailing_zeros() as u8), 1, 1, 1)?;
        }
        let end = self.lay_out(pod, &mut |_, _| {});
        fit(Resource::Memory, end + probe - self.memory(), self.memory(), board.pool)?;
        self.lay_out(pod, place);
        *self = Self { board, counted, devices: self.devices | devices, end, probe };
        Ok(())
    }

    /// Says where the pod would end.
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
            let own = take(next, self.size(&container.command));
            end = end.max(own.end);
            let (log, mailbox) = (take(&mut ring, self.board.log_ring), take(&mut ring, mailbox(&container)));
            place(container, Places { log, mailbox, own: own.start, hooks });
        }
        end
    }

    fn size(&self, command: &Command<'_>) -> usize {
        Room::new(self.board, command, 0).stack.end
    }
}

fn take(next: &mut usize, size: usize) -> Range<usize> {
    *next += size;
    *next - size..*next
}

fn fit(resource: Resource, requested: usize, used: usize, capacity: usize) -> Result<usize, Rejection> {
    Some(used + requested).filter(|sum| *sum <= capacity).ok_or(Rejection { resource, requested, used, capacity })
}
