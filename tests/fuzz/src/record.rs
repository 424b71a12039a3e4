//! Fuzzes persisted records. Any bytes must either be rejected or decode to a pod record that a node can restore.

use std::sync::OnceLock;
use std::time::Duration;

use arbitrary::{Arbitrary, Unstructured};
use husk_core::io::{Action, Input, PodUid};
use husk_core::node::Node;
use husk_core::record::{Interruption, PodRecord};
use husk_core::time::Instant;

use crate::answer::respond;
use crate::life::Life;

/// Marker for an input whose remaining bytes are a raw record.
const RAW: u8 = 0xff;
/// Number of operation sequences that supply the base records.
const SEQUENCES: u32 = 24;
/// Number of actions at one instant above which the node is assumed to loop forever.
const MAX_ACTIONS: usize = 10_000;

/// Decodes and restores a record. The first three bytes select the interruption, the driver's responses and a base
/// record; the rest are mutations of that record. If the third byte is [`RAW`], the rest is the record itself.
pub fn record(bytes: &[u8]) {
    let [choice, responses, base, rest @ ..] = bytes else { return };
    let encoded = match *base {
        RAW => rest.to_vec(),
        base => {
            let bases = bases();
            rest.as_chunks().0.iter().fold(bases[usize::from(base) % bases.len()].clone(), mutate)
        }
    };
    let record = match PodRecord::from_bytes(&encoded) {
        Ok(record) => record,
        Err(error) => {
            assert!(error.to_string().len() < 1000);
            return;
        }
    };
    let written = record.to_bytes();
    let again = PodRecord::from_bytes(&written).unwrap_or_else(|error| panic!("round trip failed: {error}"));
    assert_eq!(again.to_bytes(), written, "encoding is not stable across a round trip");
    let interruption =
        [Interruption::Handover, Interruption::AgentRestart, Interruption::Reboot][usize::from(choice % 3)];
    let now = if choice & 0x80 == 0 { record.saved_at() } else { Instant::from_secs(1_000) };
    restore_and_run(record, now, interruption, *responses);
}

/// Returns records from fixed operation sequences. They are generated instead of stored, so that they always have the
/// current format version.
fn bases() -> &'static [Vec<u8>] {
    static BASES: OnceLock<Vec<Vec<u8>>> = OnceLock::new();
    BASES.get_or_init(|| {
        let random_bytes = |seed: u32| -> Vec<u8> {
            let next = |state: &u32| Some(state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223));
            std::iter::successors(Some(seed), next).skip(1).map(|state| (state >> 24) as u8).take(1500).collect()
        };
        let sequences =
            (0..SEQUENCES).filter_map(|seed| Life::arbitrary(&mut Unstructured::new(&random_bytes(seed))).ok());
        sequences.flat_map(crate::node::records).collect()
    })
}

/// Applies one four-byte mutation: a position, a kind and two parameter bytes.
fn mutate(mut bytes: Vec<u8>, &[at, kind, low, value]: &[u8; 4]) -> Vec<u8> {
    // Keep the version byte, or the rest would not be decoded.
    let at = 1 + (usize::from(at) << 3 | usize::from(low & 7)) % bytes.len().max(2);
    if at >= bytes.len() {
        return bytes;
    }
    match kind % 6 {
        0 => bytes[at] = value,
        1 => bytes[at] ^= 1 << (value % 8),
        2 => drop(bytes.remove(at)),
        3 => bytes.insert(at, value),
        4 => bytes.truncate(at),
        _ => bytes[at] = bytes[at].wrapping_add(value),
    }
    bytes
}

/// Restores the record, completes the node's actions and advances time for a while, then deletes the pod.
fn restore_and_run(record: PodRecord, mut now: Instant, interruption: Interruption, responses: u8) {
    let uid = record.uid().clone();
    let mut node = Node::default();
    node.handle(now, Input::Restored { record: Box::new(record), after: interruption });
    for step in 0..40_u32 {
        for action in drain_actions(&mut node) {
            // An unexpected response changes nothing and must be harmless.
            let succeeds = responses.rotate_left(step) & 1 == 0;
            if let Some(input) = respond(action, succeeds) {
                node.handle(now, input);
            }
        }
        if step % 10 == 0 {
            check_record_and_status(&node, &uid);
        }
        match step {
            10 => node.handle(now, Input::NodeChanged { state: Box::default() }),
            30 => node.handle(now, Input::DeleteRequested { pod: uid.clone(), grace_seconds: Some(5) }),
            _ => {}
        }
        drain_actions(&mut node);
        if let Some(wake) = node.next_wake() {
            assert!(wake > now, "a due timer was not processed");
            now = wake.min(now + Duration::from_secs(1_000));
            node.advance(now);
        }
    }
}

fn drain_actions(node: &mut Node) -> Vec<Action> {
    let actions: Vec<_> = std::iter::from_fn(|| node.poll_action()).take(MAX_ACTIONS).collect();
    assert!(actions.len() < MAX_ACTIONS, "endless stream of actions");
    actions
}

fn check_record_and_status(node: &Node, uid: &PodUid) {
    if let Some(record) = node.record(uid) {
        let bytes = record.to_bytes();
        let read = PodRecord::from_bytes(&bytes).unwrap_or_else(|error| panic!("invalid record: {error}"));
        assert_eq!(read.to_bytes(), bytes);
    }
    if let Some(status) = node.status(uid) {
        let _ = husk_api::status_object(status, &husk_api::WallClockEpoch(jiff::Timestamp::UNIX_EPOCH));
    }
}
