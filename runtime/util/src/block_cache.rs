//! A cache of small freed blocks in front of musl's allocator, which takes a global lock and checks its metadata in
//! every call.
//!
//! Each thread has its own cache, which exists only while the thread works. An idle process therefore holds no block.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::ptr;

/// Difference between the sizes of consecutive classes, in bytes.
const STEP: usize = 16;
/// Size of the smallest class. musl's blocks have a header of four bytes, so the padding to a class costs no memory.
const MIN_SIZE: usize = STEP - 4;
const CLASSES: usize = 48;
/// Alignment of all cached blocks, in bytes.
const ALIGN: usize = 8;
/// Maximum number of bytes in one thread's cache.
const CAPACITY: usize = 128 << 10;

struct Cache {
    /// The first free block of each class. A free block starts with a pointer to the next one.
    heads: [Cell<*mut u8>; CLASSES],
    /// Number of bytes that can be added, which is zero while the cache is closed.
    room: Cell<usize>,
}

thread_local! {
    // Without a destructor, the access neither allocates nor fails.
    static CACHE: Cache = const { Cache { heads: [const { Cell::new(ptr::null_mut()) }; CLASSES], room: Cell::new(0) } };
}

impl Cache {
    fn pop(&self, class: Class) -> Option<*mut u8> {
        let head = &self.heads[class.0];
        let block = ptr::NonNull::new(head.get())?.as_ptr();

        // SAFETY: the cache owns the block, and `push` has written the pointer.
        head.set(unsafe { block.cast::<*mut u8>().read() });
        self.room.set(self.room.get() + class.layout().size());
        Some(block)
    }

    /// Takes ownership of a block and returns `true`, if there is room.
    ///
    /// # Safety
    /// The block must be unused, and allocated from [`System`] with the layout of `class`.
    unsafe fn push(&self, class: Class, block: *mut u8) -> bool {
        let Some(room) = self.room.get().checked_sub(class.layout().size()) else { return false };
        self.room.set(room);

        // SAFETY: every class has the size and the alignment for a pointer.
        unsafe { block.cast::<*mut u8>().write(self.heads[class.0].replace(block)) };
        true
    }
}

/// A range of sizes whose blocks are interchangeable. Its index is below [`CLASSES`].
#[derive(Clone, Copy, PartialEq, Eq)]
struct Class(usize);

impl Class {
    fn from_layout(layout: Layout) -> Option<Self> {
        let index = layout.size().saturating_sub(MIN_SIZE).div_ceil(STEP);
        (index < CLASSES && layout.align() <= ALIGN).then_some(Self(index))
    }

    fn layout(self) -> Layout {
        // SAFETY: the alignment is a power of two, and the size is small.
        unsafe { Layout::from_size_align_unchecked(MIN_SIZE + self.0 * STEP, ALIGN) }
    }
}

/// Returns the layout with which a block is requested from the system.
fn padded(layout: Layout) -> Layout {
    Class::from_layout(layout).map_or(layout, Class::layout)
}

/// The system's allocator, with a cache for the threads that open one.
#[derive(Debug)]
pub struct CachingAllocator;

impl CachingAllocator {
    /// Lets the calling thread keep the blocks that it frees. It must call [`Self::close_cache`] before it sleeps or exits.
    pub fn open_cache() {
        CACHE.with(|cache| cache.room.set(CAPACITY));
    }

    /// Returns the calling thread's blocks to the system's allocator.
    pub fn close_cache() {
        CACHE.with(|cache| {
            for class in (0..CLASSES).map(Class) {
                while let Some(block) = cache.pop(class) {
                    // SAFETY: the block came from `System` with this layout, and has left the cache.
                    unsafe { System.dealloc(block, class.layout()) };
                }
            }
            cache.room.set(0);
        });
    }
}

// No method may be inlined: a guest's fiber can move between threads, and must not keep the address of a cache.
// SAFETY: each block comes from `System` with its padded layout, and is either in use or in exactly one cache.
unsafe impl GlobalAlloc for CachingAllocator {
    #[inline(never)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let cached = Class::from_layout(layout).and_then(|class| CACHE.with(|cache| cache.pop(class)));
        // SAFETY: padding does not make a layout empty.
        cached.unwrap_or_else(|| unsafe { System.alloc(padded(layout)) })
    }

    #[inline(never)]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as in `alloc`.
        unsafe { System.alloc_zeroed(padded(layout)) }
    }

    #[inline(never)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller gives up a block of this allocator.
        unsafe {
            if !Class::from_layout(layout).is_some_and(|class| CACHE.with(|cache| cache.push(class, block))) {
                System.dealloc(block, padded(layout));
            }
        }
    }

    #[inline(never)]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller passes a block of this allocator, and a size that is valid for its alignment.
        unsafe {
            let resized = Layout::from_size_align_unchecked(size, layout.align());
            match (Class::from_layout(layout), Class::from_layout(resized)) {
                (None, None) => System.realloc(block, layout, size),
                (old, new) if old == new => block,
                _ => {
                    let moved = self.alloc(resized);
                    if !moved.is_null() {
                        ptr::copy_nonoverlapping(block, moved, layout.size().min(size));
                        self.dealloc(block, layout);
                    }
                    moved
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(size: usize) -> Layout {
        Layout::array::<u8>(size).expect("a small size")
    }

    fn is_empty() -> bool {
        CACHE.with(|cache| cache.heads.iter().all(|head| head.get().is_null()))
    }

    #[test]
    fn cache_is_bounded_and_empty_once_closed() {
        let layout = Class(9).layout();
        // SAFETY: each block is freed once, with its layout.
        unsafe {
            CachingAllocator::open_cache();
            let blocks: Vec<_> = (0..2000).map(|_| CachingAllocator.alloc(layout)).collect();
            blocks.iter().for_each(|block| CachingAllocator.dealloc(*block, layout));

            let reused = CachingAllocator.alloc(layout);
            assert_eq!(reused, blocks[CAPACITY / layout.size() - 1]);

            CachingAllocator::close_cache();
            CachingAllocator.dealloc(reused, layout);
            assert!(is_empty());
        }
    }

    #[test]
    fn contents_survive_growing_and_shrinking() {
        let pattern: Vec<u8> = (0..=250).cycle().take(2 * CLASSES * STEP).collect();
        CachingAllocator::open_cache();
        // SAFETY: only the initialised part of the current block is read.
        unsafe {
            let mut size = 1;
            let mut block = CachingAllocator.alloc_zeroed(bytes(size));
            for next in (2..pattern.len()).chain((1..pattern.len()).rev()) {
                assert!(padded(bytes(next)).size() >= next);
                block = CachingAllocator.realloc(block, bytes(size), next);
                assert_eq!(std::slice::from_raw_parts(block, size.min(next)), &pattern[..size.min(next)]);

                ptr::copy_nonoverlapping(pattern.as_ptr(), block, next);
                size = next;
            }
            CachingAllocator.dealloc(block, bytes(size));
        }
        CachingAllocator::close_cache();
    }

    #[test]
    fn larger_alignments_bypass_the_cache() {
        let layout = Layout::from_size_align(32, 2 * ALIGN).expect("a layout");
        assert_eq!(padded(layout), layout);
    }
}
