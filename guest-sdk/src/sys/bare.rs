//! Time, logging, environment, allocator and panic handler for `no_std` guests, built on the subset of WASI preview 1
//! that microcontroller nodes provide.

use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::alloc::{GlobalAlloc, Layout};
use core::arch::wasm32;
use core::cell::RefCell;
use core::fmt::{self, Write};
use core::ptr::NonNull;
use core::time::Duration;

use linked_list_allocator::Heap;

const REALTIME: u32 = 0;
const MONOTONIC: u32 = 1;
const STDERR: u32 = 2;

#[link(wasm_import_module = "wasi_snapshot_preview1")]
unsafe extern "C" {
    pub(crate) safe fn proc_exit(code: i32) -> !;
    safe fn clock_time_get(clock: u32, precision: u64, nanos: &mut u64) -> i32;
    safe fn args_sizes_get(count: &mut usize, size: &mut usize) -> i32;
    safe fn environ_sizes_get(count: &mut usize, size: &mut usize) -> i32;
    fn args_get(pointers: *mut usize, text: *mut u8) -> i32;
    fn environ_get(pointers: *mut usize, text: *mut u8) -> i32;
    fn fd_write(file: u32, buffers: &[usize; 2], count: usize, written: &mut usize) -> i32;
    fn poll_oneoff(subscriptions: &[u64; 6], events: &mut [u64; 4], count: usize, done: &mut usize) -> i32;
}

pub(crate) fn now() -> Duration {
    let mut nanos = 0;
    clock_time_get(MONOTONIC, 0, &mut nanos);
    Duration::from_nanos(nanos)
}

pub(crate) fn since_epoch() -> Option<Duration> {
    let mut nanos = 0;
    (clock_time_get(REALTIME, 0, &mut nanos) == 0).then(|| Duration::from_nanos(nanos))
}

pub(crate) fn sleep(time: Duration) {
    let nanos = time.as_secs().saturating_mul(1_000_000_000).saturating_add(time.subsec_nanos().into());
    // SAFETY: the arrays have the sizes of one WASI subscription and one WASI event.
    unsafe { poll_oneoff(&[0, 0, MONOTONIC.into(), nanos, 0, 0], &mut [0; 4], 1, &mut 0) };
}

pub(crate) fn args() -> Vec<String> {
    strings(args_sizes_get, args_get).split_terminator('\0').map(String::from).collect()
}

pub(crate) fn var(name: &str) -> Option<String> {
    let all = strings(environ_sizes_get, environ_get);
    all.split_terminator('\0').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).map(String::from)
}

/// Returns the NUL-terminated strings from a pair of WASI calls: `sizes` reports the buffer sizes, and `get` fills the
/// buffers.
fn strings(
    sizes: extern "C" fn(&mut usize, &mut usize) -> i32,
    get: unsafe extern "C" fn(*mut usize, *mut u8) -> i32,
) -> String {
    let (mut count, mut size) = (0, 0);
    sizes(&mut count, &mut size);
    let (mut pointers, mut text) = (vec![0; count], vec![0; size]);
    // SAFETY: the buffers have the sizes that the host reported, and the strings come from a manifest, so they are
    // UTF-8.
    unsafe {
        get(pointers.as_mut_ptr(), text.as_mut_ptr());
        String::from_utf8_unchecked(text)
    }
}

/// Writes a log line without allocating, because the failure being logged may be an allocation failure.
pub(crate) fn log(line: fmt::Arguments<'_>) {
    let _ = LineBuffer([0; _], 0).write_fmt(line);
}

/// A line buffer and the number of bytes in it. Output is buffered because each write has an overhead in the node's
/// log.
struct LineBuffer([u8; 96], usize);

impl Write for LineBuffer {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for byte in text.bytes() {
            *self.0.get_mut(self.1).ok_or(fmt::Error)? = byte;
            self.1 += 1;
            if byte == b'\n' || self.1 == self.0.len() {
                // SAFETY: this is one valid iovec, and the host accepts a buffer of this size in a single write.
                unsafe { fd_write(STDERR, &[self.0.as_ptr() as usize, core::mem::take(&mut self.1)], 1, &mut 0) };
            }
        }
        Ok(())
    }
}

#[panic_handler]
fn panic(info: &core::panic::PanicInfo<'_>) -> ! {
    let (file, line) = info.location().map_or(("", 0), |place| (place.file(), place.line()));

    match info.message().as_str() {
        Some(literal) => log(format_args!("panicked at {file}:{line}: {literal}\n")),
        None => {
            // The location is written first, because formatting can overflow a small stack.
            log(format_args!("panicked at {file}:{line}:\n"));
            log(format_args!("{}\n", info.message()));
        }
    }
    wasm32::unreachable()
}

/// A heap at the end of linear memory that grows on demand.
struct GrowingHeap(RefCell<Heap>);

#[global_allocator]
static HEAP: GrowingHeap = GrowingHeap(RefCell::new(Heap::empty()));

// SAFETY: there are no threads.
unsafe impl Sync for GrowingHeap {}

// SAFETY: no other code grows the memory, so new pages are contiguous with the heap.
unsafe impl GlobalAlloc for GrowingHeap {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        unsafe extern "C" {
            /// Linker-defined symbol whose address is the page size.
            static __wasm_first_page_end: u8;
        }
        let (mut heap, page) = (self.0.borrow_mut(), &raw const __wasm_first_page_end as usize);
        loop {
            if let Ok(block) = heap.allocate_first_fit(layout) {
                return block.as_ptr();
            }
            let pages = layout.size().next_multiple_of(64).div_ceil(page);
            // SAFETY: the pages were just added, so they are unused.
            match wasm32::memory_grow::<0>(pages) {
                usize::MAX => return core::ptr::null_mut(),
                end if heap.bottom().is_null() => unsafe { heap.init((end * page) as *mut u8, pages * page) },
                _ => unsafe { heap.extend(pages * page) },
            }
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the block was allocated from this heap.
        unsafe { self.0.borrow_mut().deallocate(NonNull::new_unchecked(block), layout) }
    }
}
