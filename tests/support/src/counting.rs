//! A counting allocator. Counts are per thread, so that parallel tests do not interfere.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

#[derive(Clone, Copy)]
struct Counts {
    allocations: u64,
    total_bytes: i64,
    live_bytes: i64,
    peak_bytes: i64,
}

thread_local! {
    // Without optimisation, each access to a thread-local costs more than an allocation, so there is only one.
    static COUNTS: Cell<Counts> =
        const { Cell::new(Counts { allocations: 0, total_bytes: 0, live_bytes: 0, peak_bytes: 0 }) };
}

/// The system allocator with counters. A binary must declare it as its `#[global_allocator]`.
pub struct Counting;

fn count(allocations: u64, bytes: i64) {
    COUNTS.with(|cell| {
        let mut counts = cell.get();
        counts.allocations += allocations;
        counts.live_bytes += bytes;

        if bytes > 0 {
            counts.total_bytes += bytes;
        }
        if counts.live_bytes > counts.peak_bytes {
            counts.peak_bytes = counts.live_bytes;
        }
        cell.set(counts);
    });
}

/// Converts the size of an allocation, which never exceeds `isize::MAX`.
fn size(bytes: usize) -> i64 {
    bytes as i64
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

    let before = COUNTS.get().allocations;
    let result = run();
    (COUNTS.get().allocations - before, result)
}

/// Runs a closure and returns the most bytes that it had allocated at one time, and its result.
pub fn peak_bytes<T>(run: impl FnOnce() -> T) -> (i64, T) {
    let before = live_bytes();
    COUNTS.set(Counts { peak_bytes: before, ..COUNTS.get() });

    let result = run();
    (COUNTS.get().peak_bytes - before, result)
}

/// Returns the number of bytes currently allocated.
pub fn live_bytes() -> i64 {
    assert_installed();
    COUNTS.get().live_bytes
}

/// Returns the number of bytes allocated so far, including those that have been freed.
pub fn total_bytes() -> i64 {
    assert_installed();
    COUNTS.get().total_bytes
}

/// Panics under another allocator, where every count would be zero and within every limit.
fn assert_installed() {
    if COUNTS.get().allocations == 0 {
        drop(std::hint::black_box(Box::new(0)));
    }
    assert_ne!(
        COUNTS.get().allocations,
        0,
        "allocations are not counted; declare `Counting` as the `#[global_allocator]`"
    );
}
