//! `husk simulate`: the same pod lifecycle logic, run in virtual time.

use husk_test_support::husk::{BAD_INPUT, example, output};
use serde_json::Value;

fn simulate(manifest: &str, more: &[&str]) -> Value {
    let manifest = example(manifest).display().to_string();
    let simulation = output(&[&["simulate", &manifest, "-o", "json"], more].concat());
    assert!(simulation.status.success(), "{}", String::from_utf8_lossy(&simulation.stderr));
    serde_json::from_slice(&simulation.stdout).expect("JSON")
}

#[test]
fn crash_loop_backs_off_as_documented() {
    let scenario = example("crash-loop.scenario.yaml").display().to_string();
    let simulation = simulate("crash-loop.yaml", &["--scenario", &scenario]);
    let changes = simulation["changes"].as_array().expect("changes");
    let times_of = |what: &'static str| {
        let matching = changes.iter().filter(move |c| c["kind"] == "state" && c["what"] == what);
        matching.filter_map(|c| c["seconds"].as_f64()).collect::<Vec<_>>()
    };
    // Each attempt runs for 4 s, so the starts are 4 s plus the back-off of 0, 10, 20, 40, 80 and 160 s apart.
    let starts = times_of("ready");
    let intervals: Vec<i64> = starts.windows(2).map(|pair| (pair[1] - pair[0]).round() as i64).collect();
    assert_eq!(intervals, [4, 14, 24, 44, 84, 164]);
    assert_eq!(simulation["phase"], "Succeeded");
    assert_eq!(simulation["containers"][0]["restartCount"], 6);
}

#[test]
fn svg_has_a_lane_per_container() {
    let directory = tempfile::tempdir().expect("a directory");
    let picture = directory.path().join("day.svg").display().to_string();
    let scenario = example("day-in-the-life.scenario.yaml").display().to_string();
    simulate("day-in-the-life.yaml", &["--scenario", &scenario, "--svg", &picture]);
    let svg = std::fs::read_to_string(&picture).expect("a picture");
    for word in ["migrate", "log-shipper", "shop", "liveness", "OOMKilled", "Succeeded", "back-off", "delete", "</svg>"]
    {
        assert!(svg.contains(word), "no {word}");
    }
}

#[test]
fn equal_scenarios_give_equal_timelines() {
    let scenario = example("day-in-the-life.scenario.yaml").display().to_string();
    let play = || {
        let mut simulation = simulate("day-in-the-life.yaml", &["--scenario", &scenario]);
        // `BackOff` messages contain the UID, which differs between runs.
        for change in simulation["changes"].as_array_mut().expect("changes") {
            change["detail"] = Value::Null;
        }
        simulation
    };
    assert_eq!(play(), play());
}

#[test]
fn invalid_scenario_is_rejected() {
    let directory = tempfile::tempdir().expect("a directory");
    let scenario = directory.path().join("bad.yaml");
    std::fs::write(&scenario, "containers: {nobody: {}}").expect("written");
    let manifest = example("hello.yaml").display().to_string();
    let simulation = output(&["simulate", &manifest, "--scenario", &scenario.display().to_string()]);
    assert_eq!(simulation.status.code(), Some(BAD_INPUT));
    let stderr = String::from_utf8_lossy(&simulation.stderr);
    assert!(stderr.contains("bad.yaml") && stderr.contains("containers.nobody"), "{stderr}");
}

#[test]
fn times_after_reboots_are_those_of_the_scenario() {
    let directory = tempfile::tempdir().expect("a directory");
    let [manifest, scenario] =
        ["pod.yaml", "scenario.yaml"].map(|name| directory.path().join(name).display().to_string());
    let pod = "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: app, image: pause}]}}";
    let facts = "facts:
- {at: 100s, what: {restart: {after: Reboot, takes: 30s}}}
- {at: 200s, what: {restart: {after: Reboot, takes: 10s}}}
- {at: 300s, what: {exit: {pod: p, container: app, exit: 1}}}
- {at: 400s, what: {restart: {after: AgentRestart, takes: 5s}}}
- {at: 500s, what: {delete: {pod: p}}}";
    std::fs::write(&manifest, pod).and_then(|()| std::fs::write(&scenario, facts)).expect("written");

    let seconds = |entries: &Value, what: Option<&str>| -> Vec<u64> {
        let matching = entries.as_array().expect("a list").iter().filter(|entry| entry["what"].as_str() == what);
        matching.map(|entry| entry["seconds"].as_f64().expect("a time") as u64).collect()
    };
    let whole = simulate(&manifest, &["--scenario", &scenario]);
    assert_eq!(seconds(&whole["changes"], Some("NodeRebooted")), [100, 200]);
    assert_eq!(seconds(&whole["changes"], Some("Started"))[..2], [0, 130]);
    assert_eq!(seconds(&whole["changes"], Some("delete")), [500]);
    assert_eq!(seconds(&whole["containers"][0]["exits"], None), [100, 200, 300, 400, 500]);

    let cut = simulate(&manifest, &["--scenario", &scenario, "--until", "250s"]);
    assert_eq!(seconds(&cut["containers"][0]["exits"], None), [100, 200]);
}
