//! A container as a client of the API. It pays for the memory of its connections and responses.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use husk_util::payer::Payer;
use tokio::sync::{Mutex, Notify, OwnedMutexGuard};
use tokio::time::{Instant, timeout_at};

use super::limits::too_many_requests;
use crate::status::ApiError;

/// Memory of a connection with its TLS state and its buffers, in bytes.
const CONNECTION_BYTES: u64 = 48 << 10;
/// Memory that is assumed for a response until its size is known, in bytes.
const ASSUMED_BYTES: u64 = 256 << 10;
/// Memory of responses beyond a container's limits, so that a container at its limit can still make a few requests at once.
const ALLOWANCE: u64 = 4 * ASSUMED_BYTES;
/// Memory that the machine must have left for more work. A response is charged only after it has been built, and the
/// kernel would kill the agent for one that does not fit.
const MACHINE_ROOM: u64 = 2 << 20;
/// Maximum time for which a request, or a part of its response, waits for memory.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// Interval at which a waiting request looks for memory that others have freed.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The reason of the events about a container's limits.
pub(super) const OVERLOADED: &str = "NetworkOverloaded";

pub(super) struct Caller {
    pub(super) payer: Arc<dyn Payer>,
    /// Memory of the responses that have not been sent, in bytes.
    unsent: AtomicU64,
    /// Notified when that memory shrinks.
    released: Notify,
    /// Held by the [`Work::Read`] in progress.
    turn: Arc<Mutex<()>>,
}

/// The work for which a container is admitted.
#[derive(Clone, Copy)]
pub(super) enum Work {
    /// Copying stored objects. A copy can be many times as large as assumed, so a container makes one at a time.
    Read,
    /// Any other request, which may take long.
    Other,
}

/// The charge for a connection, which is released on drop.
pub(super) struct ConnectionCharge(Arc<dyn Payer>);

/// The charge for a response, which is released on drop.
pub(super) struct ResponseCharge {
    caller: Arc<Caller>,
    bytes: u64,
    /// The turn of a [`Work::Read`], until its size is known.
    turn: Option<OwnedMutexGuard<()>>,
}

impl Caller {
    pub(super) fn new(payer: Arc<dyn Payer>) -> Arc<Self> {
        Arc::new(Self { payer, unsent: AtomicU64::new(0), released: Notify::new(), turn: Arc::default() })
    }

    pub(super) fn charge_connection(&self) -> ConnectionCharge {
        self.payer.hold_memory(0, CONNECTION_BYTES);
        ConnectionCharge(self.payer.clone())
    }

    pub(super) fn charge(self: &Arc<Self>, bytes: u64) -> ResponseCharge {
        let mut charge = ResponseCharge { caller: self.clone(), bytes: 0, turn: None };
        charge.set(bytes);
        charge
    }

    /// Waits until the container and the machine have memory for another response, or for another part of one.
    pub(super) async fn admit(self: &Arc<Self>, work: Work) -> Result<ResponseCharge, ApiError> {
        let deadline = Instant::now() + MAX_WAIT;
        loop {
            let turn = match work {
                Work::Read => Some(self.turn.clone().lock_owned().await),
                Work::Other => None,
            };

            let released = pin!(self.released.notified());
            let Some(cause) = self.shortage() else {
                let mut charge = self.charge(ASSUMED_BYTES);
                charge.turn = turn;
                return Ok(charge);
            };
            drop(turn);

            let now = Instant::now();
            if now >= deadline {
                self.payer.warn(OVERLOADED, format_args!("rejecting API requests: {cause}"));
                return Err(too_many_requests(cause.into()));
            }
            let _ = timeout_at(deadline.min(now + RETRY_INTERVAL), released).await;
        }
    }

    /// Returns the reason why another response must wait, if there is one.
    fn shortage(&self) -> Option<&'static str> {
        if self.unsent.load(Ordering::Relaxed) >= ALLOWANCE && !self.payer.has_free_memory() {
            Some("unread responses have filled the container's memory; read or close them, or raise its limit")
        } else if self.payer.machine_room() < MACHINE_ROOM {
            Some("the node is out of memory; run fewer pods or set their limits")
        } else {
            None
        }
    }
}

impl ResponseCharge {
    pub(super) fn set(&mut self, bytes: u64) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if before != bytes {
            self.caller.payer.hold_memory(before, bytes);
            self.caller.unsent.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        }

        self.turn = None;
        if bytes < before {
            self.caller.released.notify_waiters();
        }
    }
}

impl Drop for ResponseCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl Drop for ConnectionCharge {
    fn drop(&mut self) {
        self.0.hold_memory(CONNECTION_BYTES, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u64 = 8 << 20;

    #[derive(Debug, Default)]
    struct Memory {
        used: AtomicU64,
        /// Bytes that others have taken of the machine's memory, which is twice the container's limit.
        others: AtomicU64,
    }

    impl Payer for Memory {
        fn charge_cpu(&self, _: Duration) {}

        fn hold_memory(&self, before: u64, after: u64) {
            self.used.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
        }

        fn has_free_memory(&self) -> bool {
            self.used.load(Ordering::Relaxed) < LIMIT
        }

        fn machine_room(&self) -> u64 {
            (2 * LIMIT).saturating_sub(self.used.load(Ordering::Relaxed) + self.others.load(Ordering::Relaxed))
        }

        fn warn(&self, _: &'static str, _: std::fmt::Arguments<'_>) {}
    }

    #[tokio::test(start_paused = true)]
    async fn request_waits_for_earlier_responses_before_it_is_refused() {
        let memory = Arc::new(Memory::default());
        let caller = Caller::new(memory.clone());
        let mut unread = caller.admit(Work::Other).await.expect("there is room");
        unread.set(LIMIT);
        assert_eq!(caller.admit(Work::Other).await.err().map(|error| error.code), Some(429));

        let read = async {
            tokio::time::sleep(MAX_WAIT / 2).await;
            drop(unread);
        };
        let (admitted, ()) = tokio::join!(caller.admit(Work::Other), read);
        drop(admitted.expect("there is room again"));
        assert_eq!(memory.used.load(Ordering::Relaxed), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn first_request_waits_until_the_machine_has_room() {
        let memory = Arc::new(Memory { others: (2 * LIMIT - ALLOWANCE).into(), ..Memory::default() });
        let caller = Caller::new(memory.clone());
        assert_eq!(caller.admit(Work::Other).await.err().map(|error| error.code), Some(429));

        let evict = async {
            tokio::time::sleep(MAX_WAIT / 2).await;
            memory.others.store(LIMIT, Ordering::Relaxed);
        };
        let (admitted, ()) = tokio::join!(caller.admit(Work::Other), evict);
        assert!(admitted.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn read_waits_until_the_size_of_the_previous_one_is_known() {
        let caller = Caller::new(Arc::new(Memory::default()));
        let mut first = caller.admit(Work::Read).await.expect("there is room");
        assert!(caller.admit(Work::Other).await.is_ok());

        let build = async {
            tokio::time::sleep(MAX_WAIT / 2).await;
            first.set(LIMIT);
        };
        let (second, ()) = tokio::join!(caller.admit(Work::Read), build);
        assert_eq!(second.err().map(|error| error.code), Some(429));
    }

    #[tokio::test(start_paused = true)]
    async fn container_at_its_limit_can_make_a_few_requests() {
        let caller = Caller::new(Arc::new(Memory { used: LIMIT.into(), ..Memory::default() }));
        let mut admitted = Vec::new();
        for _ in 0..5 {
            admitted.extend(caller.admit(Work::Other).await.ok());
        }
        assert_eq!(admitted.len(), 4);
    }
}
