//! Tests of the statuses and events that are sent to the cluster. They open no sockets.

use std::time::Duration;

use husk_api::trial::{VARIABLES_CONDITION, WAITING_CONDITION, WORKING_CONDITION};
use husk_api::view;
use husk_util::Allowance;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::duties::DutyChange;
use super::events::cluster_name;
use super::pacing::{Pace, Pacer};
use super::status::{for_cluster, lost, patch};
use crate::context::event_queue::{EventQueue, MAX_QUEUED};

fn local() -> Value {
    json!({
        "phase": "Running", "qosClass": "Burstable", "startTime": "2026-01-01T00:00:00Z",
        "podIP": "127.40.0.2", "podIPs": [{"ip": "127.40.0.2"}], "hostIP": "127.0.0.1", "hostIPs": [{"ip": "127.0.0.1"}],
        "conditions": [{"type": "Ready", "status": "True"}, {"type": "PodScheduled", "status": "False"}],
        "containerStatuses": [{"name": "c", "restartCount": 0, "state": {"running": {"startedAt": "2026-01-01T00:00:00Z"}}}],
    })
}

/// Returns the cluster's pod after it has received the local status.
fn reported() -> Value {
    let mut remote = json!({"spec": {"restartPolicy": "Always"}});
    remote["status"] = for_cluster(&local(), &remote, false);
    remote["status"]["containerStatuses"][0]["lastState"] = json!({});
    remote
}

fn changes(local: &Value, remote: &Value) -> Option<Value> {
    patch(&for_cluster(local, remote, false), &remote["status"])
}

#[test]
fn unroutable_addresses_are_never_reported() {
    let first = changes(&local(), &json!({"status": {"phase": "Pending"}})).expect("a patch");
    assert!(!first.to_string().contains("127.") && first.get("qosClass").is_none(), "{first}");
    let mut on_host = local();
    on_host["podIPs"] = json!([{"ip": "192.0.2.1"}, {"ip": "fe80::1"}]);
    assert_eq!(for_cluster(&on_host, &reported(), false)["podIPs"], json!([{"ip": "192.0.2.1"}]));
    assert!(for_cluster(&on_host, &reported(), true)["podIP"].is_null());
    let mut moved = reported();
    moved["status"]["podIPs"] = json!([{"ip": "192.0.2.9"}]);
    assert_eq!(changes(&on_host, &moved).expect("a patch")["podIPs"][1], json!({"$patch": "replace"}));
}

#[test]
fn readiness_is_restored_after_an_outage() {
    let mut remote = reported();
    assert_eq!(changes(&local(), &remote), None);
    remote["status"]["conditions"] = json!([
        {"type": "Ready", "status": "False", "reason": "NodeNotReady"}, {"type": "PodScheduled", "status": "True"},
        {"type": "DisruptionTarget", "status": "True"}, {"type": "example.com/gate", "status": "True"},
        {"type": "PodResizePending", "status": "True"},
    ]);
    let patch = changes(&local(), &remote).expect("a patch");
    let [ready, removed] = &patch["conditions"].as_array().expect("a list")[..] else { panic!("{patch}") };
    assert_eq!((&ready["status"], ready.get("reason")), (&json!("True"), Some(&Value::Null)));
    assert_eq!(*removed, json!({"type": "PodResizePending", "$patch": "delete"}));
}

#[test]
fn terminal_states_are_not_reverted() {
    let mut remote = reported();
    remote["spec"]["restartPolicy"] = "OnFailure".into();
    remote["status"] = lost(&remote["status"]);
    assert_eq!(remote["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"], 137);
    let desired = for_cluster(&local(), &remote, false);
    assert_eq!(desired["phase"], "Failed");
    assert_eq!(desired["containerStatuses"], remote["status"]["containerStatuses"]);
}

#[test]
fn contested_or_ignored_patch_causes_no_busy_loop() {
    let (start, mut pacer, mut sent) = (Instant::now(), Pacer::default(), 0);
    for now in (0..60_000).map(|step| start + Duration::from_millis(10 * step)) {
        if pacer.check(&json!(1), now) == Pace::Send {
            pacer.sent(&json!(1), None, now);
            sent += 1;
        }
    }
    assert!((30..70).contains(&sent), "{sent} patches in ten minutes");
    assert_eq!(pacer.check(&json!(2), start), Pace::Send);
    pacer.sent(&json!({"kept": 2, "ignored": 3}), Some(&json!({"ignored": 3})), start);
    assert_eq!(pacer.check(&json!({"ignored": 3}), start), Pace::Skip);
}

#[test]
fn full_event_queue_keeps_warnings() {
    let queue = EventQueue::default();
    let push = |name: usize, kind: &str, count: u32| {
        queue.push(json!({"metadata": {"name": name}, "type": kind, "count": count}).into());
    };
    push(0, "Warning", 1);
    (1..1000).for_each(|name| push(name, "Normal", 1));
    push(0, "Warning", 2);
    let queued = queue.0.borrow();
    assert_eq!(queued.len(), MAX_QUEUED);
    assert_eq!((&queued[0]["count"], &queued[MAX_QUEUED - 1]["metadata"]["name"]), (&json!(2), &json!(999)));
}

#[test]
fn event_names_sort_in_lifecycle_order() {
    let name = |reason, name| cluster_name(&json!({"metadata": {"name": name}, "reason": reason})).1;
    let names = [name("Pulled", "web.v1.ff"), name("Started", "web.v1.80"), name("Unhealthy", "web.v1.00")];
    assert_eq!(names, ["web.v1.3ff", "web.v1.580", "web.v1.600"]);
}

#[test]
fn concurrent_change_is_not_taken_for_an_ignored_one() {
    let mut pacer = Pacer::default();
    let readiness = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    pacer.sent(&json!({"hostIP": "192.0.2.1"}), Some(&readiness), Instant::now());
    assert_eq!(pacer.check(&readiness, Instant::now()), Pace::Send);
}

fn with_condition(kind: &str) -> Value {
    let mut status = local();
    let condition = json!({"type": kind, "status": "False", "message": "cause"});
    status["conditions"].as_array_mut().expect("a list").push(condition);
    status
}

#[test]
fn temporary_conditions_are_set_and_removed() {
    for kind in [WORKING_CONDITION, VARIABLES_CONDITION, WAITING_CONDITION] {
        let mut remote = reported();
        let added = changes(&with_condition(kind), &remote).expect("a patch");
        assert_eq!([&added["conditions"][0]["type"], &added["conditions"][0]["message"]], [kind, "cause"]);

        remote["status"] = for_cluster(&with_condition(kind), &remote, false);
        assert_eq!(changes(&local(), &remote), Some(json!({"conditions": [{"type": kind, "$patch": "delete"}]})));
    }
    assert!(!lost(&with_condition(WORKING_CONDITION)).to_string().contains(WORKING_CONDITION));
}

#[test]
fn flapping_guest_is_limited_and_never_shown_as_working_while_it_fails() {
    let start = Instant::now();
    let mut allowance = Allowance::new(8, Duration::from_mins(10));
    let mut remote = reported();
    let mut sent = 0;

    for second in 0..7200 {
        let now = start + Duration::from_secs(second);
        let is_failing = second < 3600 && second % 2 == 0;
        let status = if is_failing { with_condition(WORKING_CONDITION) } else { local() };
        let Some(patch) = changes(&status, &remote) else { continue };

        let change = DutyChange::from_patch(&patch, view::Pod::new(&remote).status());
        if change.wait_until(&allowance, now).is_some() {
            assert!(!is_failing, "{second}");
        } else {
            allowance.spend(now);
            remote["status"] = for_cluster(&status, &remote, false);
            sent += 1;
        }
    }
    assert!((8..=16).contains(&sent), "{sent}");
    assert_eq!(changes(&local(), &remote), None);
}
