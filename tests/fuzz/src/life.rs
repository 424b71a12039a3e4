//! Fuzzer-generated sequences of operations on a node.

use arbitrary::{Arbitrary, Unstructured};

use crate::shape::{Change, PodShape};

/// Maximum length of a sequence. Longer sequences reveal nothing that shorter ones do not.
const MAX_OPERATIONS: usize = 500;

/// A sequence of operations on one node.
#[derive(Clone, Debug)]
pub struct Life {
    /// Whether updates may be arbitrary specs, including ones that validation would reject. The node is then only
    /// expected to survive them.
    pub(crate) unvalidated: bool,
    /// Whether `terminated-pod-gc-threshold` is small.
    pub(crate) low_gc_threshold: bool,
    pub(crate) operations: Vec<Operation>,
}

impl<'a> Arbitrary<'a> for Life {
    /// Generates operations until the input is exhausted. A derived implementation would end each list after one or two
    /// elements.
    fn arbitrary(input: &mut Unstructured<'a>) -> arbitrary::Result<Self> {
        let (unvalidated, low_gc_threshold) = (input.ratio(1, 8)?, input.ratio(1, 4)?);
        let mut operations = Vec::new();
        while !input.is_empty() && operations.len() < MAX_OPERATIONS {
            operations.push(Operation::arbitrary(input)?);
        }
        Ok(Self { unvalidated, low_gc_threshold, operations })
    }
}

/// One operation on the node. Numeric fields index into the pods, actions or instances that exist at that moment.
#[derive(Clone, Debug, Arbitrary)]
pub(crate) enum Operation {
    /// Creates a pod. With `recreate`, an existing pod is replaced by a new pod of the same name. Otherwise it gets the
    /// new spec, but only if unvalidated updates are allowed.
    Apply {
        pod: u8,
        recreate: bool,
        shape: PodShape,
    },
    /// Updates a pod.
    Update {
        pod: u8,
        change: Change,
    },
    /// Completes a pending action with success or failure.
    Answer {
        action: u8,
        succeeds: bool,
    },
    /// Completes all pending actions and all actions that result from them.
    AnswerAll,
    /// Responds to an action with a stale attempt number.
    Stale {
        action: u8,
        attempt: u8,
    },
    /// An instance exits on its own.
    Exit {
        instance: u8,
        code: u8,
    },
    /// An instance traps because it is out of memory.
    OutOfMemory {
        instance: u8,
    },
    /// Advances time, but not past the next wake-up.
    Wait {
        millis: u16,
    },
    /// Advances time to the next wake-up.
    Wake,
    /// Advances time regardless of pending wake-ups.
    Jump {
        seconds: u16,
    },
    Delete {
        pod: u8,
        grace: Option<u8>,
    },
    Evict {
        pod: u8,
        cause: u8,
        grace: Option<u8>,
    },
    LimitExceeded {
        pod: u8,
    },
    /// Sets a pod condition to `holds`. With `gate`, it is the condition of the pod's readiness gate.
    Condition {
        pod: u8,
        gate: bool,
        holds: bool,
    },
    NodeChanged(NodeShape),
    /// Reports a resource shortage, or its end if `persists` is false. `known` is a bit mask of the pods whose usage is
    /// reported.
    Pressure {
        resource: u8,
        persists: bool,
        grace: u8,
        known: u8,
    },
    /// Starts a graceful node shutdown. `grace` and `critical` select its two grace periods.
    Shutdown {
        grace: u8,
        critical: u8,
    },
    /// Applies a pod group or, with `composite`, a group of groups. `gang` selects the minimum number of members.
    Group {
        gang: Option<u8>,
        composite: bool,
        parent: bool,
    },
    GroupGone {
        composite: bool,
    },
    /// Restarts the agent or reboots the machine, then restores the persisted state.
    Interrupt {
        reboot: bool,
    },
    /// Hands the state over to a second node, which must then behave exactly like the first.
    HandOver,
}

/// Generated capacity, taint and labels of a node.
#[derive(Clone, Copy, Debug, Arbitrary)]
pub(crate) struct NodeShape {
    /// Whether the node has a limited capacity, which `cpu` and `pods` then select.
    pub(crate) limited: bool,
    pub(crate) cpu: u8,
    pub(crate) pods: u8,
    /// The node's taint, if any: `NoExecute` for true, `NoSchedule` for false.
    pub(crate) taint: Option<bool>,
    pub(crate) cordoned: bool,
    pub(crate) zone: bool,
}
