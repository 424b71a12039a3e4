//! The epoch timer for epoch-based preemption. It ticks only while a guest is running, and is otherwise parked.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, Builder, Thread};

use husk_core::cpu::QUANTUM;

/// Handle to the timer thread, which stops on drop.
#[derive(Debug)]
pub(crate) struct Ticker {
    state: Arc<State>,
    thread: Thread,
}

#[derive(Debug, Default)]
struct State {
    running: AtomicUsize,
    is_stopped: AtomicBool,
}

impl Ticker {
    /// Starts the timer on a dedicated thread, because guest threads may all be busy. It calls `tick` once per quantum.
    pub(crate) fn start(tick: impl Fn() + Send + 'static) -> io::Result<Self> {
        let state = Arc::<State>::default();
        let shared = state.clone();
        let ticking = Builder::new().name("ticker".into()).spawn(move || {
            while !shared.is_stopped.load(Ordering::Acquire) {
                if shared.running.load(Ordering::Acquire) == 0 {
                    // An earlier `unpark` makes this return immediately, so no wake-up is lost.
                    thread::park();
                } else {
                    thread::sleep(QUANTUM);
                    tick();
                }
            }
        })?;
        Ok(Self { state, thread: ticking.thread().clone() })
    }

    /// Records that a guest has started running.
    pub(crate) fn enter(&self) {
        if self.state.running.fetch_add(1, Ordering::AcqRel) == 0 {
            self.thread.unpark();
        }
    }

    /// Records that a guest has stopped running.
    pub(crate) fn leave(&self) {
        self.state.running.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        self.state.is_stopped.store(true, Ordering::Release);
        self.thread.unpark();
    }
}
