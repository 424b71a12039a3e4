//! Boot sequence and main loop of the agent.

mod actions;
mod calls;
mod devices;
#[cfg_attr(not(feature = "node"), path = "agent/node/absent.rs")]
mod node;
mod pods;
mod requests;
mod scheduler;
mod slots;
mod state;
mod time;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::ops::Range;

use heapless::VecView;
use husk_core::cpu::RunQueue;
use husk_core::record::Interruption;
use husk_core::spec::{PodMeta, PodSpec};
use husk_core::{Input, Instant, Node, NodeConfig};
use husk_mcu_wire::admission::Admission;
use husk_mcu_wire::bundle::Bundle;
use husk_mcu_wire::frame::Reader;
use husk_mcu_wire::manifest::{self, MAX_PODS, Manifest};
use husk_mcu_wire::message::{NodeEvent, Subject};
use husk_mcu_wire::{Board, Ring};

use self::devices::Peripherals;
use self::node::Gateway;
use self::pods::{Container, Pod, Process, share};
use self::slots::{Slots, UpdateState};
use self::state::WriteBudget;
use crate::engine::{self, Programs};
use crate::heap::Heap;
use crate::{Chip, Hardware, NodeHardware};

/// Maximum sleep time in milliseconds. Only the watchdog needs this wake-up: all other deadlines have a timer.
const MAX_SLEEP_MS: u64 = 1000;

/// Statically allocated tables, sized for one board.
pub struct Tables<const PODS: usize, const CONTAINERS: usize, const PROCESSES: usize, const BYTES: usize> {
    pods: heapless::Vec<Pod, PODS>,
    containers: heapless::Vec<Container, CONTAINERS>,
    processes: heapless::Vec<Process, PROCESSES>,
    bytes: [u8; BYTES],
}

impl<const P: usize, const C: usize, const R: usize, const B: usize> Tables<P, C, R, B> {
    /// Initial value: all tables are empty.
    pub const EMPTY: Self = Self {
        pods: heapless::Vec::new(),
        containers: heapless::Vec::new(),
        processes: heapless::Vec::new(),
        bytes: [0; B],
    };

    /// Runs the agent. See [`run!`](crate::run).
    pub fn run<'a>(
        &'static mut self,
        board: &'static Board,
        hardware: Hardware<'a>,
        node_hardware: NodeHardware<'a>,
        chip: &'a mut dyn Chip,
        heap: &'static mut [u8],
        pool: &'static mut [u8],
    ) -> ! {
        let (scratch, events) = self.bytes.split_at_mut(board.record);
        let Range { start, end } = heap.as_mut_ptr_range();
        // SAFETY: `heap` is exclusively borrowed for `'static`.
        let heap = unsafe { Heap::at(start as usize..end as usize) };
        heap.within(|| {
            let mut agent = Agent {
                board,
                peripherals: Peripherals::start(chip, board, hardware.flash),
                hardware,
                heap,
                pool: pool.as_mut_ptr() as usize,
                pods: &mut self.pods,
                containers: &mut self.containers,
                processes: &mut self.processes,
                events: Ring::new(events),
                scratch,
                cached_response: None,
                node: Node::new(NodeConfig {
                    node_name: board.name.into(),
                    event_series: board.events,
                    ..NodeConfig::default()
                }),
                queue: RunQueue::default(),
                manifest: None,
                engine_heap: 0,
                gateway: Gateway::new(node_hardware),
                fuel_per_second: 0,
                slots: Slots::default(),
                update_state: UpdateState::Settled,
                upload: None,
                write_budget: WriteBudget::default(),
                booted: 0,
                slept: 0,
            };
            agent.boot();
            agent.main_loop()
        })
    }
}

/// All state of the agent. Its methods are spread over the modules of this crate.
pub(crate) struct Agent<'a> {
    pub(crate) board: &'static Board,
    pub(crate) hardware: Hardware<'a>,
    pub(crate) peripherals: Peripherals<'a>,
    pub(crate) heap: &'static Heap,
    /// Start address of the memory pool.
    pub(crate) pool: usize,
    pub(crate) pods: &'static mut VecView<Pod>,
    pub(crate) containers: &'static mut VecView<Container>,
    /// Processes in the order in which they were spawned.
    pub(crate) processes: &'static mut VecView<Process>,
    pub(crate) events: Ring<'static>,
    /// Buffer for a record being read from or written to flash, or for a response being sent over the serial line.
    pub(crate) scratch: &'static mut [u8],
    /// Subject and length of the response currently held in `scratch`.
    pub(crate) cached_response: Option<(Subject, usize)>,
    /// The pod state machine of `husk-core`, called "the core" in this crate.
    pub(crate) node: Node,
    /// CPU run queue. An entry is the ticket of a process (see `Role::ticket`).
    pub(crate) queue: RunQueue<u8>,
    pub(crate) manifest: Option<Manifest<'static>>,
    /// Number of bytes at the start of the pool that the loaded programs occupy.
    pub(crate) engine_heap: u32,
    /// The pods and the calls that a gateway manages.
    pub(crate) gateway: Gateway<'a>,
    /// Wasmtime fuel that the CPU consumes per second, measured at boot.
    pub(crate) fuel_per_second: u32,
    pub(crate) slots: Slots,
    pub(crate) update_state: UpdateState,
    /// Number of bytes written so far of the bundle being uploaded.
    pub(crate) upload: Option<usize>,
    pub(crate) write_budget: WriteBudget,
    /// Node time at which the hardware clock started, in milliseconds.
    pub(crate) booted: u64,
    /// Total time spent sleeping, in milliseconds.
    pub(crate) slept: u64,
}

impl Agent<'_> {
    // Functions that run once or have a large frame are not inlined, because the main loop would hold their stack space
    // forever.
    #[inline(never)]
    fn boot(&mut self) {
        self.record_event(NodeEvent::Started(self.hardware.cause));
        self.release_devices(u32::MAX);
        let mut used = 0;
        if let Some(bundle) = self.choose_bundle() {
            self.manifest = Some(bundle.manifest);
            let programs = self.load(&bundle);
            used = self.admit(&bundle.manifest, programs);
        }

        self.start_node(used);
        self.restore();
    }

    #[inline(never)]
    fn load(&mut self, bundle: &Bundle<'static>) -> Programs {
        let end = self.pool + self.board.pool;
        // SAFETY: the signature was verified. Nothing is allocated from this heap afterwards, and admission assigns
        // only its unused part.
        let programs = unsafe {
            let heap = Heap::at(self.pool..end);
            let programs = engine::load(self.board, bundle, self.hardware.processor, heap);
            self.engine_heap = heap.peak.get() as u32;
            programs
        };

        let free = self.pool + Admission::new(self.board, self.engine_heap).end()..end;
        self.calibrate(programs, &bundle.manifest.calibration, free);
        programs
    }

    /// Admits the pods of the bundle. Returns the number of bytes of the pool that the bundle takes.
    #[inline(never)]
    fn admit(&mut self, manifest: &Manifest<'static>, programs: Programs) -> usize {
        let mut admission = Admission::new(self.board, self.engine_heap);
        for (number, entry) in manifest.pods.iter().take(MAX_PODS).enumerate() {
            let uid = manifest::uid(self.slots.generation, number);
            // SAFETY: nothing else uses the pool yet.
            unsafe { self.add_pod(&mut admission, self.pool, (number as u8, &uid), &entry, programs) };
        }

        self.pods.iter_mut().for_each(|pod| pod.probe_region = self.pool + admission.end());
        admission.memory()
    }

    /// Enters a pod into the tables, if it is admitted. The core does not know it yet.
    ///
    /// # Safety
    /// The memory that `admission` assigns, from the address `base` on, must be reserved for the pod.
    #[inline(never)]
    pub(crate) unsafe fn add_pod(
        &mut self,
        admission: &mut Admission,
        base: usize,
        (number, uid): (u8, &str),
        entry: &manifest::Pod<'static>,
        programs: Programs,
    ) {
        // SAFETY: admission assigns each part of the memory only once.
        let ring =
            |at: Range<usize>| Ring::new(unsafe { core::slice::from_raw_parts_mut((base + at.start) as _, at.len()) });
        let (pod, first) = (self.pods.len(), self.containers.len());

        // The capacities of the tables have been checked, so these pushes cannot fail.
        let admitted = admission.admit(entry, &mut |spec, places| {
            let (number, regions) = ((self.containers.len() - first) as u8, (base + places.own, base + places.hooks));
            let (log, mailbox) = (ring(places.log), ring(places.mailbox));
            let _ = self.containers.push(Container { pod, number, spec, regions, log, mailbox, live: None });
        });
        if admitted.is_ok() {
            let share = self.queue.add_pod(self.now(), share(entry.cpu));
            let _ = self.pods.push(Pod {
                number,
                uid: uid.into(),
                spec: entry.spec,
                programs,
                probe_region: base + admission.end(),
                share,
                revision: 0,
                is_unsaved: false,
                is_urgent: false,
                has_leaked: false,
            });
        }
    }

    /// Passes the pods to the core: first those with a saved record, then those without one (TERM-11).
    #[inline(never)]
    fn restore(&mut self) {
        let mut pods: Vec<usize> = (0..self.pods.len()).collect();
        pods.retain(|pod| !self.slots.is_deleted(self.pods[*pod].number));
        let records: Vec<_> = pods.iter().filter_map(|pod| self.read_record(*pod)).collect();
        // Node time resumes from the latest saved timestamp (RESTART-12).
        self.booted = records.iter().map(|record| millis(record.saved_at())).max().unwrap_or(0);
        for record in records {
            self.send_input(Input::Restored { record, after: Interruption::Reboot });
        }
        for pod in pods {
            self.execute_actions();
            self.create(pod);
        }
    }

    /// Passes a pod to the core, unless that has it already.
    #[inline(never)]
    pub(crate) fn create(&mut self, pod: usize) {
        let pod = &self.pods[pod];
        let is_new = self.node.status(&pod.uid).is_none() && !self.slots.is_deleted(pod.number);
        if is_new && let Some((mut meta, spec)) = decode_spec(pod.spec) {
            meta.uid = (*pod.uid.0).into();
            // Only the gateway knows the name of a pod in a place.
            if !pod.is_of_bundle() {
                meta.name.clone_from(&meta.uid);
            }
            self.send_input(Input::Applied { meta, spec });
        }
    }

    #[inline(never)]
    fn main_loop(&mut self) -> ! {
        let (mut reader, mut ignore_requests_until) = (Reader::default(), 0);
        loop {
            self.hardware.watchdog.feed();
            if self.hardware.clock.now() >= ignore_requests_until {
                // Ignore requests for as long as the last response took to send, unless the guests are idle.
                ignore_requests_until = self.listen(&mut reader) + self.hardware.clock.now();
            }
            self.tend_node();
            let (had_actions, next_process_wake) = self.tend_pods();
            self.advance_update();
            if !self.run_slice() && !had_actions {
                ignore_requests_until = 0;
                self.sleep(
                    [next_process_wake, self.node.next_wake(), self.queue.next_wake()].into_iter().flatten().min(),
                );
            }
        }
    }

    /// Does all that must precede a slice. Returns whether the core had actions, and the next wake-up of a process.
    fn tend_pods(&mut self) -> (bool, Option<Instant>) {
        let now = self.now();
        if self.node.next_wake().is_some_and(|due| due <= now) {
            self.node.advance(now);
        }

        let next_process_wake = self.poll_processes();
        let had_actions = self.execute_actions();
        self.save_records();
        (had_actions, next_process_wake)
    }

    fn sleep(&mut self, until: Option<Instant>) {
        let clock = &mut self.hardware.clock;
        let before = clock.now();
        let latest = before + self.gateway.poll_interval().unwrap_or(MAX_SLEEP_MS);
        clock.sleep_until(until.map_or(u64::MAX, millis).saturating_sub(self.booted).min(latest));
        self.slept += clock.now() - before;
    }

    pub(crate) fn now(&self) -> Instant {
        Instant::from_millis(self.booted + self.hardware.clock.now())
    }

    #[inline(never)]
    pub(crate) fn send_input(&mut self, input: Input) {
        // These inputs never occur on a microcontroller. Excluding them at the only call site lets the compiler drop
        // the core's handlers for them.
        use Input::*;
        let now = self.now();
        match input {
            ResourcesUpdated { .. }
            | ResourcesFailed { .. }
            | Evict { .. }
            | LimitExceeded { .. }
            | NodeChanged { .. }
            | Pressure { .. }
            | Shutdown { .. }
            | GroupApplied { .. }
            | GroupRemoved { .. } => core::mem::forget(input),
            _ => self.node.handle(now, input),
        }
    }

    /// Records a node event, timestamped with the time since boot.
    pub(crate) fn record_event(&mut self, event: NodeEvent) {
        if let Ok(bytes) = postcard::to_slice(&(self.hardware.clock.now(), event), &mut [0; 32]) {
            self.events.push(bytes);
        }
    }
}

#[inline(never)]
pub(crate) fn decode_spec(bytes: &[u8]) -> Option<(PodMeta, Box<PodSpec>)> {
    postcard::from_bytes(bytes).ok()
}

/// Converts to milliseconds, rounding up so that a sleep never ends early.
pub(crate) fn millis(instant: Instant) -> u64 {
    instant.as_nanos().div_ceil(1_000_000)
}
