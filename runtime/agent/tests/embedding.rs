//! The agent inside another program.

use std::fs;
use std::path::Path;

use husk_agent::{Agent, AgentBuilder, AgentExit, Configuration, Daemon};
use husk_node::NodeUpdate;
use husk_test_support::async_wait::within;
use husk_test_support::installation::assert_embedded_pod_switches_lamp;
use serde_json::json;

const CONFINED: &str = "husk: {allowedHostPaths: []}";

fn builder(dir: &Path, text: &str) -> AgentBuilder {
    let dir = dir.to_owned();
    fs::write(dir.join("config.yaml"), text).expect("written");
    Agent::builder().config_file(dir.join("config.yaml")).configure(move |config| {
        config.husk.data_dir = Some(dir.join("data"));
        config.husk.socket = Some(dir.join("api.sock"));
    })
}

async fn assert_rejects_host_path(daemon: &Daemon, dir: &Path) {
    let container = json!({"name": "app", "image": "./app.wasm", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    let spec = json!({"containers": [container], "volumes": [{"name": "v", "hostPath": {"path": dir.join("host")}}]});
    let pod = json!({"metadata": {"namespace": "default", "name": "app", "uid": "1"}, "spec": spec});
    let mut pod = serde_json::from_value(pod).expect("a pod");
    husk_api::default_pod(&mut pod);

    let mut updates = daemon.node().watch();
    daemon.node().apply(pod, dir.to_owned());
    let rejection = async {
        loop {
            if let NodeUpdate::Event { event, .. } = updates.recv().await.expect("an update")
                && event.reason == "FailedMount"
            {
                return event;
            }
        }
    };
    let event = within("the volume is rejected", rejection).await;
    assert!(event.message.contains("is outside husk.allowedHostPaths"), "{event:?}");
}

#[test]
fn example_runs_a_pod_with_its_own_driver() {
    assert_embedded_pod_switches_lamp(&husk_prerequisites::built::example("embed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn builder_keeps_allowed_host_paths() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut agent = tokio::spawn(builder(dir.path(), CONFINED).start()).await.expect("no panic").expect("started");
    agent.reload().expect("valid");

    assert_rejects_host_path(agent.daemon(), dir.path()).await;
    agent.shut_down().await.expect("a clean shutdown");

    let again = builder(dir.path(), "").start().await.expect("the store and the socket are free");
    again.shut_down().await.expect("a clean shutdown");
}

#[tokio::test]
async fn invalid_change_is_an_error() {
    let dir = tempfile::tempdir().expect("a directory");
    let builder = builder(dir.path(), "").configure(|config| config.husk.network.allowed_cidrs.push("plant".into()));

    let error = builder.start().await.err().expect("rejected");
    assert!(matches!(error, AgentExit::Invalid(_)) && error.to_string().contains("allowedCIDRs"), "{error}");
    assert!(!dir.path().join("data").exists());
}

#[test]
fn removed_setting_is_a_difference() {
    let differences = Configuration::from_yaml(CONFINED).expect("valid").differences(&Configuration::default());
    assert_eq!(differences, [("husk.allowedHostPaths".to_owned(), false)]);
}
