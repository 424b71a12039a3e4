//! Fuzzes manifests. Any text must either decode or produce usable errors, and a valid pod must run.

use std::fmt::Debug;

use husk_api::{Decoded, Document, Gates, Object, PodRow, Subresource, WallClockEpoch, k8s};
use husk_core::io::{Action, Input};
use husk_core::node::Node;
use husk_core::time::Instant;
use jiff::Timestamp;

use crate::answer::respond;

const FILE: &str = "fuzz.yaml";
/// Limit on the length of a diagnostic, several times what any real one needs.
const MAX_MESSAGE_LEN: usize = 20_000;

/// Decodes, checks and runs arbitrary text as a manifest.
pub fn manifest(text: &str) {
    let decoded = husk_api::decode(text, FILE);
    check_diagnostics(&decoded, text);
    let checked = husk_api::check(text, FILE);
    check_diagnostics(&checked, text);
    assert_eq!(checked.documents.len(), decoded.documents.len());
    assert!(checked.errors.len() >= decoded.errors.len(), "`check` reports fewer errors than `decode`");
    for document in &decoded.documents {
        check_object(document, checked.errors.is_empty());
    }
    if let Ok(json) = serde_json::from_str(text) {
        let _ = husk_api::pod_from_json(&json);
        let _ = husk_api::default_json(&json);
    }
}

/// Checks that every diagnostic has a one-line message and, if it has a line number, one within the file.
fn check_diagnostics(decoded: &Decoded, text: &str) {
    // YAML treats both characters as line breaks.
    let lines = text.matches(['\n', '\r']).count() + 2;
    for problem in decoded.errors.iter().chain(&decoded.warnings) {
        assert!(!problem.message.is_empty() && !problem.message.contains('\n'), "{problem:?}");
        assert!(problem.message.len() < MAX_MESSAGE_LEN + text.len(), "{} bytes", problem.message.len());
        assert!(problem.line.is_none_or(|line| (1..=lines).contains(&line)), "{problem:?} of {lines} lines");
        let _ = problem.to_string();
    }
}

fn check_object(document: &Document, valid: bool) {
    let object = &document.object;
    check_round_trip(object);
    let Some(mut pod) = husk_api::pod_of(object) else { return };
    husk_api::default_pod(&mut pod);
    let once = pod.clone();
    husk_api::default_pod(&mut pod);
    assert_same(&once, &pod, "a pod defaulted twice");
    for gates in [Gates::default(), Gates::UPSTREAM] {
        let errors = husk_api::validate_pod_with(&pod, &gates);
        assert!(!valid || gates != Gates::default() || errors.is_empty(), "a checked pod has {errors:?}");
        for error in &errors {
            let _ = error.message();
        }
    }
    let mut stored_pod = pod.clone();
    stored_pod.metadata.resource_version = Some("1".into());
    let subresources = [Subresource::None, Subresource::EphemeralContainers, Subresource::Resize];
    for subresource in subresources {
        let errors = husk_api::validate_pod_update(&stored_pod, &stored_pod, subresource, &Gates::default());
        assert!(!valid || subresource != Subresource::None || errors.is_empty(), "no-op update rejected: {errors:?}");
    }
    compute_derived_values(&pod);
    if valid {
        run(&pod);
    } else {
        let _ = husk_api::core_spec(&pod);
    }
}

/// Checks that an object survives a JSON round trip.
fn check_round_trip(object: &Object) {
    let Object::Pod(pod) = object else { return };
    let json = serde_json::to_value(pod).unwrap_or_else(|error| panic!("cannot serialize: {error}"));
    match husk_api::pod_from_json(&json) {
        Ok(again) => assert_same(&**pod, &again, "a pod after a JSON round trip"),
        Err(problem) => panic!("cannot decode {json}: {problem}"),
    }
}

fn assert_same<T: PartialEq + Debug>(before: &T, after: &T, what: &str) {
    assert!(before == after, "{what} differs: {before:?} {after:?}");
}

/// Computes everything that is derived from a pod, whether or not the pod is valid.
fn compute_derived_values(pod: &k8s::Pod) {
    let _ = husk_api::pod_hostname(pod, "cluster.local");
    let _ = PodRow::of(pod, Timestamp::UNIX_EPOCH);
    let Some(spec) = &pod.spec else { return };
    let _ = husk_api::node_demand(spec);
    for container in spec.init_containers.iter().flatten().chain(&spec.containers) {
        let _ = husk_api::container_env(pod, container, &());
    }
}

/// Runs a valid pod on a node, deletes it and checks that it is removed.
fn run(pod: &k8s::Pod) {
    let mut meta = husk_api::core_meta(pod);
    meta.uid = "u".into();
    let uid = husk_core::io::PodUid::from("u");
    let spec = husk_api::core_spec(pod);
    assert_eq!(spec.containers.len(), pod.spec.as_ref().map_or(0, |spec| spec.containers.len()));
    let mut node = Node::default();
    let mut now = Instant::from_secs(1);
    node.handle(now, Input::Applied { meta, spec: Box::new(spec) });
    let mut gone = false;
    // Each step completes all pending actions. The pod is deleted at step 15, which leaves 24 steps for its removal.
    for step in 0..40 {
        let actions: Vec<_> = std::iter::from_fn(|| node.poll_action()).collect();
        gone |= actions.iter().any(|action| matches!(action, Action::Gone { .. }));
        if let Some(status) = node.status(&uid) {
            let _ = husk_api::status_object(status, &WallClockEpoch(Timestamp::UNIX_EPOCH));
        }
        let responses: Vec<_> = actions.into_iter().filter_map(|action| respond(action, true)).collect();
        let idle = responses.is_empty();
        for input in responses {
            node.handle(now, input);
        }
        if step == 15 {
            node.handle(now, Input::DeleteRequested { pod: uid.clone(), grace_seconds: None });
        } else if let Some(wake) = node.next_wake().filter(|_| idle) {
            now = wake;
            node.advance(now);
        }
    }
    assert!(gone, "deleted pod was not removed: {:?}", node.status(&uid));
}
