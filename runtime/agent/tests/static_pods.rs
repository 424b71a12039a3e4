//! Tests for static pods, with a real directory, a real node, and the file operations that editors and tools perform.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use husk_agent::{StaticPods, StaticPodsConfig};
use husk_core::io::PodUid;
use husk_core::status::{ContainerState, Phase};
use husk_node::{Kubelet, KubeletConfig, NodeUpdate};
use tokio::sync::broadcast::Receiver;

/// Sleeps forever. Busy guests would delay the tests' file operations beyond the debounce time.
const GUEST: &str = r#"(module
  (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (func (export "_start")
    (i32.store (i32.const 16) (i32.const 1))
    (i64.store (i32.const 24) (i64.const 3600000000000))
    (loop (drop (call $poll (i32.const 0) (i32.const 64) (i32.const 1) (i32.const 192))) (br 0))))"#;

/// Timeout after which a test is considered stuck.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A node with a manifest directory, and the updates received from it.
struct Fixture {
    dir: PathBuf,
    node: Arc<Kubelet>,
    pods: StaticPods,
    updates: Receiver<NodeUpdate>,
    seen: Vec<NodeUpdate>,
    /// Number of marker pods that `until_scanned` has added.
    markers: usize,
    _temp_dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let place = tempfile::tempdir().expect("temp dir");
        let dir = place.path().join("manifests");
        fs::create_dir(&dir).expect("made");
        let guest = dir.join("endless.wat");
        fs::write(guest, GUEST).expect("written");
        let config = KubeletConfig::new(place.path().join("data"), "Edge-7");
        let node = Arc::new(Kubelet::start(config, None).expect("an agent"));
        let updates = node.watch();
        let settings = StaticPodsConfig {
            check: Duration::from_millis(500),
            settle: Duration::from_millis(300),
            ..StaticPodsConfig::new(dir.clone())
        };
        let pods = StaticPods::start(settings, node.clone());
        Self { dir, node, pods, updates, seen: Vec::new(), markers: 0, _temp_dir: place }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    fn write(&self, name: &str, text: impl AsRef<[u8]>) {
        fs::write(self.path(name), text).expect("written");
    }

    async fn until(&mut self, wanted: impl Fn(&NodeUpdate) -> bool) -> NodeUpdate {
        let wait = async {
            loop {
                let notice = self.updates.recv().await.expect("the agent is running");
                self.seen.push(notice.clone());
                if wanted(&notice) {
                    return notice;
                }
            }
        };
        tokio::time::timeout(TIMEOUT, wait).await.expect("in time")
    }

    /// Waits until a new pod is running, and returns its UID.
    async fn until_another_runs(&mut self) -> PodUid {
        let before = self.uids();
        let notice = self
            .until(|notice| matches!(notice, NodeUpdate::Status { status, pod, .. } if status.phase == Phase::Running && !before.contains(pod)))
            .await;
        let NodeUpdate::Status { pod, .. } = notice else { unreachable!("the filter matches only statuses") };
        pod
    }

    /// Waits until the current directory contents have been scanned, by adding a marker pod and waiting for it to run.
    async fn until_scanned(&mut self) {
        self.markers += 1;
        let name = format!("marker-{}", self.markers);
        self.write(&format!("zz-{name}.yaml"), manifest(&name, ""));
        let _ = self.until_another_runs().await;
    }

    async fn until_problem(&self, text: &str) {
        let mut problems = self.pods.problems();
        let reported = problems.wait_for(|problems| problems.iter().any(|problem| problem.to_string().contains(text)));
        let reported = tokio::time::timeout(TIMEOUT, reported).await.expect("in time");
        reported.expect("the sender is alive");
    }

    /// Returns the pods that have ever been Running.
    fn uids(&self) -> HashSet<PodUid> {
        let running = |notice: &NodeUpdate| match notice {
            NodeUpdate::Status { pod, status, .. } if status.phase == Phase::Running => Some(pod.clone()),
            _ => None,
        };
        self.seen.iter().filter_map(running).collect()
    }

    /// Returns the number of container starts of a pod.
    fn starts(&self, uid: &PodUid) -> usize {
        let started = |notice: &&NodeUpdate| matches!(notice, NodeUpdate::Event { event, .. } if event.pod == *uid && &*event.reason == "Started");
        self.seen.iter().filter(started).count()
    }

    /// Asserts that only the pod's first instance and the markers were started, and that nothing was stopped.
    fn assert_undisturbed(&self, uid: &PodUid) {
        assert_eq!(self.starts(uid), 1);
        assert_eq!(self.uids().len(), 1 + self.markers, "other pods ran");
        let ends = |notice: &&NodeUpdate| {
            matches!(notice, NodeUpdate::Gone { .. })
                || matches!(notice, NodeUpdate::Event { event, .. } if &*event.reason == "Killing")
        };
        assert_eq!(self.seen.iter().filter(ends).count(), 0, "a pod was stopped");
    }

    async fn end(self) {
        self.pods.stop().await;
        let node = Arc::into_inner(self.node).expect("no other reference");
        node.shutdown().await.expect("clean shutdown");
    }
}

fn manifest(name: &str, more: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata:\n  name: {name}\nspec:\n  containers:\n  - name: app\n    image: endless.wat\n{more}"
    )
}

fn is_gone(notice: &NodeUpdate, uid: &PodUid) -> bool {
    matches!(notice, NodeUpdate::Gone { pod, .. } if pod == uid)
}

// spec: EDGE-31
// spec: META-12
#[tokio::test(flavor = "multi_thread")]
async fn edge_31_pod_identity_ignores_file_name_and_format() {
    let mut fixture = Fixture::new();
    fixture.write("web.yaml", manifest("web", ""));
    let uid = fixture.until_another_runs().await;
    fs::rename(fixture.path("web.yaml"), fixture.path("site.yml")).expect("renamed");
    fixture.until_scanned().await;
    fixture.assert_undisturbed(&uid);
    // The same pod in another format, renamed over the old file as editors do.
    let json = r#"{"kind": "Pod", "apiVersion": "v1", "spec": {"containers": [{"image": "endless.wat", "name": "app"}]},
        "metadata": {"namespace": "default", "name": "web"}}"#;
    fixture.write("site.yml.new", json);
    fs::rename(fixture.path("site.yml.new"), fixture.path("site.yml")).expect("renamed");
    fixture.until_scanned().await;
    fixture.assert_undisturbed(&uid);
    fixture.write("site.yml", format!("# a remark\n{}", manifest("web", "")));
    fixture.until_scanned().await;
    fixture.assert_undisturbed(&uid);
    fixture.end().await;
}

// spec: EDGE-31
// spec: META-12
#[tokio::test(flavor = "multi_thread")]
async fn edge_31_editor_temp_files_create_no_pods() {
    let mut fixture = Fixture::new();
    fixture.write("web.yaml", manifest("web", ""));
    let uid = fixture.until_another_runs().await;
    let other = manifest("web", "    workingDir: /tmp\n");
    for name in [
        ".web.yaml",
        ".web.yaml.swp",
        ".#web.yaml",
        "#web.yaml#",
        "web.yaml~",
        ".web.yaml.un~",
        "4913",
        "web.yaml.bak",
        "web.yaml.orig",
        "web.yaml.tmp",
        "sedXyZ12",
        "web",
    ] {
        fixture.write(name, &other);
    }
    // vim renames the file and then writes a new one.
    fs::rename(fixture.path("web.yaml"), fixture.path("web.yaml~")).expect("renamed");
    fixture.write("web.yaml", manifest("web", ""));
    fixture.until_scanned().await;
    fixture.assert_undisturbed(&uid);
    // A copy with a manifest extension: the running pod is kept, and the copy is reported.
    fixture.write("a-copy-of-web.yaml", &other);
    fixture.until_problem("a-copy-of-web.yaml").await;
    fixture.until_scanned().await;
    fixture.assert_undisturbed(&uid);
    fixture.end().await;
}

// spec: EDGE-31
// spec: META-12
#[tokio::test(flavor = "multi_thread")]
async fn edge_31_edited_pod_starts_after_old_one_ends() {
    let mut fixture = Fixture::new();
    let hook = "    lifecycle: {preStop: {sleep: {seconds: 1}}}\n";
    fixture.write("web.yaml", manifest("web", hook));
    let old = fixture.until_another_runs().await;
    fixture.write("web.yaml", manifest("web", &format!("{hook}    workingDir: /tmp\n")));
    let new = fixture.until_another_runs().await;
    assert_ne!(old, new);
    let position = |wanted: &dyn Fn(&NodeUpdate) -> bool| fixture.seen.iter().position(wanted).expect("it happened");
    let event = |notice: &NodeUpdate, uid: &PodUid, reason: &str| matches!(notice, NodeUpdate::Event { event, .. } if event.pod == *uid && &*event.reason == reason);
    // The container gets TERM after its hook, not KILL.
    let ended = position(&|notice| match notice {
        NodeUpdate::Status { pod, status, .. } if *pod == old => {
            matches!(&status.container_statuses[0].state, ContainerState::Terminated(end) if end.exit_code == 143)
        }
        _ => false,
    });
    assert!(position(&|notice| event(notice, &old, "Killing")) < ended);
    assert!(ended < position(&|notice| event(notice, &new, "Started")));
    // Revert the edit. The UID is derived from the content, so the old UID is reused.
    fixture.write("web.yaml", manifest("web", hook));
    fixture.until(|notice| is_gone(notice, &new)).await;
    fixture.until(|notice| matches!(notice, NodeUpdate::Status { pod, status, .. } if *pod == old && status.phase == Phase::Running)).await;
    fixture.end().await;
}

// spec: EDGE-31
// spec: META-12
#[tokio::test(flavor = "multi_thread")]
async fn edge_31_broken_file_keeps_pod_deleted_file_ends_it() {
    let mut fixture = Fixture::new();
    fixture.write("web.yaml", manifest("web", ""));
    let uid = fixture.until_another_runs().await;
    for (broken, expected) in [
        ("", "contains no object"),
        ("apiVersion: v1\nkind: Pod\nmetadata:\n  name: web\nspec:\n  cont", "web.yaml"),
        (
            "apiVersion: apps/v1\nkind: DaemonSet\nmetadata: {name: web}\nspec:\n  selector: {matchLabels: {a: b}}\n  template:\n    metadata: {labels: {a: b}}\n    spec: {containers: [{name: app, image: endless.wat}]}\n",
            "a DaemonSet needs a controller",
        ),
        (
            "apiVersion: v1\nkind: Pod\nmetadata: {name: web, uid: ../../etc}\nspec: {containers: [{name: app, image: endless.wat}]}\n",
            "metadata.uid",
        ),
        ("\u{0}\u{1}", "web.yaml"),
    ] {
        fixture.write("web.yaml", broken);
        fixture.until_problem(expected).await;
        fixture.until_scanned().await;
        fixture.assert_undisturbed(&uid);
    }
    fixture.write("web.yaml", manifest("web", ""));
    fixture.until_scanned().await;
    assert!(fixture.pods.problems().borrow().is_empty());
    fixture.assert_undisturbed(&uid);
    fs::remove_file(fixture.path("web.yaml")).expect("removed");
    fixture.until(|notice| is_gone(notice, &uid)).await;
    fixture.end().await;
}

// spec: META-12
#[tokio::test(flavor = "multi_thread")]
async fn junk_files_do_not_affect_pods() {
    let mut fixture = Fixture::new();
    for n in 0..2000 {
        fixture.write(&format!("junk-{n}"), "junk");
    }
    fs::create_dir(fixture.path("folder.yaml")).expect("made");
    std::os::unix::fs::symlink("nowhere", fixture.path("link.yaml")).expect("linked");
    std::os::unix::fs::symlink("endless.wat", fixture.path("module.yaml")).expect("linked");
    let made = std::process::Command::new("mkfifo").arg(fixture.path("pipe.yaml")).status().expect("there is mkfifo");
    assert!(made.success());
    let huge = fs::File::create(fixture.path("huge.yaml")).expect("made");
    huge.set_len(1 << 30).expect("sparse");
    fixture.write("web.yaml", manifest("web", ""));
    let uid = fixture.until_another_runs().await;
    fixture.until_problem("huge.yaml").await;
    fixture.until_problem("module.yaml").await;
    fixture.until_problem("is ignored: its name does not end with .yaml").await;
    fixture.until_problem("has more entries that are ignored").await;
    assert_eq!(fixture.pods.problems().borrow().len(), 23);
    fixture.assert_undisturbed(&uid);
    fixture.end().await;
}

// spec: META-12
#[tokio::test(flavor = "multi_thread")]
async fn deleted_static_pod_is_recreated() {
    let mut fixture = Fixture::new();
    fixture.write("web.yaml", manifest("web", ""));
    let uid = fixture.until_another_runs().await;
    fixture.node.delete(&uid, Some(0));
    fixture.until(|notice| is_gone(notice, &uid)).await;
    fixture.until(|notice| matches!(notice, NodeUpdate::Status { pod, status, .. } if *pod == uid && status.phase == Phase::Running)).await;
    fixture.end().await;
}

// spec: META-12
#[tokio::test(flavor = "multi_thread")]
async fn pods_survive_directory_replacement() {
    let mut fixture = Fixture::new();
    fixture.write("web.yaml", manifest("web", ""));
    let uid = fixture.until_another_runs().await;
    let aside = fixture.dir.with_file_name("aside");
    fs::rename(&fixture.dir, &aside).expect("renamed");
    fixture.until_problem("its pods keep running").await;
    let again = fixture.dir.with_file_name("again");
    copy(&aside, &again);
    fs::rename(again, &fixture.dir).expect("renamed");
    fixture.until_scanned().await;
    fixture.assert_undisturbed(&uid);
    fixture.end().await;
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).expect("made");
    for entry in fs::read_dir(from).expect("there") {
        let entry = entry.expect("an entry");
        fs::copy(entry.path(), to.join(entry.file_name())).expect("copied");
    }
}
