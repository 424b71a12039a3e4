//! Tests for the volumes and environments of running pods while their source objects are created, changed and deleted.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use husk_api::k8s::{ConfigMap, Pod, Secret};
use husk_core::status::{ContainerState, Phase, PodStatus};
use husk_engine::Log;
use husk_images::ImageTable;
use husk_node::{Kubelet, KubeletConfig, MemoryReferences, NodeUpdate, PodHandle};
use tempfile::TempDir;
use tokio::sync::broadcast::Receiver;

/// Timeout after which a test is considered stuck.
const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct Fixture {
    dir: TempDir,
    pub(crate) node: Kubelet,
    references: Arc<MemoryReferences>,
    updates: Receiver<NodeUpdate>,
    /// The most recent status.
    last_status: Option<Arc<PodStatus>>,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("temp dir");
        let references = Arc::new(MemoryReferences::default());
        let config = KubeletConfig {
            cache_dir: Some(Path::new(env!("CARGO_TARGET_TMPDIR")).join("modules")),
            images: ImageTable::new([("busybox".into(), husk_prerequisites::built::guest("toolbox.wasm"))]),
            references: references.clone(),
            ..KubeletConfig::new(dir.path().join("data"), "test")
        };
        let node = Kubelet::start(config, None).expect("an agent");
        let updates = node.watch();
        Self { dir, node, references, updates, last_status: None }
    }

    pub(crate) fn apply(&self, pod: Pod) -> PodHandle {
        self.node.apply(pod, self.dir.path().to_owned())
    }

    /// Waits for a matching status, unless the most recent one already matches.
    async fn wait_for_status(&mut self, wanted: impl Fn(&PodStatus) -> bool) -> Arc<PodStatus> {
        if let Some(status) = self.last_status.clone().filter(|status| wanted(status)) {
            return status;
        }
        self.wait_for_update(|notice| match notice {
            NodeUpdate::Status { status, .. } if wanted(&status) => Some(status),
            _ => None,
        })
        .await
    }

    async fn wait_for_event(&mut self, reason: &str) -> String {
        self.wait_for_update(|notice| match notice {
            NodeUpdate::Event { event, .. } if event.reason == reason => Some(event.message.clone()),
            _ => None,
        })
        .await
    }

    async fn wait_for_update<T>(&mut self, wanted: impl Fn(NodeUpdate) -> Option<T>) -> T {
        let wait = async {
            loop {
                let notice = self.updates.recv().await.expect("the agent is running");
                if let NodeUpdate::Status { status, .. } = &notice {
                    self.last_status = Some(status.clone());
                }
                if let Some(found) = wanted(notice) {
                    return found;
                }
            }
        };
        tokio::time::timeout(TIMEOUT, wait).await.expect("in time")
    }

    async fn end(self) {
        self.node.shutdown().await.expect("clean shutdown");
        assert!(!self.dir.path().join("data/pods/u-1").exists(), "nothing is left of the pod");
    }
}

/// Returns a pod with one container that runs a script.
fn pod(script: &str, container: &str, spec: &str) -> Pod {
    let script = serde_json::to_string(script).expect("text");
    let text = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: p, namespace: default, uid: u-1, annotations: {{note: first}}}}\nspec:\n  \
         restartPolicy: Never\n  terminationGracePeriodSeconds: 0\n{spec}  containers:\n  - name: app\n    image: busybox\n    command: [sh, -c, {script}]\n{container}"
    );
    let decoded = husk_api::check(&text, "pod.yaml");
    assert!(decoded.errors.is_empty(), "{:?}", decoded.errors);
    let mut pod = husk_api::pod_of(&decoded.documents[0].object).expect("a pod");
    husk_api::default_pod(&mut pod);
    pod
}

fn config_map(name: &str, data: &[(&str, &str)]) -> ConfigMap {
    let mut object = ConfigMap::default();
    object.metadata.name = Some(name.into());
    object.data = Some(data.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect());
    object
}

fn secret(name: &str, data: &[(&str, &str)]) -> Secret {
    let mut object = Secret::default();
    object.metadata.name = Some(name.into());
    let data = data.iter().map(|(key, value)| ((*key).into(), k8s_openapi::ByteString(value.as_bytes().to_vec())));
    object.data = Some(data.collect());
    object
}

/// Waits for a line to appear in a log.
async fn wait_for_line(log: &Log, wanted: &str) {
    let mut follower = log.follow();
    let wait = async { while &*follower.next().await.expect("a line").text != wanted {} };
    tokio::time::timeout(TIMEOUT, wait).await.unwrap_or_else(|_| panic!("no {wanted:?} in {:?}", log.lines()));
}

fn reason(status: &PodStatus) -> Option<&str> {
    match &status.container_statuses[0].state {
        ContainerState::Waiting { reason, .. } => Some(reason),
        _ => None,
    }
}

// spec: META-05
// spec: META-02
#[tokio::test(flavor = "multi_thread")]
async fn volume_files_follow_their_sources() {
    let fixture = Fixture::new();
    fixture.references.put_config_map(config_map("conf", &[("a", "1"), ("gone", "x")]));
    fixture.references.put_secret(secret("key", &[("key", "k1")]));
    let spec = "  volumes:
  - {name: conf, configMap: {name: conf}}
  - name: all
    projected:
      sources:
      - {secret: {name: key}}
      - {downwardAPI: {items: [{path: notes, fieldRef: {fieldPath: metadata.annotations}}]}}
      - {configMap: {name: later, optional: true}}
";
    let container = "    volumeMounts:
    - {name: conf, mountPath: /conf}
    - {name: conf, mountPath: /once/a, subPath: a}
    - {name: all, mountPath: /all}
";
    let script = "while true; do echo conf $(ls /conf) $(cat /conf/a) once $(cat /once/a); echo all $(ls /all) $(cat /all/*); sleep 0.05; done";
    let handle = fixture.apply(pod(script, container, spec));
    let log = &handle.logs["app"];
    wait_for_line(log, "conf a gone 1 once 1").await;
    wait_for_line(log, "all key notes k1note=\"first\"").await;
    fixture.references.put_config_map(config_map("conf", &[("a", "2"), ("new", "y")]));
    // A `subPath` mount is not updated.
    wait_for_line(log, "conf a new 2 once 1").await;
    fixture.references.put_secret(secret("key", &[("key", "k2")]));
    wait_for_line(log, "all key notes k2note=\"first\"").await;
    fixture.references.put_config_map(config_map("later", &[("then", "t")]));
    wait_for_line(log, "all key notes then k2note=\"first\"t").await;
    let mut changed = pod(script, container, spec);
    changed.metadata.annotations = Some([("note".to_owned(), "second".to_owned())].into());
    fixture.apply(changed);
    wait_for_line(log, "all key notes then k2note=\"second\"t").await;
    // A volume whose source was deleted cannot be updated, so its files stay unchanged.
    fixture.references.remove_secret("default", "key");
    fixture.references.put_config_map(config_map("conf", &[("a", "3")]));
    wait_for_line(log, "conf a 3 once 1").await;
    wait_for_line(log, "all key notes then k2note=\"second\"t").await;
    fixture.end().await;
}

// spec: META-05
#[tokio::test(flavor = "multi_thread")]
async fn pod_waits_for_missing_volume_sources() {
    let mut fixture = Fixture::new();
    let spec = "  volumes: [{name: v, projected: {sources: [{configMap: {name: conf, items: [{key: k, path: p}]}}, {secret: {name: key}}]}}]\n";
    let handle = fixture.apply(pod("cat /v/p /v/key", "    volumeMounts: [{name: v, mountPath: /v}]\n", spec));
    let message = fixture.wait_for_event("FailedMount").await;
    assert_eq!(message, "MountVolume.SetUp failed for volume \"v\" : configmap \"conf\" not found");
    fixture
        .wait_for_status(|status| status.phase == Phase::Pending && reason(status) == Some("ContainerCreating"))
        .await;
    fixture.references.put_config_map(config_map("conf", &[("other", "x")]));
    let message = fixture.wait_for_event("FailedMount").await;
    assert_eq!(message, "MountVolume.SetUp failed for volume \"v\" : configmap references non-existent config key: k");
    fixture.references.put_config_map(config_map("conf", &[("k", "value\n")]));
    let message = fixture.wait_for_event("FailedMount").await;
    assert_eq!(message, "MountVolume.SetUp failed for volume \"v\" : secret \"key\" not found");
    fixture.references.put_secret(secret("key", &[("key", "kept")]));
    fixture.wait_for_status(|status| status.phase == Phase::Succeeded).await;
    wait_for_line(&handle.logs["app"], "value").await;
    fixture.end().await;
}

// spec: META-04
// spec: STATE-02
#[tokio::test(flavor = "multi_thread")]
async fn container_waits_for_missing_env_sources() {
    let mut fixture = Fixture::new();
    let container = "    env:
    - {name: A, valueFrom: {configMapKeyRef: {name: conf, key: a}}}
    - {name: B, valueFrom: {secretKeyRef: {name: key, key: b}}}
    - {name: C, valueFrom: {secretKeyRef: {name: key, key: none, optional: true}}}
    envFrom: [{secretRef: {name: key}, prefix: ALL_}, {configMapRef: {name: none, optional: true}}]
";
    let handle = fixture.apply(pod("echo $A $B ${C-none} $ALL_b", container, ""));
    let waits = |status: &PodStatus| reason(status) == Some("CreateContainerConfigError");
    let status = fixture.wait_for_status(waits).await;
    let ContainerState::Waiting { message, .. } = &status.container_statuses[0].state else { panic!("{status:?}") };
    assert!(message.ends_with("\"key\" not found"), "{message}");
    fixture.references.put_secret(secret("key", &[("b", "2")]));
    fixture.wait_for_event("Failed").await;
    fixture.references.put_config_map(config_map("conf", &[("b", "1")]));
    let message = fixture.wait_for_event("Failed").await;
    assert!(message.contains("\"conf\" not found") || message.contains("couldn't find key a"), "{message}");
    fixture.references.put_config_map(config_map("conf", &[("a", "1")]));
    fixture.wait_for_status(|status| status.phase == Phase::Succeeded).await;
    wait_for_line(&handle.logs["app"], "1 2 none 2").await;
    fixture.end().await;
}

// spec: RES-06
// spec: META-05
#[tokio::test(flavor = "multi_thread")]
async fn pod_exceeding_empty_dir_limit_is_evicted() {
    let mut fixture = Fixture::new();
    let spec = "  volumes: [{name: data, emptyDir: {sizeLimit: 1Mi}}, {name: more, emptyDir: {}}]\n";
    let container = "    volumeMounts: [{name: data, mountPath: /data}, {name: more, mountPath: /more}]\n";
    let much = "x=0123456789abcdef; for i in 1 2 3 4 5 6 7 8 9 10 11 12; do x=$x$x; done; mkdir /data/deep";
    let script = format!(
        "{much}; n=0; while true; do echo $x > /data/deep/$n; echo $x > /more/$n; n=$((n+1)); sleep 0.02; done"
    );
    fixture.apply(pod(&script, container, spec));
    let status = fixture.wait_for_status(|status| status.phase == Phase::Failed).await;
    assert_eq!(status.reason, "Evicted");
    assert_eq!(status.message, "Usage of EmptyDir volume \"data\" exceeds the limit \"1Mi\". ");
    fixture.end().await;
}

// spec: META-04
#[tokio::test(flavor = "multi_thread")]
async fn env_var_is_read_from_init_container_file() {
    let mut fixture = Fixture::new();
    let spec = "  volumes: [{name: data, emptyDir: {}}]
  initContainers:
  - name: write
    image: busybox
    command: [sh, -c, \"mkdir /data/d; echo \\\"A='from a file'\\\" > /data/d/env\"]
    volumeMounts: [{name: data, mountPath: /data}]
";
    let container = "    env:
    - {name: A, valueFrom: {fileKeyRef: {volumeName: data, path: d/env, key: A}}}
    - {name: B, valueFrom: {fileKeyRef: {volumeName: data, path: none, key: A, optional: true}}}
";
    let handle = fixture.apply(pod("echo $A ${B-none}", container, spec));
    fixture.wait_for_status(|status| status.phase == Phase::Succeeded).await;
    wait_for_line(&handle.logs["app"], "from a file none").await;
    fixture.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn volumes_are_private_to_the_agent_user() {
    use std::os::unix::fs::PermissionsExt as _;
    let mut fixture = Fixture::new();
    // Other tests have directories in /dev/shm too, so the Secret's key must be unique.
    let key = format!("private-{}", std::process::id());
    fixture.references.put_secret(secret("key", &[(&key, "k1")]));
    fixture.references.put_config_map(config_map("conf", &[("a", "1")]));
    let spec = "  volumes:
  - {name: key, secret: {secretName: key, defaultMode: 0400}}
  - {name: conf, configMap: {name: conf, defaultMode: 0400}}
";
    let mounts = "    volumeMounts: [{name: key, mountPath: /key}, {name: conf, mountPath: /conf}]\n";
    fixture.apply(pod("sleep 1000", mounts, spec));
    fixture.wait_for_status(|status| status.phase == Phase::Running).await;
    let mode = |path: &Path| std::fs::metadata(path).expect("there").permissions().mode() & 0o777;
    let on_disk = fixture.dir.path().join("data/pods/u-1/volumes");
    assert_eq!((mode(&on_disk), mode(&on_disk.join("conf/a"))), (0o700, 0o400));
    assert!(!on_disk.join("key").join(&key).exists());
    let file = Path::new("u-1/key").join(&key);
    let mut shared = std::fs::read_dir("/dev/shm").expect("a tmpfs").flatten().map(|entry| entry.path());
    let in_memory = shared.find(|dir| dir.join(&file).exists()).expect("the Secret's volume");
    assert_eq!((mode(&in_memory), mode(&in_memory.join(&file))), (0o700, 0o400));
    fixture.end().await;
}
