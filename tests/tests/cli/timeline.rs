//! `husk timeline`: the history of a pod, including after an agent crash and after the pod's removal.

use serde_json::Value;

use crate::cli::agent::TestAgent;

/// A pod that crashes twice, each time shortly after it has become ready.
const FLAKY: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: flaky}
spec:
  terminationGracePeriodSeconds: 1
  initContainers:
  - {name: prepare, image: busybox, command: [sh, -c, "true"]}
  containers:
  - name: app
    image: busybox
    command:
    - sh
    - -c
    - |
      # The second probe starts after the first has made the container ready.
      : > /data/probes; until [ $(wc -l < /data/probes) -ge 2 ]; do sleep 0.1; done
      echo x >> /data/count; test $(wc -l < /data/count) -gt 2 && sleep 1000; exit 3
    readinessProbe: {exec: {command: [sh, -c, "echo x >> /data/probes"]}, periodSeconds: 1, timeoutSeconds: 60}
    volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, emptyDir: {}}]
"#;

fn changes<'a>(timeline: &'a Value, kind: &str, container: Option<&str>) -> Vec<&'a str> {
    let changes = timeline["changes"].as_array().expect("changes").iter();
    let wanted = changes.filter(|change| change["kind"] == kind && change["container"].as_str() == container);
    wanted.filter_map(|change| change["what"].as_str()).collect()
}

/// Returns whether `wanted` is a subsequence of `all`.
fn has_in_order(all: &[&str], wanted: &[&str]) -> bool {
    let mut all = all.iter();
    wanted.iter().all(|word| all.any(|other| other == word))
}

#[test]
fn timeline_covers_crashes_agent_restart_and_deletion() {
    let mut agent = TestAgent::start();
    agent.apply(FLAKY);
    let restarted = ["wait", "pod/flaky", "--for=jsonpath={.status.containerStatuses[0].restartCount}=2"];
    agent.husk(&[&restarted[..], &["--timeout=180s"]].concat()).ok();
    agent.wait_until_ready("flaky");

    let timeline = agent.json(&["timeline", "flaky"]);
    let states = changes(&timeline, "state", Some("app"));
    assert!(has_in_order(&states, &["waiting", "ready", "back-off", "ready"]), "{states:?}");
    assert!(has_in_order(&changes(&timeline, "state", Some("prepare")), &["running", "exited"]), "{timeline}");
    assert!(has_in_order(&changes(&timeline, "phase", None), &["Pending", "Running"]), "{timeline}");
    let app = &timeline["containers"][1];
    assert_eq!((&app["role"], &app["restartCount"]), (&"app".into(), &2.into()));
    let codes: Vec<i64> =
        app["exits"].as_array().expect("exits").iter().filter_map(|e| e["exitCode"].as_i64()).collect();
    assert_eq!(codes, [3, 3]);
    assert!(app["probes"].as_array().is_some_and(|probes| probes.iter().any(|probe| probe["success"] == true)));
    assert!(timeline["start"].is_string() && timeline["completeSince"].is_null(), "{timeline}");

    let directory = tempfile::tempdir().expect("a directory");
    let picture = directory.path().join("flaky.svg");
    let table = agent.husk(&["timeline", "pod/flaky", "--svg", &picture.display().to_string()]).ok();
    assert!(table.starts_with("TIME ") && table.contains("default/flaky is Running after"), "{table}");
    assert!(table.contains("Restarts: app 2."), "{table}");
    let svg = std::fs::read_to_string(&picture).expect("a picture");
    for word in ["prepare", "readiness", "exit 3", "of real time", "back-off", "</svg>"] {
        assert!(svg.contains(word), "no {word}");
    }

    agent.kill_and_restart();
    agent.wait_until_ready("flaky");
    let after = agent.json(&["timeline", "flaky"]);
    assert_eq!(changes(&after, "node", None), ["AgentRestarted"]);
    assert_eq!((&after["uid"], &after["containers"][1]["restartCount"]), (&timeline["uid"], &3.into()));
    assert!(after["completeSince"].as_f64() > timeline["seconds"].as_f64(), "{after}");
    // The persisted record supplies the earlier history: that the container crashed, and how often.
    let before = after["changes"].as_array().expect("changes").iter().find(|change| change["what"] == "BackOff");
    assert!(before.is_some_and(|change| change["seconds"].as_f64() < after["completeSince"].as_f64()), "{after}");
    assert!(agent.husk(&["timeline", "flaky"]).ok().contains("The agent restarted at"));

    agent.husk(&["delete", "pod", "flaky"]).ok();
    let gone = agent.json(&["timeline", "flaky"]);
    assert_eq!((&gone["gone"], &gone["uid"]), (&true.into(), &after["uid"]));
    assert!(has_in_order(&changes(&gone, "pod", None), &["delete", "gone"]), "{gone}");
    assert!(agent.husk(&["timeline", "flaky", "--previous"]).failed().contains("no previous pod named"));
    agent.apply(FLAKY);
    agent.wait_until_ready("flaky");
    assert_eq!(agent.json(&["timeline", "flaky"])["gone"], false);
    assert_eq!(agent.json(&["timeline", "flaky", "--previous"])["uid"], gone["uid"]);
}

#[test]
fn unknown_pod_is_not_found() {
    let agent = TestAgent::start();
    assert!(agent.husk(&["timeline", "nobody"]).failed().contains("pods \"nobody\" not found"));
}
