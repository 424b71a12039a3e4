//! Heaps: the agent's, the engine's, and one for each instance. What is allocated comes from that of whoever runs.

use core::alloc::{GlobalAlloc, Layout};
use core::cell::Cell;
use core::ops::Range;
use core::sync::atomic::{AtomicPtr, Ordering::Relaxed};

use embedded_alloc::LlffHeap;

/// A heap. It is at the beginning of its own memory.
pub(crate) struct Heap {
    blocks: LlffHeap,
    addresses: Range<usize>,
    /// Bytes from its beginning to the end of the last block that was ever in use.
    pub(crate) peak: Cell<usize>,
    /// It was asked for more than it had.
    pub(crate) ran_out: Cell<bool>,
}

impl Heap {
    /// An empty one.
    ///
    /// # Safety
    /// These addresses, some hundred at least, are nobody else's for as long as it or anything from it is used.
    pub(crate) unsafe fn at(addresses: Range<usize>) -> &'static Self {
        let place = addresses.start.next_multiple_of(align_of::<Self>());
        let (first, end) = (place + size_of::<Self>(), addresses.end);
        let place = place as *mut Self;
        // SAFETY: the caller's.
        unsafe {
            place.write(Self { blocks: LlffHeap::empty(), addresses, peak: Cell::new(0), ran_out: Cell::new(false) });
            (*place).blocks.init(first, end - first);
            &*place
        }
    }

    /// Does something whose allocations are here.
    pub(crate) fn within<T>(&'static self, work: impl FnOnce() -> T) -> T {
        let before = CURRENT.0.swap(core::ptr::from_ref(self).cast_mut(), Relaxed);
        let done = work();
        CURRENT.0.store(before, Relaxed);
        done
    }
}

struct Current(AtomicPtr<Heap>);

#[global_allocator]
static CURRENT: Current = Current(AtomicPtr::new(core::ptr::null_mut()));

impl Current {
    fn heap(&self) -> Option<&Heap> {
        // SAFETY: it is one that `within` was called on. There is one core, and interrupts don't allocate.
        unsafe { self.0.load(Relaxed).as_ref() }
    }
}

// SAFETY: a block goes back to the heap that it came from, or to none.
unsafe impl GlobalAlloc for Current {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some(heap) = self.heap() else { return core::ptr::null_mut() };
        // SAFETY: the caller's.
        let block = unsafe { heap.blocks.alloc(layout) };
        if block.is_null() {
            heap.ran_out.set(true);
        } else {
            heap.peak.update(|peak| peak.max(block as usize + layout.size() - heap.addresses.start));
        }
        block
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if let Some(heap) = self.heap().filter(|heap| heap.addresses.contains(&(block as usize))) {
            // SAFETY: it came from there.
            unsafe { heap.blocks.dealloc(block, layout) }
        }
    }
}
