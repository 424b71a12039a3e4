//! The Tokio runtime of the agent.

use std::io;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

use crate::block_cache::CachingAllocator;
use crate::stack::trim_stack_if_due;
use crate::ticks::align_ticks;

/// Time after which an idle blocking thread exits on a board. With Tokio's 10 s, the periodic jobs keep up to four alive,
/// because they all run at the same tick.
const BOARD_KEEP_ALIVE: Duration = Duration::from_millis(200);

/// Builds a runtime whose periodic timers fire together, and whose workers release memory before they sleep.
pub fn agent_runtime() -> io::Result<Runtime> {
    let mut builder = Builder::new_multi_thread();
    builder.enable_all().on_thread_unpark(CachingAllocator::open_cache).on_thread_stop(CachingAllocator::close_cache);
    builder.on_thread_park(|| {
        CachingAllocator::close_cache();
        trim_stack_if_due();
    });
    if cfg!(target_env = "musl") {
        builder.thread_keep_alive(BOARD_KEEP_ALIVE);
    }

    align_ticks();
    builder.build()
}
