//! A module instance that runs on a fiber in its own memory region.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString as _};
use core::mem::ManuallyDrop;
use core::ops::Range;
use core::pin::Pin;
use core::ptr::null_mut;
use core::sync::atomic::{AtomicPtr, Ordering::Relaxed};
use core::task::{Context, Poll, Waker};

use husk_core::io::{Outcome, Trap};
use husk_mcu_wire::admission::{GUARD, Region};
use husk_mcu_wire::call::{Call, RANDOM_GET};
use husk_mcu_wire::message::Cause;
use wasmtime::{
    Caller, LinearMemory, MemoryCreator, MemoryType, ResourceLimiter, StackCreator, StackMemory, Store, Val,
};

use crate::Processor;
use crate::engine::failure::Failure;
use crate::engine::{Program, fuel};
use crate::heap::Heap;
use crate::memory::Memory;

/// Fill pattern of the stack guard, for CPUs that cannot protect it in hardware.
const CANARY: u32 = 0x6875_736b;

/// Outcome of an instance, with a message if it did not exit by itself.
pub(crate) type Termination = (Outcome, String);

/// A function that a guest imports.
#[derive(Clone, Copy)]
pub(crate) enum Import {
    /// The board performs it.
    Own(Call),
    /// The board performs it on an SPI bus, the ADC or the serial port.
    Bus(husk_mcu_wire::pins::BusCall),
    /// WASI's `random_get`.
    Random,
    /// The gateway performs it.
    #[cfg(feature = "node")]
    Net(husk_mcu_wire::node::net::Function),
}

impl Import {
    pub(crate) fn named(module: &str, name: &str) -> Option<Self> {
        if (module, name) == RANDOM_GET.0 {
            return Some(Self::Random);
        }
        #[cfg(feature = "node")]
        if let Some((function, _)) = husk_mcu_wire::node::net::Function::named(module, name) {
            return Some(Self::Net(function));
        }
        if let Some((call, _)) = husk_mcu_wire::pins::BusCall::named(module, name) {
            return Some(Self::Bus(call));
        }
        Call::named(module, name).map(|(call, _)| Self::Own(call))
    }
}

/// A host call made by a guest.
#[derive(Clone, Copy)]
pub(crate) struct HostCall {
    pub(crate) call: Import,
    pub(crate) arguments: [u32; 4],
    /// The 64-bit argument, if the call has one.
    pub(crate) wide: i64,
}

/// State shared between the agent and the code that runs in the instance's region.
#[derive(Default)]
pub(crate) struct Shared {
    region: Region,
    /// Size of the linear memory in bytes.
    pub(crate) size: usize,
    /// Linear memory size that was requested and denied.
    denied_size: Option<usize>,
    /// The pending host call.
    pub(crate) pending_call: Option<HostCall>,
    /// Return value of the host call, delivered when the guest resumes.
    pub(crate) answer: i32,
    /// Fuel that remained at the last host call.
    fuel: u64,
}

/// Future that runs an instance. Yields the exit code or the trap; `Err(None)` is an engine error other than a trap.
type InstanceFuture = Pin<Box<dyn Future<Output = Result<i32, Option<Failure>>>>>;

/// A module instance. It must be released with [`end`](Self::end).
pub(crate) struct Instance {
    pub(crate) shared: Shared,
    heap: &'static Heap,
    /// `None` after the future was abandoned.
    future: Option<ManuallyDrop<InstanceFuture>>,
    /// Remaining fuel, according to what has been charged so far.
    fuel: u64,
    /// Fuel that the guest may consume before it is preempted.
    pub(crate) slice: u32,
}

impl Instance {
    /// Creates an instance that will call `function` with `fuel` in total, yielding after every `slice`. Nothing runs
    /// yet.
    ///
    /// # Safety
    /// The region must be reserved for this instance until it is ended.
    pub(crate) unsafe fn new(
        processor: &dyn Processor,
        (program, function): (&'static Program, &'static str),
        region: Region,
        (fuel, slice): (u64, u32),
    ) -> Self {
        // SAFETY: guaranteed by the caller. Zeroing the memory removes the data of its previous user.
        let heap = unsafe {
            (region.memory.start as *mut u8).write_bytes(0, region.memory.len());
            guard(&region).write([CANARY; _]);
            Heap::at(region.heap.clone())
        };
        let mut instance = Self { shared: Shared { region, ..Shared::default() }, heap, future: None, fuel, slice };
        // On failure the future stays `None`, which the first slice reports.
        let _ = instance.enter(processor, &mut |future| {
            *future = Some(ManuallyDrop::new(Box::pin(async move {
                run_guest(program, function, fuel, slice).await.map_err(|error| Failure::from_error(&error))
            })));
        });
        instance
    }

    /// Runs the instance until it makes a host call or its slice ends. Returns the fuel consumed.
    pub(crate) fn run(&mut self, processor: &dyn Processor) -> Result<u64, Termination> {
        let mut polled = Poll::Ready(Err(None));
        let entered = self.enter(processor, &mut |future| {
            if let Some(future) = future {
                polled = future.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            }
        });
        let limit = self.shared.region.memory.len();
        // The capture of a deep trace continues until an allocation fails.
        let has_trace = matches!(polled, Poll::Ready(Err(Some(failure))) if failure.has_trace());
        let (trap, message) = match (entered, polled, self.shared.denied_size) {
            (Ok(()), Poll::Pending, _) => return Ok(self.fuel_consumed()),
            (Ok(()), Poll::Ready(Ok(code)), _) => return Err((Outcome::Code(code), String::new())),
            (Err(Cause::StackOverflow), ..) => (Trap::Fault, "fiber stack overflow".into()),
            (.., Some(wanted)) => (Trap::OutOfMemory, format!("requested {wanted} bytes of memory, limit is {limit}")),
            _ if self.heap.ran_out.get() && !has_trace => (Trap::OutOfMemory, "engine heap exhausted".into()),
            (Err(cause), ..) => (Trap::Fault, cause.to_string()),
            (_, Poll::Ready(Err(Some(failure))), _) => (failure.kind(), failure.message()),
            _ => (Trap::Unreachable, "engine error".into()),
        };
        Err((Outcome::Trap(trap), message))
    }

    /// Returns the fuel consumed since the last call. The store reports fuel only at host calls, so a preempted guest
    /// is charged a full slice, and the difference is corrected at its next host call.
    fn fuel_consumed(&mut self) -> u64 {
        let left = match self.shared.pending_call {
            Some(_) => self.shared.fuel.min(self.fuel),
            None => self.fuel.saturating_sub(self.slice.into()),
        };
        core::mem::replace(&mut self.fuel, left) - left
    }

    /// Terminates the instance, wherever it is suspended. Returns whether it has released its program, which it cannot
    /// after a fault.
    pub(crate) fn end(mut self, processor: &dyn Processor) -> bool {
        self.future.is_some()
            && self.enter(processor, &mut |future| drop(future.take().map(ManuallyDrop::into_inner))).is_ok()
    }

    pub(crate) fn memory(&mut self) -> Memory<'_> {
        // SAFETY: the memory is in the instance's region, and the guest does not run while it is borrowed.
        Memory(unsafe { core::slice::from_raw_parts_mut(self.shared.region.memory.start as *mut u8, self.shared.size) })
    }

    /// Runs `work` on the instance's future, using the instance's heap and catching faults. Abandons the future after a
    /// fault.
    fn enter(
        &mut self,
        processor: &dyn Processor,
        work: &mut dyn FnMut(&mut Option<ManuallyDrop<InstanceFuture>>),
    ) -> Result<(), Cause> {
        let guard = guard(&self.shared.region);
        RUNNING.store(&raw mut self.shared, Relaxed);
        // SAFETY: `work` touches only the instance's region, and the future, the only reference into it, is forgotten
        // after an error.
        let done =
            self.heap.within(|| unsafe { processor.attempt(Some(guard as usize), &mut || work(&mut self.future)) });
        // SAFETY: the guard is in the instance's region.
        let is_intact = unsafe { &*guard }.iter().all(|word| *word == CANARY);
        let done = if is_intact { done } else { Err(Cause::StackOverflow) };
        if done.is_err() {
            self.future = None;
            TLS.iter().for_each(|slot| slot.store(null_mut(), Relaxed));
        }
        done
    }
}

fn guard(region: &Region) -> *mut [u32; GUARD / 4] {
    region.heap.end as *mut _
}

// The code below runs in the instance's region.

async fn run_guest(program: &Program, function: &str, fuel: u64, slice: u32) -> wasmtime::Result<i32> {
    let mut store = Store::try_new(program.module().engine(), RegionProvider)?;
    store.limiter(|limiter| limiter);
    fuel::limit(&mut store, fuel, slice)?;
    let instance = program.instantiate_async(&mut store).await?;
    let function = instance.get_func(&mut store, function).ok_or(wasmtime::Trap::BadSignature)?;
    let (mut code, results) = ([Val::I32(0)], function.ty(&store).results().len());
    function.call_async(&mut store, &[], &mut code[..results]).await?;
    Ok(code[0].i32().unwrap_or_default())
}

/// Implements every import: passes the call to the main loop and yields until it is served.
pub(crate) async fn host_call(
    call: Import,
    caller: Caller<'_, RegionProvider>,
    params: &[Val],
    results: &mut [Val],
) -> wasmtime::Result<()> {
    let arguments = core::array::from_fn(|at| params.get(at).and_then(Val::i32).unwrap_or_default().cast_unsigned());
    let (wide, fuel) = (params.iter().find_map(Val::i64).unwrap_or_default(), fuel::remaining(&caller)?);
    shared(|shared| (shared.pending_call, shared.fuel) = (Some(HostCall { call, arguments, wide }), fuel));
    embassy_futures::yield_now().await;
    results.fill(Val::I32(shared(|shared| shared.answer)));
    Ok(())
}

static RUNNING: AtomicPtr<Shared> = AtomicPtr::new(null_mut());

fn shared<T>(access: impl FnOnce(&mut Shared) -> T) -> T {
    // SAFETY: this is called only within `enter`, which sets the pointer and does not access the target meanwhile.
    access(unsafe { &mut *RUNNING.load(Relaxed) })
}

/// Provides wasmtime with the memory and stack of the running instance. An instance has one memory, and one fiber at a
/// time.
pub(crate) struct RegionProvider;

impl ResourceLimiter for RegionProvider {
    fn memory_growing(&mut self, _: usize, wanted: usize, maximum: Option<usize>) -> wasmtime::Result<bool> {
        // Growth beyond the module's own maximum fails without a trap, as WebAssembly specifies.
        let is_allowed = maximum.is_none_or(|maximum| wanted <= maximum);
        if is_allowed && wanted > self.byte_capacity() {
            shared(|shared| shared.denied_size = Some(wanted));
            return Err(wasmtime::Trap::AllocationTooLarge.into());
        }
        Ok(is_allowed)
    }

    fn table_growing(&mut self, _: usize, _: usize, _: Option<usize>) -> wasmtime::Result<bool> {
        Ok(true)
    }
}

// SAFETY: the region's memory is zeroed and never moves, and the limiter checks every size first.
unsafe impl MemoryCreator for RegionProvider {
    fn new_memory(
        &self,
        _: MemoryType,
        size: usize,
        _: Option<usize>,
        _: Option<usize>,
        _: usize,
    ) -> Result<Box<dyn LinearMemory>, String> {
        shared(|shared| shared.size = size);
        Ok(Box::new(Self))
    }
}

// SAFETY: as for `MemoryCreator`.
unsafe impl LinearMemory for RegionProvider {
    fn byte_size(&self) -> usize {
        shared(|shared| shared.size)
    }

    fn byte_capacity(&self) -> usize {
        shared(|shared| shared.region.memory.len())
    }

    fn grow_to(&mut self, size: usize) -> wasmtime::Result<()> {
        shared(|shared| shared.size = size);
        Ok(())
    }

    fn as_ptr(&self) -> *mut u8 {
        shared(|shared| shared.region.memory.start as *mut u8)
    }
}

// SAFETY: the region's stack is aligned and used by nothing else.
unsafe impl StackCreator for RegionProvider {
    fn new_stack(&self, _: usize, _: bool) -> wasmtime::Result<Box<dyn StackMemory>> {
        Ok(Box::new(Self))
    }
}

// SAFETY: as for `StackCreator`.
unsafe impl StackMemory for RegionProvider {
    fn top(&self) -> *mut u8 {
        self.range().end as *mut u8
    }

    fn range(&self) -> Range<usize> {
        shared(|shared| shared.region.stack.clone())
    }

    fn guard_range(&self) -> Range<*mut u8> {
        shared(|shared| guard(&shared.region).cast()..shared.region.stack.start as *mut u8)
    }
}

/// Thread-local storage slots for wasmtime.
static TLS: [AtomicPtr<u8>; 2] = [const { AtomicPtr::new(null_mut()) }; 2];

#[unsafe(no_mangle)]
extern "C" fn wasmtime_tls_get(slot: usize) -> *mut u8 {
    TLS[slot].load(Relaxed)
}

#[unsafe(no_mangle)]
extern "C" fn wasmtime_tls_set(slot: usize, value: *mut u8) {
    TLS[slot].store(value, Relaxed);
}
