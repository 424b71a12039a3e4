//! The pods in places: their admission, and the return of their memory.
//!
//! A pod takes one block of the node's heap for all its regions. Its engine and its modules are allocated from the same
//! heap, because wasmtime keeps a global index of all code, which must outlive every pod.

use alloc::alloc::{Layout, alloc, dealloc};
use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;
use core::ptr::NonNull;

use husk_core::spec::ProbeKind;
use husk_mcu_wire::SECTOR;
use husk_mcu_wire::admission::{Admission, GUARD, Rejection, Resource};
use husk_mcu_wire::bundle::{ALIGNMENT, Bundle, BundleError};
use husk_mcu_wire::manifest::{self, Command, MAX_PODS};
use husk_mcu_wire::node::{self, Extension, FIRST_PLACE, Problem, Resident, State};

use crate::agent::slots::UpdateState;
use crate::agent::{Agent, decode_spec};
use crate::engine::{self, Program};
use crate::heap::Heap;

/// Maximum number of modules of a pod.
const MAX_MODULES: usize = 8;
/// Maximum size of a pod's description in bytes.
const MAX_OBJECT: usize = 256;
/// The heap that a decoded spec may take, in bytes: for the pod, for each container, and for each byte of the encoding.
const SPEC_HEAP: [usize; 3] = [1536, 1024, 16];

/// A place that is not free.
pub(super) struct Place {
    pub(super) index: u8,
    /// Number of places that the bundle takes, from `index` on.
    pub(super) span: u8,
    pub(super) serial: u32,
    pub(super) bundle: Result<Bundle<'static>, BundleError>,
    /// Serial of a pod that must have ended first.
    pub(super) replaces: Option<u32>,
    pub(super) stage: Stage,
    pub(super) is_forgotten: bool,
}

pub(super) enum Stage {
    Waiting,
    Admitted(Allocation),
    Rejected(Problem),
    /// The engine may still refer to the code in the place.
    Unusable,
}

/// What a pod holds of the node's heap.
pub(super) struct Allocation {
    block: Block,
    programs: NonNull<[Program]>,
}

/// A part of the node's heap. It is returned when it is dropped.
struct Block {
    heap: &'static Heap,
    start: NonNull<u8>,
    layout: Layout,
}

impl Block {
    fn new(heap: &'static Heap, size: usize) -> Option<Self> {
        let layout = Layout::from_size_align(size.max(GUARD), GUARD).ok()?;
        // SAFETY: the size is not zero.
        Some(Self { heap, start: NonNull::new(heap.within(|| unsafe { alloc(layout) }))?, layout })
    }

    fn addresses(&self) -> Range<usize> {
        self.start.addr().get()..self.start.addr().get() + self.layout.size()
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        // SAFETY: the block is from this heap.
        self.heap.within(|| unsafe { dealloc(self.start.as_ptr(), self.layout) });
    }
}

impl Place {
    pub(super) fn indices(&self) -> Range<u8> {
        self.index..self.index + self.span
    }

    pub(super) fn entry(&self) -> Option<manifest::Pod<'static>> {
        self.bundle.ok()?.manifest.pods.iter().next().filter(|entry| entry.object.len() <= MAX_OBJECT)
    }
}

/// Returns the uid under which the core knows a pod. Those of the bundle's pods begin with a digit.
pub(super) fn uid(serial: u32) -> String {
    format!("p{serial}")
}

impl Agent<'_> {
    /// Admits the pods in the table, oldest first.
    pub(super) fn open_places(&mut self) {
        let mut serials = self.gateway.table.pods;
        let serials = &mut serials[..node::places(self.board)];
        while let Some((index, serial)) = (0..).zip(&mut *serials).filter(|it| *it.1 != 0).min_by_key(|it| *it.1) {
            let place = self.open_place(index, core::mem::take(serial));
            self.gateway.places.push(place);
            self.admit_place(self.gateway.places.len() - 1);
        }
    }

    /// Reads the bundle that starts in a place. It may extend up to the next pod, so no two ever share a sector.
    pub(super) fn open_place(&mut self, index: u8, serial: u32) -> Place {
        let count = node::places(self.board);
        let is_taken = |at: &usize| {
            self.gateway.table.pods[*at] != 0 || self.gateway.places.iter().any(|place| usize::from(place.index) == *at)
        };
        let next = (usize::from(index) + 1..count).find(is_taken).unwrap_or(count);
        let range = node::place(self.board, index.into()).start..node::place(self.board, next).start;

        // SAFETY: the bundle refers only to its own places, which are not written while it is listed.
        let bytes = unsafe { self.hardware.flash.bytes(range) };
        let bundle = Bundle::read_in_steps(bytes, None, &mut || self.yield_to_guests());
        let span = bundle.map_or(1, |bundle| (bundle.end_address() - bytes.as_ptr().addr()).div_ceil(SECTOR) as u8);
        Place { index, span, serial, bundle, replaces: None, stage: Stage::Waiting, is_forgotten: false }
    }

    /// Releases the pods that have ended, and starts those that can start.
    pub(super) fn tend_places(&mut self) {
        while let Some(at) = self.gateway.places.iter().position(|place| place.is_forgotten) {
            self.release(at);
        }
        if !core::mem::take(&mut self.gateway.should_admit) || self.update_state == UpdateState::ShuttingDown {
            return;
        }

        for at in 0..self.gateway.places.len() {
            let Place { replaces, stage, .. } = &self.gateway.places[at];
            let may_fit = matches!(stage, Stage::Waiting | Stage::Rejected(Problem::Resource(_)));
            if may_fit && !replaces.is_some_and(|old| self.is_running(old)) && self.admit_place(at) {
                self.create(self.pods.len() - 1);
            }
        }
    }

    pub(super) fn residents(&self) -> Vec<Resident> {
        let describe = |place: &Place| {
            let pod = self.pods.iter().find(|pod| pod.number == place.index + FIRST_PLACE);
            let revision = pod.map_or(0, |pod| pod.revision as u16);
            let is_wanted = self.gateway.table.pods[usize::from(place.index)] == place.serial;

            let state = match place.stage {
                Stage::Waiting => State::Waiting,
                Stage::Admitted(_) if is_wanted => State::Admitted(revision),
                Stage::Admitted(_) => State::Leaving(revision),
                Stage::Rejected(problem) => State::Rejected(problem),
                Stage::Unusable if is_wanted => State::Rejected(Problem::Engine),
                Stage::Unusable => State::Unusable,
            };
            Resident { place: place.index, serial: place.serial, state }
        };

        let further = self.gateway.places.iter().flat_map(|place| place.indices().skip(1));
        self.gateway.places.iter().map(describe).chain(further.map(Resident::continuation)).collect()
    }

    /// Returns the bundles of code in a pod's bundle, if the owner has signed them all.
    #[inline(never)]
    pub(super) fn verify_code(&mut self, pod: &Bundle<'static>) -> Result<Vec<Bundle<'static>>, BundleError> {
        // SAFETY: the key is never written.
        let key = unsafe { self.hardware.flash.bytes(self.board.key()) };
        let mut all = Vec::new();
        let mut end = 0;

        for module in pod.manifest.modules.iter() {
            self.yield_to_guests();
            // The engine cannot load the same address twice.
            let is_in_order = all.len() < MAX_MODULES && module.offset >= end;
            let bytes = pod.code(module).filter(|bytes| is_in_order && bytes.as_ptr().addr().is_multiple_of(ALIGNMENT));
            let bytes = bytes.ok_or(BundleError::Malformed)?;
            let code = Bundle::read_in_steps(bytes, Some(key), &mut || self.yield_to_guests())?;

            let architecture = code.manifest.board.strip_prefix(node::CODE);
            if architecture != Some("") && architecture != Some(self.board.architecture) {
                return Err(BundleError::OtherBoard);
            }

            end = module.offset + module.length;
            all.push(code);
        }
        if all.is_empty() { Err(BundleError::Malformed) } else { Ok(all) }
    }

    /// Enters the pod of a place into the agent's tables, or records why it cannot. Returns whether it has.
    #[inline(never)]
    fn admit_place(&mut self, at: usize) -> bool {
        let stage = self.allocate(at).unwrap_or_else(Stage::Rejected);
        let is_admitted = matches!(stage, Stage::Admitted(_));

        self.gateway.places[at].stage = stage;
        self.gateway.revision = self.gateway.revision.wrapping_add(1);
        is_admitted
    }

    fn allocate(&mut self, at: usize) -> Result<Stage, Problem> {
        let place = &self.gateway.places[at];
        let (number, serial) = (place.index + FIRST_PLACE, place.serial);
        let bundle = place.bundle.map_err(Problem::Bundle)?;
        let entry = place.entry().ok_or(Problem::Spec)?;
        self.admitted().admit(&entry, &mut |_, _| {}).map_err(Problem::Resource)?;

        let mut alone = Admission::new(self.board, 0);
        alone.admit(&entry, &mut |_, _| {}).map_err(Problem::Resource)?;
        let code = self.verify_code(&bundle).map_err(Problem::Bundle)?;
        let block = self.reserve(alone.memory(), code.iter().map(|code| code.manifest.engine_heap as usize).sum())?;
        self.check_spec(&entry, &block)?;

        let Some(programs) = self.load_code(&bundle, &code, &block)? else { return Ok(Stage::Unusable) };
        // SAFETY: the block is the pod's, and `release` removes the pod before it frees the block and the programs.
        unsafe {
            let mut admission = Admission::new(self.board, 0);
            self.add_pod(
                &mut admission,
                block.addresses().start,
                (number, &uid(serial)),
                &entry,
                Ok(programs.as_ref()),
            );
        }
        Ok(Stage::Admitted(Allocation { block, programs }))
    }

    /// Returns the resources that the admitted pods hold. For memory, it is only a lower bound.
    fn admitted(&self) -> Admission {
        let mut admission = Admission::new(self.board, self.engine_heap);
        let of_bundle = self.manifest.iter().flat_map(|manifest| manifest.pods.iter().take(MAX_PODS));
        let running = self.gateway.places.iter().filter(|place| matches!(place.stage, Stage::Admitted(_)));

        for entry in of_bundle.chain(running.filter_map(Place::entry)) {
            let _ = admission.admit(&entry, &mut |_, _| {});
        }
        admission
    }

    /// Allocates the block of a pod, if its engine fits as well.
    fn reserve(&self, size: usize, engine: usize) -> Result<Block, Problem> {
        let capacity = self.board.pool;
        let used = capacity - self.gateway.heap.map_or(0, Heap::free);
        let block =
            self.gateway.heap.and_then(|heap| Block::new(heap, size).filter(|_| Block::new(heap, engine).is_some()));
        block.ok_or(Problem::Resource(Rejection {
            resource: Resource::Memory,
            requested: size + engine,
            used,
            capacity,
        }))
    }

    /// Decodes the spec in the pod's own memory. The owner has not signed it, and it must not exhaust the agent's heap.
    fn check_spec(&self, entry: &manifest::Pod<'_>, block: &Block) -> Result<(), Problem> {
        let containers = entry.containers.iter().count();
        let probes: usize = entry.containers.iter().map(|container| container.probes.iter().count()).sum();
        let limit = SPEC_HEAP[0] + SPEC_HEAP[1] * containers + SPEC_HEAP[2] * entry.spec.len();

        let mut counts = None;
        let mut decode = || {
            counts = decode_spec(entry.spec).map(|(_, spec)| {
                let probes = spec.all_containers().flat_map(|(_, it)| ProbeKind::ALL.map(|kind| it.probe(kind)));
                (spec.all_containers().count(), probes.flatten().count())
            });
        };
        if containers == 0 {
            return Err(Problem::Spec);
        }

        // SAFETY: the block is not in use yet, and nothing that is allocated in it is kept.
        let heap = unsafe { Heap::at(block.addresses()) };
        // SAFETY: as above.
        let _ = heap.within(|| unsafe { self.hardware.processor.attempt(None, &mut decode) });
        (counts == Some((containers, probes)) && heap.peak.get() <= limit).then_some(()).ok_or(Problem::Spec)
    }

    /// Loads the modules of a pod. Returns `None` after a fault, which leaves the engine's state unknown.
    fn load_code(
        &mut self,
        pod: &Bundle<'static>,
        code: &[Bundle<'static>],
        block: &Block,
    ) -> Result<Option<NonNull<[Program]>>, Problem> {
        let module = |bundle: &Bundle<'static>, index: u8| {
            bundle.manifest.modules.iter().nth(index.into()).and_then(|module| bundle.code(module)).unwrap_or_default()
        };
        // Without a bundle, the board measures its speed with the first code that it loads.
        let calibration = (self.fuel_per_second == 0).then_some(code[0].manifest.calibration);
        let extra = calibration.map(|command| module(&code[0], command.module));
        let mut modules = code.iter().map(|bundle| module(bundle, 0)).chain(extra);
        // The calibration shares the engine of the last module.
        let extension = |index: usize| Extension::for_module(pod.manifest.pods, index.min(code.len() - 1));

        let mut loaded = None;
        // SAFETY: the owner has signed the code, and its place is not written before the programs are dropped.
        let mut load = || unsafe {
            let linked =
                engine::link(self.board, true, code.len() + usize::from(extra.is_some()), &mut modules, &extension);
            loaded = linked.ok().map(|programs| NonNull::from(Box::leak(programs.into_boxed_slice())));
        };
        // SAFETY: after a fault, what has been allocated is leaked.
        if block.heap.within(|| unsafe { self.hardware.processor.attempt(None, &mut load) }).is_err() {
            return Ok(None);
        }

        let programs = loaded.ok_or(Problem::Engine)?;
        if let Some(command) = calibration {
            let heap = command.heap.saturating_add(extension(code.len()).heap());
            let command = Command { module: code.len() as u8, heap, ..command };
            // SAFETY: the programs outlive the calibration.
            self.calibrate(Ok(unsafe { programs.as_ref() }), &command, block.addresses());
        }
        Ok(Some(programs))
    }

    /// Removes a pod that the core has forgotten from the agent's tables, and returns its memory.
    #[inline(never)]
    fn release(&mut self, at: usize) {
        let place = &mut self.gateway.places[at];
        place.is_forgotten = false;
        let is_wanted = self.gateway.table.pods[usize::from(place.index)] == place.serial;
        let number = place.index + FIRST_PLACE;
        let Stage::Admitted(Allocation { block, programs }) = core::mem::replace(&mut place.stage, Stage::Waiting)
        else {
            return;
        };

        let has_leaked = self.remove_pod(number);
        // SAFETY: `load_code` has leaked this box, and no pod or instance refers to it any more.
        let mut unload = || drop(unsafe { Box::from_raw(programs.as_ptr()) });
        // SAFETY: after a fault, the rest is leaked.
        if has_leaked || block.heap.within(|| unsafe { self.hardware.processor.attempt(None, &mut unload) }).is_err() {
            self.gateway.places[at].stage = Stage::Unusable;
        } else if !is_wanted {
            self.gateway.places.remove(at);
        }

        self.gateway.should_admit = true;
        self.gateway.revision = self.gateway.revision.wrapping_add(1);
    }

    /// Removes a pod with its containers, and renumbers the later ones. Returns whether it has leaked its programs.
    fn remove_pod(&mut self, number: u8) -> bool {
        let Some(pod) = self.pods.iter().position(|pod| pod.number == number) else { return false };
        while let Some(process) = self.processes.iter().position(|it| self.containers[it.container].pod == pod) {
            self.remove(process);
        }

        while let Some(container) = self.containers.iter().position(|container| container.pod == pod) {
            let devices = self.containers.remove(container).spec.devices;
            self.release_devices(devices);
            self.processes.iter_mut().filter(|it| it.container > container).for_each(|it| it.container -= 1);
        }
        self.containers.iter_mut().filter(|container| container.pod > pod).for_each(|container| container.pod -= 1);

        let pod = self.pods.remove(pod);
        self.queue.remove_pod(pod.share);
        self.write_budget.next = 0;
        pod.has_leaked
    }
}
