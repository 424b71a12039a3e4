//! Separate heaps for the agent, the engine and each instance. Allocations come from the heap of the code that is
//! running.

use core::alloc::{GlobalAlloc, Layout};
use core::cell::Cell;
use core::ops::Range;
use core::sync::atomic::{AtomicPtr, Ordering::Relaxed};

use embedded_alloc::LlffHeap;

/// A heap. This header is stored at the start of the memory that it manages.
pub(crate) struct Heap {
    blocks: LlffHeap,
    addresses: Range<usize>,
    /// High-water mark: bytes from the start of the heap to the end of the highest block ever allocated.
    pub(crate) peak: Cell<usize>,
    /// Whether an allocation has failed.
    pub(crate) ran_out: Cell<bool>,
}

impl Heap {
    /// Creates an empty heap.
    ///
    /// # Safety
    /// The range must span at least a few hundred bytes, and must be reserved for this heap while it or any of its
    /// allocations is in use.
    pub(crate) unsafe fn at(addresses: Range<usize>) -> &'static Self {
        let place = addresses.start.next_multiple_of(align_of::<Self>());
        let (first, end) = (place + size_of::<Self>(), addresses.end);
        let place = place as *mut Self;
        // SAFETY: guaranteed by the caller.
        unsafe {
            place.write(Self { blocks: LlffHeap::empty(), addresses, peak: Cell::new(0), ran_out: Cell::new(false) });
            (*place).blocks.init(first, end - first);
            &*place
        }
    }

    /// Returns the number of bytes that are not allocated.
    #[cfg(feature = "node")]
    pub(crate) fn free(&self) -> usize {
        self.blocks.free()
    }

    /// Runs `work` with this heap as the global allocator.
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
        // SAFETY: a non-null pointer was set by `within`. There is a single CPU core, and interrupt handlers do not
        // allocate.
        unsafe { self.0.load(Relaxed).as_ref() }
    }
}

// SAFETY: a block is either returned to the heap that allocated it or leaked.
unsafe impl GlobalAlloc for Current {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some(heap) = self.heap() else { return core::ptr::null_mut() };
        // SAFETY: guaranteed by the caller.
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
            // SAFETY: the block was allocated from this heap.
            unsafe { heap.blocks.dealloc(block, layout) }
        }
    }
}
