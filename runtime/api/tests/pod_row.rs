//! Pod table rows, built from a manifest and a runtime status.

use std::borrow::Cow;
use std::time::Duration;

use husk_api::{Object, PodRow, WallClockEpoch, core_meta, core_spec, decode, k8s, status_object};
use husk_core::Instant;
use husk_core::api_status::{StartFailure, StatusInput, generate};
use husk_core::runtime::{Instance, InstanceState, RuntimeStatus, Sandbox};
use husk_core::status::{ConditionStatus, ContainerState, Phase, PodStatus};
use husk_core::status_manager::merge;
use serde_json::json;

const MANIFEST: &str = "
apiVersion: v1
kind: Pod
metadata: {name: p}
spec:
  initContainers:
  - {name: first, image: busybox}
  - {name: second, image: busybox}
  containers:
  - {name: app, image: busybox}
";

/// A pod and its simulated runtime status.
struct PodFixture {
    pod: k8s::Pod,
    runtime: RuntimeStatus,
    start_failures: Vec<StartFailure>,
    status: PodStatus,
    now: Instant,
}

impl PodFixture {
    fn new() -> Self {
        let decoded = decode(MANIFEST, "pod.yaml");
        let object = decoded.documents.into_iter().next().expect("one document").object;
        let Object::Pod(pod) = object else { panic!("expected a pod") };
        let sandboxes = vec![Sandbox { ready: true, has_ip: true, ..Sandbox::default() }];
        Self {
            pod: *pod,
            runtime: RuntimeStatus { ips: vec!["127.0.1.1".into()], sandboxes, instances: Vec::new() },
            start_failures: Vec::new(),
            status: PodStatus::default(),
            now: Instant::ZERO,
        }
    }

    fn run(&mut self, name: &str) {
        let count = self.runtime.instances_of(name).count() as u32;
        let instance = Instance {
            name: name.into(),
            id: format!("{name}-{count}"),
            state: InstanceState::Running,
            restart_count: count,
            ..Instance::default()
        };
        self.runtime.instances.insert(0, instance);
    }

    fn exit(&mut self, name: &str, exit_code: i32) {
        let found = self.runtime.instances.iter_mut().find(|i| i.name == name);
        let instance = found.expect("it was started");
        instance.state = InstanceState::Exited;
        instance.exit_code = exit_code;
        instance.reason = Cow::Borrowed(if exit_code == 0 { "Completed" } else { "Error" });
        instance.finished_at = Some(self.now);
    }

    fn row(&mut self) -> PodRow {
        let new = generate(StatusInput {
            meta: &core_meta(&self.pod),
            spec: &core_spec(&self.pod),
            runtime: &self.runtime,
            old: &self.status,
            deleting: false,
            terminal: false,
            start_failures: &self.start_failures,
            failed_by_node: None,
            now: self.now,
        });
        self.status = merge(&self.status, new, true, self.now);
        let epoch = WallClockEpoch("2026-01-01T00:00:00Z".parse().expect("a time"));
        self.pod.status = Some(status_object(&self.status, &epoch));
        self.pod.metadata.creation_timestamp = Some(epoch.time(Instant::ZERO));
        PodRow::of(&self.pod, epoch.timestamp(self.now))
    }

    fn assert_uninitialized(&self, incomplete: &str) {
        assert_eq!(self.status.phase, Phase::Pending);
        let initialized = self.status.conditions.iter().find(|c| c.kind == "Initialized").expect("it is set");
        assert_eq!(initialized.status, ConditionStatus::False);
        assert_eq!(initialized.reason, "ContainersNotInitialized");
        assert_eq!(initialized.message, format!("containers with incomplete status: [{incomplete}]"));
        let app = &self.status.container_statuses[0];
        assert!(matches!(&app.state, ContainerState::Waiting { reason, .. } if reason == "PodInitializing"));
    }
}

// spec: INIT-04
#[test]
fn initializing_pod_is_pending_and_shows_progress() {
    let mut fixture = PodFixture::new();
    assert_eq!(fixture.row().status, "Init:0/2");
    fixture.assert_uninitialized("first second");
    fixture.run("first");
    assert_eq!(fixture.row().status, "Init:0/2");

    fixture.exit("first", 1);
    assert_eq!(fixture.row().status, "Init:Error");
    fixture.assert_uninitialized("first second");
    fixture.start_failures.push(StartFailure {
        container: "first".into(),
        reason: "CrashLoopBackOff".into(),
        message: "back-off 10s restarting failed container=first pod=p_default()".into(),
    });
    assert_eq!(fixture.row().status, "Init:CrashLoopBackOff");
    fixture.assert_uninitialized("first second");

    fixture.start_failures.clear();
    fixture.run("first");
    fixture.exit("first", 0);
    fixture.run("second");
    assert_eq!(fixture.row().status, "Init:1/2");
    fixture.assert_uninitialized("second");
    fixture.exit("second", 0);
    assert_eq!(fixture.row().status, "PodInitializing");
    fixture.run("app");
    assert_eq!(fixture.row().status, "Running");
    assert_eq!(fixture.status.phase, Phase::Running);
}

#[test]
fn row_shows_restart_count_and_age() {
    let mut fixture = PodFixture::new();
    for init in ["first", "second"] {
        fixture.run(init);
        fixture.exit(init, 0);
    }
    fixture.run("app");
    fixture.row();
    fixture.now = fixture.now + Duration::from_secs(100);
    fixture.exit("app", 1);
    fixture.row();
    fixture.run("app");
    fixture.now = fixture.now + Duration::from_secs(303);
    let row = fixture.row();
    let cells = ["p", "1/1", "Running", "1 (5m3s ago)", "6m43s", "127.0.1.1", "<none>", "<none>", "<none>"];
    assert_eq!(row.cells(), cells);
}

#[test]
fn restored_pod_that_serves_is_running_and_reverted() {
    for (state, expected) in [
        (json!({"running": {}}), "Running,Reverted"),
        (json!({"waiting": {"reason": "CrashLoopBackOff"}}), "CrashLoopBackOff"),
    ] {
        let container =
            json!({"name": "c", "image": "", "imageID": "", "ready": true, "restartCount": 0, "state": state});
        let reverted = json!({"type": "husk.dev/Committed", "status": "False", "reason": "Reverted"});
        let status = json!({"phase": "Running", "conditions": [reverted], "containerStatuses": [container]});

        let pod = k8s::Pod { status: Some(serde_json::from_value(status).expect("a status")), ..k8s::Pod::default() };
        assert_eq!(PodRow::of(&pod, Default::default()).status, expected);
    }
}
