//! The part of wasmtime's error that outlives an instance's heap.

use alloc::string::{String, ToString as _};
use core::fmt::Write as _;

use husk_core::io::Trap;
use husk_mcu_wire::node::v3::TRACE;
use wasmtime::WasmBacktrace;

/// Maximum number of frames in a trace.
pub(crate) const MAX_FRAMES: usize = 4;
/// Only a gateway can name functions, so other firmware saves the flash.
pub(crate) const CAN_TRACE: bool = cfg!(feature = "node");

/// A trap of a guest.
#[derive(Clone, Copy)]
pub(crate) struct Failure {
    trap: wasmtime::Trap,
    /// The indices of the innermost functions.
    functions: [Option<u32>; if CAN_TRACE { MAX_FRAMES } else { 0 }],
}

impl Failure {
    /// Returns `None` for an error other than a trap.
    pub(crate) fn from_error(error: &wasmtime::Error) -> Option<Self> {
        let mut failure = Self { trap: *error.downcast_ref()?, functions: [None; _] };
        if CAN_TRACE && let Some(trace) = error.downcast_ref::<WasmBacktrace>() {
            // Recursion repeats a function, and so does a trap in native code.
            let runs = trace.frames().chunk_by(|one, next| one.func_index() == next.func_index());
            for (function, frames) in failure.functions.iter_mut().zip(runs) {
                *function = Some(frames[0].func_index());
            }
        }
        Some(failure)
    }

    pub(crate) fn has_trace(&self) -> bool {
        self.functions.iter().any(Option::is_some)
    }

    /// Classifies the trap in the same way as on gateways (STATE-07).
    pub(crate) fn kind(&self) -> Trap {
        use wasmtime::Trap::*;
        match self.trap {
            IntegerOverflow | IntegerDivisionByZero | BadConversionToInteger => Trap::Arithmetic,
            StackOverflow | MemoryOutOfBounds | TableOutOfBounds | IndirectCallToNull | BadSignature => Trap::Fault,
            OutOfFuel => Trap::OutOfFuel,
            _ => Trap::Unreachable,
        }
    }

    /// Returns the termination message. The agent completes its trace with the identity of the code.
    pub(crate) fn message(&self) -> String {
        let mut message = self.trap.to_string();
        if !CAN_TRACE || !self.has_trace() {
            return message;
        }
        if self.trap == wasmtime::Trap::StackOverflow {
            message += ": raise husk.dev/call-stack";
        }

        for (position, function) in self.functions.iter().flatten().enumerate() {
            let _ = write!(message, "{}{function}", if position == 0 { TRACE } else { ", " });
        }
        message
    }
}
