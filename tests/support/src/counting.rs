//! A counting allocator. Counts are per thread, so that parallel tests do not interfere.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    static ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
    static TOTAL_BYTES: Cell<i64> = const { Cell::new(0) };
    static LIVE_BYTES: Cell<i64> = const { Cell::new(0) };
    static PEAK_BYTES: Cell<i64> = const { Cell::new(0) };
}

/// The system allocator with counters. A binary must declare it as its `#[global_allocator]`.
pub struct Counting;

fn count(allocations: u64, bytes: i64) {
    ALLOCATIONS.set(ALLOCATIONS.get() + allocations);
    TOTAL_BYTES.set(TOTAL_BYTES.get() + bytes.max(0));
    LIVE_BYTES.set(LIVE_BYTES.get() + bytes);
    PEAK_BYTES.set(PEAK_BYTES.get().max(LIVE_BYTES.get()));
}

fn size(bytes: usize) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

// SAFETY: every call is forwarded to the system allocator; the counters neither allocate nor have destructors.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(1, size(layout.size()));
        // SAFETY: the caller upholds the contract of `GlobalAlloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        count(0, -size(layout.size()));
        // SAFETY: as above.
        unsafe { System.dealloc(ptr, layout) }
    }

    unsafe fn realloc(&self, ptr: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        count(1, size(new_size) - size(layout.size()));
        // SAFETY: as above.
        unsafe { System.realloc(ptr, layout, new_size) }
    }
}

/// Runs a closure and returns the number of allocations it made, and its result.
pub fn allocations<T>(run: impl FnOnce() -> T) -> (u64, T) {
    assert_installed();

    let before = ALLOCATIONS.get();
    let result = run();
    (ALLOCATIONS.get() - before, result)
}

/// Runs a closure and returns the most bytes that it had allocated at one time, and its result.
pub fn peak_bytes<T>(run: impl FnOnce() -> T) -> (i64, T) {
    let before = live_bytes();
    PEAK_BYTES.set(before);

    let result = run();
    (PEAK_BYTES.get() - before, result)
}

/// Returns the number of bytes currently allocated.
pub fn live_bytes() -> i64 {
    assert_installed();
    LIVE_BYTES.get()
}

/// Returns the number of bytes allocated so far, including those that have been freed.
pub fn total_bytes() -> i64 {
    assert_installed();
    TOTAL_BYTES.get()
}

/// Panics under another allocator, where every count would be zero and within every limit.
fn assert_installed() {
    if ALLOCATIONS.get() == 0 {
        drop(std::hint::black_box(Box::new(0)));
    }
    assert_ne!(ALLOCATIONS.get(), 0, "allocations are not counted; declare `Counting` as the `#[global_allocator]`");
}
