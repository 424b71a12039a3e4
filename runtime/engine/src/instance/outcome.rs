//! Maps wasmtime results to container outcomes (STATE-07).

use std::sync::Arc;

use husk_compiler::{MISALIGNED_FUNCTION, Preemption};
use husk_core::io::{Outcome, Trap};
use husk_core::shortage::MemoryLimit;
use wasmtime::component::ResourceTableError;
use wasmtime::{FrameInfo, WasmBacktrace};
use wasmtime_wasi::I32Exit;

use crate::instance::backtrace::{self, DebugInfo};
use crate::instance::engine_state::EngineState;
use crate::limits::account::OutOfMemory;

/// Size of the largest stack frame whose overflow is recognized.
const MAX_FRAME_BYTES: u64 = 64 << 20;

/// How an instance exited, with a description if it trapped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Ended {
    pub(crate) outcome: Outcome,
    pub(crate) detail: Option<String>,
    /// The limit that has refused an allocation, if that is the cause.
    pub(crate) exceeded: Option<MemoryLimit>,
}

/// Error with which the call hook terminates an instance that has received a fatal signal.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("ended by signal {0}")]
pub(crate) struct Stopped(pub(crate) i32);

impl Ended {
    pub(crate) fn code(code: i32) -> Self {
        Self { outcome: Outcome::Code(code), detail: None, exceeded: None }
    }

    pub(crate) fn signal(signal: i32) -> Self {
        Self { outcome: Outcome::Signal(signal), detail: None, exceeded: None }
    }

    /// Returns the outcome for an instance whose task ended without a result, which indicates a bug in the agent.
    pub(crate) fn lost() -> Self {
        Self {
            outcome: Outcome::Trap(Trap::Unreachable),
            detail: Some("the node lost track of this instance".into()),
            exceeded: None,
        }
    }

    /// Derives the outcome from an error of instantiation or of a call into the guest.
    pub(crate) async fn from_error(error: wasmtime::Error, engine: &EngineState, debug_info: &Arc<DebugInfo>) -> Self {
        if let Some(I32Exit(code)) = error.downcast_ref() {
            return Self::code(*code);
        }
        if let Some(Stopped(signal)) = error.downcast_ref() {
            return Self::signal(*signal);
        }
        // The collector discards the limiter's error when its heap cannot grow, and reports its own.
        let is_heap_full = error.is::<wasmtime::GcHeapOutOfMemory<()>>();
        let trap = if is_heap_full || error.is::<OutOfMemory>() || error.is::<wasmtime::OutOfMemory>() {
            Trap::OutOfMemory
        } else {
            error.downcast_ref().copied().map_or(Trap::Unreachable, trap)
        };

        let mut detail = describe(&error);
        if let frames @ [_, ..] = guest_frames(&error) {
            let sources = debug_info.locate(engine, frames).await;
            detail = format!("{detail}\n{}", backtrace::format(frames, &sources));
        }
        Self {
            outcome: Outcome::Trap(trap),
            detail: Some(detail),
            exceeded: error.downcast_ref().map(OutOfMemory::limit),
        }
    }

    /// Returns the description of a trap, if it has a backtrace.
    pub(crate) fn backtrace(&self) -> Option<&str> {
        self.detail.as_deref().filter(|detail| detail.contains('\n'))
    }
}

/// Returns the frames of an error's backtrace, without the function from which Husk's fuel counter reports.
pub(crate) fn guest_frames(error: &wasmtime::Error) -> &[FrameInfo] {
    // The rewrite appends that function to each module, without a name.
    let reports_fuel = |frame: &FrameInfo| {
        Preemption::from_engine(frame.module().engine()) == Preemption::HuskFuel
            && frame.func_name().is_none()
            && frame.module().functions().last().is_some_and(|last| last.index.as_u32() == frame.func_index())
    };
    let is_out_of_fuel = matches!(error.downcast_ref(), Some(wasmtime::Trap::OutOfFuel));

    match error.downcast_ref().map(WasmBacktrace::frames).unwrap_or_default() {
        [report, callers @ ..] if (is_out_of_fuel || error.is::<Stopped>()) && reports_fuel(report) => callers,
        frames => frames,
    }
}

/// Returns the causes of an error, without its backtrace.
fn describe(error: &wasmtime::Error) -> String {
    let backtrace = error.downcast_ref::<WasmBacktrace>().map(ToString::to_string);
    let mut causes: Vec<String> = error.chain().map(ToString::to_string).collect();
    causes.retain(|part| backtrace.as_ref() != Some(part));
    causes.reverse();
    if matches!(error.downcast_ref(), Some(ResourceTableError::Full)) {
        causes = vec!["too many open files, sockets, streams and timers (husk.guestOpenFiles)".into()];
    }
    if is_unaligned_atomic(error) {
        causes = vec![wasmtime::Trap::HeapMisaligned.to_string()];
    } else {
        causes.extend(stack_overflow(error, &causes).map(String::from));
    }
    if causes.iter().any(|cause| cause.starts_with("mmap failed to reserve")) {
        causes.push("the agent is out of address space; run fewer containers, or see docs/reference/limits.md".into());
    }
    causes.join(": ")
}

/// Returns the explanation of a trap that the overflow of one of a guest's two stacks has caused, or may have.
///
/// The stack in linear memory grows down from the start of the data, so its pointer wraps around to just below 4 GiB.
/// wasmtime reports an address only as text, and only if the hardware has detected the fault.
fn stack_overflow(error: &wasmtime::Error, causes: &[String]) -> Option<&'static str> {
    let address = causes.iter().find_map(|cause| {
        let (digits, _) = cause.strip_prefix("memory fault at wasm address 0x")?.split_once(' ')?;
        u64::from_str_radix(digits, 16).ok()
    });

    match (error.downcast_ref()?, address) {
        (wasmtime::Trap::StackOverflow, _) => Some("stack overflow; reduce the depth of recursion"),
        (wasmtime::Trap::MemoryOutOfBounds, Some(address)) if address.abs_diff(1 << 32) <= MAX_FRAME_BYTES => {
            Some("probably a stack overflow; reduce recursion, or raise the linker's -z stack-size")
        }
        (wasmtime::Trap::MemoryOutOfBounds, None) => {
            Some("a wrong pointer, or a stack overflow that a larger -z stack-size prevents")
        }
        _ => None,
    }
}

/// Returns whether an error is the access out of bounds with which a lowered atomic instruction rejects its address.
fn is_unaligned_atomic(error: &wasmtime::Error) -> bool {
    let innermost = error.downcast_ref::<WasmBacktrace>().and_then(|backtrace| backtrace.frames().first());

    matches!(error.downcast_ref(), Some(wasmtime::Trap::MemoryOutOfBounds))
        && innermost.and_then(FrameInfo::func_name) == Some(MISALIGNED_FUNCTION)
}

fn trap(trap: wasmtime::Trap) -> Trap {
    use wasmtime::Trap as Wasm;
    match trap {
        Wasm::IntegerOverflow | Wasm::IntegerDivisionByZero | Wasm::BadConversionToInteger => Trap::Arithmetic,
        Wasm::StackOverflow
        | Wasm::MemoryOutOfBounds
        | Wasm::HeapMisaligned
        | Wasm::TableOutOfBounds
        | Wasm::IndirectCallToNull
        | Wasm::BadSignature
        | Wasm::NullReference
        | Wasm::ArrayOutOfBounds => Trap::Fault,
        Wasm::AllocationTooLarge => Trap::OutOfMemory,
        Wasm::OutOfFuel => Trap::OutOfFuel,
        // `unreachable`, and every other trap, is reported as an abort.
        _ => Trap::Unreachable,
    }
}
