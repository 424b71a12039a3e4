//! Lets a guest wait for memory on a full node, while the kubelet ends the pod that has filled it.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;

use super::{Account, Level, OutOfMemory};

/// Interval at which a waiting guest repeats its charge.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum number of repetitions, in case no memory is released.
const MAX_RETRIES: u32 = 2000;

/// Bytes that a guest waits for. They are withdrawn on drop, because the guest may be killed meanwhile.
struct Demand<'a> {
    pod: &'a Account,
    node: &'a Account,
    growth: u64,
    /// The part that the node does not already count as reserved.
    unreserved: u64,
}

impl<'a> Demand<'a> {
    fn new(pod: &'a Account, node: &'a Account, bytes: u64, growth: u64) -> Self {
        let reserved = pod.state().unused_reservation();
        let unreserved = bytes.saturating_sub(reserved.hard + reserved.soft).max(1);

        pod.state().awaited += growth;
        node.state().awaited += unreserved;
        Self { pod, node, growth, unreserved }
    }
}

impl Drop for Demand<'_> {
    fn drop(&mut self) {
        self.pod.state().awaited -= self.growth;
        self.node.state().awaited -= self.unreserved;
    }
}

impl Account {
    /// Makes guests wait when this node is full. The result is notified when one begins to.
    pub(crate) fn arbitrate(&self) -> Arc<Notify> {
        self.arbiter.get_or_init(Arc::default).clone()
    }

    /// Returns the bytes that the guests of this pod wait for.
    pub(crate) fn awaited(&self) -> u64 {
        self.state().awaited
    }

    /// Returns whether guests wait for more memory than this node has left.
    pub(crate) fn is_exhausted(&self) -> bool {
        let state = self.state();
        state.awaited > 0 && state.used + state.awaited + state.reserved.hard + state.reserved.soft > state.limit
    }

    /// Fails the charges that the guests of this pod wait for.
    pub(crate) fn deny_awaited(&self) {
        self.state().denials += 1;
    }

    /// Calls `charge` for this container, and repeats it while only the node's limit rejects it. Only `growth`
    /// of the `bytes` stays with the pod.
    pub(crate) async fn wait_for(
        &self,
        bytes: u64,
        growth: u64,
        charge: fn(&Self, u64) -> Result<(), OutOfMemory>,
    ) -> Result<(), OutOfMemory> {
        let Err(error) = charge(self, bytes) else { return Ok(()) };
        let pod = self.parent.as_deref().filter(|_| error.whose == Level::Node).ok_or(error)?;
        let node = pod.parent.as_deref().ok_or(error)?;
        let arbiter = node.arbiter.get().ok_or(error)?;

        // No neighbour may die for an unrequested charge that would fail without neighbours too.
        if pod.usage().used.saturating_add(bytes) > error.limit && !pod.is_within_request(growth) {
            return Err(error);
        }

        let denials = pod.state().denials;
        let _demand = Demand::new(pod, node, bytes, growth);
        arbiter.notify_one();

        for _ in 0..MAX_RETRIES {
            Box::pin(tokio::time::sleep(RETRY_INTERVAL)).await;
            match charge(self, bytes) {
                Err(error) if error.whose == Level::Node && pod.state().denials == denials => {}
                result => return result,
            }
        }
        Err(error)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Charge;
    use super::*;

    /// Returns a node of 100 bytes of which a neighbour uses 90, a pod on it, and the pod's container.
    fn nearly_full() -> [Arc<Account>; 3] {
        let node = Arc::new(Account::for_node(Some(100)));
        node.arbitrate();
        node.charge(90).expect("it fits");

        let pod = Arc::new(Account::for_pod(node.clone(), None));
        let container = Arc::new(Account::for_container(pod.clone(), None));
        [node, pod, container]
    }

    #[tokio::test(start_paused = true)]
    async fn growth_waits_for_a_neighbours_memory() {
        let [node, pod, container] = nearly_full();
        let end_neighbour = async {
            node.arbitrate().notified().await;
            assert!(node.is_exhausted() && pod.awaited() == 20);
            node.release(90);
            assert!(!node.is_exhausted(), "a second pod would be ended");
        };

        let (charged, ()) = tokio::join!(container.wait_for(20, 20, Account::charge), end_neighbour);
        assert!(charged.is_ok());
        assert_eq!((node.usage().used, pod.awaited()), (20, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn denied_impossible_and_unanswered_growth_fails() {
        let [node, pod, container] = nearly_full();
        assert!(container.wait_for(101, 101, Account::charge).await.is_err());
        assert_eq!(node.usage().refused, 1);

        let (charged, ()) = tokio::join!(container.wait_for(20, 20, Account::charge), async { pod.deny_awaited() });
        assert!(charged.is_err());
        assert_eq!(node.usage().refused, 3);

        assert!(container.wait_for(20, 20, Account::charge).await.is_err());
        assert!(!node.is_exhausted());
    }

    #[test]
    fn full_node_grants_buffers_within_the_request() {
        let [_, pod, container] = nearly_full();
        pod.set_request(30);
        assert!(container.has_room(30) && !container.has_room(31));

        let mut buffers = Charge::new(container);
        assert!(buffers.set(30).is_ok());
        assert!(buffers.set(31).is_err());
    }
}
