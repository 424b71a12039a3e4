//! Drains the node with the real `kubectl`, as in a cluster. The test is skipped without `kubectl`, so it does not
//! claim a conformance row (DISR-03).

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use crate::cli::agent::TestAgent;
use crate::cli::kubectl::Kubectl;

const MEMBERS: &str = r#"
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Pod, metadata: {name: zk-0, labels: {app: zk}}, spec: &spec {
    terminationGracePeriodSeconds: 1,
    containers: [{name: app, image: busybox, command: [sh, -c, "while true; do sleep 1; done"]}]}}
- {apiVersion: v1, kind: Pod, metadata: {name: zk-1, labels: {app: zk}}, spec: *spec}
- {apiVersion: v1, kind: Pod, metadata: {name: other}, spec: *spec}
"#;
const BUDGET: &str = r#"
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: zk}
spec: {minAvailable: 2, selector: {matchLabels: {app: zk}}}
"#;
const LATE: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: late}
spec: {terminationGracePeriodSeconds: 1, containers: [{name: app, image: busybox, command: [sleep, "1000"]}]}
"#;

#[test]
fn drain_waits_for_disruption_budget() {
    let agent = TestAgent::start();
    let Some(kubectl) = Kubectl::for_agent(&agent) else { return };
    agent.apply(MEMBERS);
    agent.apply(BUDGET);
    for pod in ["zk-0", "zk-1", "other"] {
        agent.wait_until_ready(pod);
    }
    let drain = ["drain", "device", "--force", "--timeout=180s"];
    let mut draining =
        kubectl.command(&drain).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("kubectl starts");
    let mut stderr = BufReader::new(draining.stderr.take().expect("piped")).lines().map_while(Result::ok);
    let refused = stderr.find(|line| line.contains("will retry after"));
    let refused = refused.expect("an eviction is refused");
    assert!(refused.contains("Cannot evict pod as it would violate the pod's disruption budget"), "{refused}");
    // Meanwhile no new pod is scheduled, and the protected pods keep running.
    let node = agent.json(&["get", "node", "device"]);
    assert_eq!(node["spec"]["unschedulable"], true);
    agent.apply(LATE);
    assert_eq!(agent.husk(&["get", "pods", "-l", "app=zk", "-o", "name"]).ok(), "pod/zk-0\npod/zk-1\n");
    agent.husk(&["wait", "--for=delete", "pod/other", "--timeout=180s"]).ok();
    agent.husk(&["delete", "pdb", "zk"]).ok();
    let rest: Vec<String> = stderr.collect();
    assert!(draining.wait().expect("it ends").success(), "{rest:#?}");
    assert_eq!(agent.husk(&["get", "pods", "-o", "name"]).ok(), "pod/late\n");
    let pending = agent.json(&["get", "pod", "late"]);
    assert_eq!(pending["status"]["phase"], "Pending");
    // Uncordoning schedules the pending pod.
    assert_eq!(kubectl.run(&["uncordon", "device"]).ok(), "node/device uncordoned\n");
    agent.wait_until_ready("late");
    assert_eq!(kubectl.run(&["cordon", "device"]).ok(), "node/device cordoned\n");
    assert!(agent.husk(&["get", "node", "device"]).ok().contains("SchedulingDisabled"));
}
