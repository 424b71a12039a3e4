//! Runs the blocking part of a file system call.

use husk_util::internal::task::{erase, restore};

/// Like [`wasmtime_wasi::runtime::spawn_blocking`], but all callers share the code of one task type.
pub(super) fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> impl Future<Output = T> {
    let working = wasmtime_wasi::runtime::spawn_blocking(erase(work));
    async { restore(working.await) }
}
