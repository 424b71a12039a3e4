//! Returns unused stack memory to the operating system. A thread otherwise keeps the pages of its deepest call ever.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// Minimum time between two trims of a busy thread. Each costs a page fault for every page that is used again.
const INTERVAL: Duration = Duration::from_secs(2);

/// Calls [`trim_stack`], unless this thread has done so recently or is new.
pub fn trim_stack_if_due() {
    thread_local! {
        static TRIMMED_AT: Cell<Instant> = Cell::new(Instant::now());
    }

    if TRIMMED_AT.get().elapsed() >= INTERVAL {
        TRIMMED_AT.set(Instant::now());
        trim_stack();
    }
}

/// Frees the pages of this thread's stack below the caller's frame.
#[cfg(target_os = "linux")]
#[inline(never)]
pub fn trim_stack() {
    /// Room for the rest of this frame and for that of `madvise`, with their red zones.
    const MARGIN: usize = 2048;
    /// Less than the gap that Linux keeps free below the main thread's stack, whose reported bounds include room to grow.
    const MAX_LENGTH: usize = 512 << 10;

    let marker = 0_u8;
    let frame = std::ptr::from_ref(std::hint::black_box(&marker)).addr();

    // A guest's fiber has a stack of its own, with unknown bounds.
    let Some(stack) = bounds().filter(|stack| stack.contains(&frame)) else { return };
    let Some(page) = page_size() else { return };
    let end = (frame - MARGIN) / page * page;
    let start = stack.start.max(end.saturating_sub(MAX_LENGTH)).next_multiple_of(page);

    if start < end {
        // SAFETY: the range is in this thread's stack, which grows downwards, and is below every live frame.
        unsafe { libc::madvise(std::ptr::without_provenance_mut(start), end - start, libc::MADV_DONTNEED) };
    }
}

/// Other systems run no agent.
#[cfg(not(target_os = "linux"))]
pub fn trim_stack() {}

#[cfg(target_os = "linux")]
fn page_size() -> Option<usize> {
    // SAFETY: the function takes no pointers.
    usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).ok()
}

/// Returns the addresses of this thread's stack.
#[cfg(target_os = "linux")]
#[inline(never)]
fn bounds() -> Option<std::ops::Range<usize>> {
    let mut attributes = std::mem::MaybeUninit::zeroed();
    let mut start = std::ptr::null_mut();
    let mut size = 0;

    // SAFETY: all pointers are writable, and the attributes are read and destroyed only once they are initialised.
    let result = unsafe {
        if libc::pthread_getattr_np(libc::pthread_self(), attributes.as_mut_ptr()) != 0 {
            return None;
        }

        let result = libc::pthread_attr_getstack(attributes.as_ptr(), &mut start, &mut size);
        libc::pthread_attr_destroy(attributes.as_mut_ptr());
        result
    };
    (result == 0).then(|| start.addr()..start.addr() + size)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::hint::black_box;

    use super::*;

    /// Returns the deepest address that it has written.
    #[inline(never)]
    fn deep_call() -> usize {
        let mut bytes = [1_u8; 256 << 10];
        black_box(&mut bytes).as_ptr().addr()
    }

    fn is_resident(address: usize) -> bool {
        let page = page_size().expect("a page size");
        let mut state = 0;

        // SAFETY: one page needs one byte for its state.
        assert_eq!(unsafe { libc::mincore(std::ptr::without_provenance_mut(address / page * page), 1, &mut state) }, 0);
        state & 1 == 1
    }

    #[test]
    fn only_dead_frames_are_freed() {
        let mut live = [7_u8; 20_000];
        black_box(&mut live);
        let deepest = deep_call();
        assert!(is_resident(deepest));

        trim_stack();

        assert!(!is_resident(deepest));
        assert!(black_box(&live).iter().all(|byte| *byte == 7));
    }
}
