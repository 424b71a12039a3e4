//! The settings that follow a [`Container`] in its list item. Firmware that predates them ignores those bytes.

use alloc::vec::Vec;

use crate::List;
use crate::manifest::{Container, Pod};

/// Heap in bytes that wasmtime needs to report the innermost frames of a trap.
const TRACE_HEAP: u32 = 1024;

/// The settings of the engine for a container's main module.
///
/// A module is loaded once, so they are equal for all containers of a bundle that share it, and the heap of each of its
/// commands includes [`heap`](Self::heap).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extension {
    /// Bytes of call stack beyond [`Board::wasm_stack`](crate::Board::wasm_stack). A multiple of 16.
    pub stack: u32,
    /// Whether the message of a trap lists its functions. The code must have no names, which wasmtime would copy.
    pub is_traced: bool,
}

impl Extension {
    /// Returns the settings of the module with this index.
    pub fn for_module<'a>(pods: List<'a, Pod<'a>>, module: usize) -> Self {
        for pod in pods.iter() {
            for item in pod.containers.encoded() {
                if let Ok((container, (stack, is_traced))) = postcard::from_bytes::<(Container<'_>, _)>(item)
                    && usize::from(container.command.module) == module
                {
                    return Self { stack, is_traced };
                }
            }
        }
        Self::default()
    }

    /// Returns the bytes of heap that the settings add to each instance.
    pub const fn heap(self) -> u32 {
        // The store and its fiber each have an interpreter with its own stack.
        self.stack.saturating_mul(2).saturating_add(if self.is_traced { TRACE_HEAP } else { 0 })
    }

    /// Encodes a container with these settings, for [`Pod::containers`].
    pub fn encode(self, container: &Container<'_>) -> Vec<u8> {
        match self == Self::default() {
            true => List::bytes_of(container),
            false => List::bytes_of(&(*container, self.stack, self.is_traced)),
        }
    }
}
