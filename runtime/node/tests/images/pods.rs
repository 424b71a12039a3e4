//! Tests of image handling through the agent's API: name resolution, pulls, and the reported errors.

use std::fs;
use std::path::Path;
use std::time::Duration;

use husk_images::{ImageStore, ImagesConfig, Registries, RegistryConfig};
use husk_node::NodeUpdate;
use husk_test_support::async_wait::until_true;

use crate::images::layout::{Layer, Layout};
use crate::images::support::{self, Observed, TestNode, exits, module};

fn import(test_node: &TestNode, name: &str, code: u32) {
    let file = test_node.path("app.wasm");
    fs::write(&file, exits(code)).expect("written");
    test_node.store().import(&file, Some(name)).expect("imported");
    fs::remove_file(file).expect("removed");
}

// spec: STATE-02
// spec: STATE-05
#[tokio::test(flavor = "multi_thread")]
async fn stored_image_runs_and_reports_its_digest() {
    let test_node = TestNode::new();
    import(&test_node, "registry.example.com/team/app:1.0", 7);
    let digest = test_node.store().list().expect("a list")[0].digest;
    let seen = test_node.run("registry.example.com/team/app:1.0", "IfNotPresent").await;
    assert_eq!(seen.exit_code(), Some(7));
    assert_eq!(seen.image_id(), format!("registry.example.com/team/app@{digest}"));
    let present = "Container image \"registry.example.com/team/app:1.0\" already present on machine and can be accessed by the pod";
    assert_eq!(seen.events("Pulled"), [present]);
    assert_eq!(seen.events("Pulling"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn compilation_is_reported_once() {
    let test_node = TestNode::new();
    import(&test_node, "app:1.0", 0);
    let node = test_node.start_kubelet(ImagesConfig::default());
    for expected in [&["Compiling image \"app:1.0\"; the container starts when this is done"][..], &[]] {
        let mut seen = Observed::new(node.watch(), test_node.apply(&node, "app:1.0", "IfNotPresent"));
        seen.until(|seen| seen.exit_code().is_some()).await;
        assert_eq!(seen.events("Compiling"), expected);
    }
}

// spec: STATE-02
#[tokio::test(flavor = "multi_thread")]
async fn missing_image_is_pulled_from_a_source() {
    let test_node = TestNode::new();
    let layout = Layout::new(&test_node.path("stick/app"));
    layout.add("1.0", &[Layer::Module("app.wasm", &exits(5))], "{}");
    let seen =
        test_node.run_with(|config| config.with_source(test_node.path("stick")), "app:1.0", "IfNotPresent").await;
    assert_eq!(seen.exit_code(), Some(5), "{seen:?}");
    assert_eq!(seen.events("Pulling"), ["Pulling image \"app:1.0\""]);
    let pulled = seen.events("Pulled");
    let bytes = test_node.store().list().expect("a list")[0].bytes;
    let (begin, end) =
        ("Successfully pulled image \"app:1.0\" in ", format!(" including waiting). Image size: {bytes} bytes."));
    assert!(pulled[0].starts_with(begin) && pulled[0].ends_with(&end), "{pulled:?}");
    assert_eq!(test_node.store().list().expect("a list")[0].names, ["docker.io/library/app:1.0"]);
}

// spec: STATE-02
#[tokio::test(flavor = "multi_thread")]
async fn always_pulls_newest_and_falls_back_to_stored() {
    let test_node = TestNode::new();
    import(&test_node, "app:latest", 1);
    let layout = Layout::new(&test_node.path("stick/app"));
    layout.add("latest", &[Layer::Module("app.wasm", &exits(2))], "{}");
    let with_usb = |config: ImagesConfig| config.with_source(test_node.path("stick"));
    let code = async |policy: &str| test_node.run_with(with_usb, "app", policy).await.exit_code();
    assert_eq!(code("IfNotPresent").await, Some(1));
    assert_eq!(code("Never").await, Some(1));
    assert_eq!(code("Always").await, Some(2));
    fs::remove_dir_all(test_node.path("stick")).expect("pulled out");
    assert_eq!(code("Always").await, Some(2));
    // A corrupt file on the drive does not affect other images.
    fs::create_dir(test_node.path("stick")).expect("made");
    fs::write(test_node.path("stick/other.tar"), [0; 257].iter().chain(b"ustar half").copied().collect::<Vec<_>>())
        .expect("written");
    assert_eq!(code("Always").await, Some(2));
    let seen = test_node
        .watch(with_usb(ImagesConfig::default()), "other", "", |seen| seen.waiting().0 == "ErrImagePull")
        .await;
    assert!(seen.waiting().1.contains("other.tar"), "{seen:?}");
    // Without a policy, the tag determines it.
    layout_with(&test_node.path("stick/app"), "latest", 3);
    assert_eq!(test_node.run_with(with_usb, "app", "").await.exit_code(), Some(3));
}

fn layout_with(path: &Path, tag: &str, code: u32) {
    Layout::new(path).add(tag, &[Layer::Module("app.wasm", &exits(code))], "{}");
}

// spec: STATE-02
#[tokio::test(flavor = "multi_thread")]
async fn failures_use_upstream_reasons_and_messages() {
    let test_node = TestNode::new();
    let seen = test_node.run_until_failure("Team/App", "IfNotPresent").await;
    let parse = "couldn't parse image name \"Team/App\": invalid reference format: repository name must be lowercase";
    let expected = format!("Failed to apply default image tag \"Team/App\": {parse}");
    assert_eq!(seen.waiting(), ("InvalidImageName".into(), expected.clone()));
    assert_eq!(seen.events("InspectFailed"), [expected]);
    assert_eq!(seen.events("Failed"), ["Error: InvalidImageName"]);

    let seen = test_node.run_until_failure("no-such:1", "Never").await;
    let expected = "Container image \"no-such:1\" is not present with pull policy of Never";
    assert_eq!(seen.waiting(), ("ErrImageNeverPull".into(), expected.into()));
    assert_eq!(seen.events("ErrImageNeverPull"), [expected]);

    let seen = test_node.run_until_failure("no-such:1", "IfNotPresent").await;
    let (reason, message) = seen.waiting();
    assert_eq!(reason, "ErrImagePull");
    assert!(message.contains("no-such:1") && message.contains("husk image import"), "{message}");
    assert_eq!(seen.events("Failed")[0], format!("Failed to pull image \"no-such:1\": {message}"));
}

// spec: STATE-02
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_pull_backs_off() {
    let test_node = TestNode::new();
    let seen = test_node.run_until_waiting("no-such:1", "IfNotPresent", "ImagePullBackOff").await;
    let (_, message) = seen.waiting();
    assert!(message.starts_with("Back-off pulling image \"no-such:1\": ErrImagePull: "), "{message}");
    assert_eq!(seen.events("BackOff"), ["Back-off pulling image \"no-such:1\""]);
}

// spec: STATE-02
#[tokio::test(flavor = "multi_thread")]
async fn damaged_image_is_never_run_and_is_repulled() {
    let test_node = TestNode::new();
    layout_with(&test_node.path("stick/app"), "1", 4);
    let with_usb = |config: ImagesConfig| config.with_source(test_node.path("stick"));
    assert_eq!(test_node.run_with(with_usb, "app:1", "IfNotPresent").await.exit_code(), Some(4));
    // Replace the blob with another valid module, so that only the digest reveals the change.
    let blobs = test_node.path("data/images/blobs/sha256");
    let is_module = |path: &Path| fs::read(path).expect("a blob").starts_with(b"\0asm");
    let blob =
        fs::read_dir(blobs).expect("blobs").map(|entry| entry.expect("an entry").path()).find(|path| is_module(path));
    let blob = blob.expect("a module");
    fs::remove_dir_all(test_node.path("data/images/parity")).expect("removed");
    // Only a store on ext4 has copies.
    let _ = fs::remove_dir_all(test_node.path("data/images/copies"));
    fs::write(&blob, exits(0)).expect("damaged");
    let seen = test_node.run_until_failure("app:1", "IfNotPresent").await;
    let (reason, message) = seen.waiting();
    assert_eq!(reason, "ImageInspectError");
    assert!(message.starts_with("Failed to inspect image \"app:1\": blob sha256:"), "{message}");
    assert!(message.contains("damaged") && message.contains("import"), "{message}");
    assert_eq!(test_node.run_with(with_usb, "app:1", "IfNotPresent").await.exit_code(), Some(4));
    assert!(fs::read(blob).expect("a blob") != exits(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn layers_form_the_root_and_config_is_applied() {
    let test_node = TestNode::new();
    // The guest reads a file of the second layer and exits with its first byte.
    let layout = Layout::new(&test_node.path("app"));
    let reader = module(support::EXIT_WITH_FILE);
    let first = [("bin/reader.wasm", &reader[..]), ("data/code", b"\x05"), ("data/gone", b"x")];
    let second = [("data/code", &b"\x09"[..]), ("data/.wh.gone", b"")];
    let config = r#"{"architecture": "wasm", "os": "wasip1", "config": {"Entrypoint": ["/bin/reader.wasm"], "WorkingDir": "/work"}}"#;
    layout.add("1", &[Layer::Tar(&first), Layer::TarGzip(&second)], config);
    test_node.store().import(&test_node.path("app"), None).expect("imported");
    assert_eq!(test_node.run("app:1", "Never").await.exit_code(), Some(9));
    let roots = test_node.path("data/images/roots");
    let root = fs::read_dir(&roots).expect("roots").next().expect("one").expect("an entry").path();
    assert!(root.join("work").is_dir() && !root.join("data/gone").exists());
    // A non-root user can read the file too.
    let non_root = config.replace("\"WorkingDir\"", "\"User\": \"1000:2000\", \"WorkingDir\"");
    layout.add("2", &[Layer::Tar(&first), Layer::TarGzip(&second)], &non_root);
    test_node.store().import(&test_node.path("app"), None).expect("imported");
    assert_eq!(test_node.run("app:2", "Never").await.exit_code(), Some(9));

    // Damage the unpacked files, but not the layers.
    fs::write(root.join("data/code"), b"\x01").expect("damaged");
    assert_eq!(test_node.run("app:1", "Never").await.exit_code(), Some(9));
    fs::remove_dir_all(&root).expect("lost");
    assert_eq!(test_node.run("app:1", "Never").await.exit_code(), Some(9));
}

#[tokio::test(flavor = "multi_thread")]
async fn gc_keeps_images_that_pods_need() {
    let test_node = TestNode::new();
    fs::create_dir(test_node.path("stick"))
        .and_then(|()| fs::rename(test_node.write_endless_module(), test_node.path("stick/forever.wasm")))
        .expect("moved");
    let config = ImagesConfig {
        high_threshold_percent: 1,
        low_threshold_percent: 0,
        minimum_age: Duration::ZERO,
        gc_period: Duration::from_millis(20),
        ..ImagesConfig::default().with_source(test_node.path("stick"))
    };
    let names = |store: &ImageStore| {
        store.list().expect("a list").into_iter().flat_map(|image| image.names).collect::<Vec<_>>()
    };
    let node = test_node.start_kubelet(config);
    // One pod runs. The other waits for its missing init image, and its app image is imported below.
    let notices = node.watch();
    let running = test_node.apply(&node, "forever", "IfNotPresent");
    test_node.apply_with_init(&node, "missing:1", "used:1");
    Observed::new(notices, running).until(Observed::is_running).await;
    import(&test_node, "used:1", 2);
    import(&test_node, "unused:1", 1);
    until_true("the unused image is removed", async || {
        !names(&test_node.store()).contains(&"docker.io/library/unused:1".into())
    })
    .await;
    assert_eq!(names(&test_node.store()), ["docker.io/library/forever:latest", "docker.io/library/used:1"]);
    let refused = test_node.store().remove("forever").expect_err("in use");
    assert!(refused.to_string().contains("in use"), "{refused}");
    node.shutdown().await.expect("clean shutdown");
    assert_eq!(test_node.store().prune().expect("collected").removed.len(), 2);
    assert_eq!(names(&test_node.store()), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_image_affects_only_its_own_pod() {
    let test_node = TestNode::new();
    import(&test_node, "good:1", 7);
    fs::write(test_node.path("script.wasm"), "#!/bin/sh").expect("written");
    fs::write(test_node.path("cut.wasm"), b"\0asm\x01\0\0\0\x01\x40\x01\x60").expect("written");
    fs::write(test_node.path("invalid.wasm"), b"\0asm\x01\0\0\0\x01\x01\xff").expect("written");
    fs::File::create(test_node.path("big.wasm")).and_then(|file| file.set_len(1 << 30)).expect("made");
    rustix::fs::mkfifoat(rustix::fs::CWD, test_node.path("pipe.wasm"), 0o600.into()).expect("made");
    let layout = Layout::new(&test_node.path("stick/wrong"));
    layout.add("1", &[Layer::Module("app.wasm", &exits(1))], "{}");
    fs::write(layout.blob_path(&layout.blob("application/wasm", &exits(1))), exits(2)).expect("changed");

    let node = test_node.start_kubelet(ImagesConfig::default().with_source(test_node.path("stick")));
    let bad = [
        ("./script.wasm", "not a Wasm file"),
        ("./cut.wasm", "truncated"),
        ("./invalid.wasm", "invalid.wasm"),
        ("./big.wasm", "exceeds this node's size limit"),
        ("./pipe.wasm", "a pipe, not a file"),
        ("wrong:1", "has the digest"),
        ("./none.wasm", "none.wasm"),
    ];
    let mut waiting = Vec::new();
    for (image, expected) in bad {
        let notices = node.watch();
        waiting.push((Observed::new(notices, test_node.apply(&node, image, "IfNotPresent")), expected));
    }
    let notices = node.watch();
    let mut good = Observed::new(notices, test_node.apply(&node, "good:1", "IfNotPresent"));
    good.until(|seen| seen.exit_code() == Some(7)).await;
    for (mut seen, expected) in waiting {
        seen.until(|seen| seen.waiting().0 == "ErrImagePull").await;
        assert!(seen.waiting().1.contains(expected), "{expected}: {seen:?}");
    }
    node.shutdown().await.expect("clean shutdown");
}

#[tokio::test(flavor = "multi_thread")]
async fn image_of_pending_pod_cannot_be_removed() {
    let test_node = TestNode::new();
    import(&test_node, "late:1", 1);
    let node = test_node.start_kubelet(ImagesConfig::default());
    let pod = test_node.apply_with_init(&node, "missing:1", "late:1");
    until_true("the image is in use", async || test_node.store().list().is_ok_and(|images| images[0].in_use)).await;
    assert!(test_node.store().remove("late:1").is_err());
    assert_eq!(test_node.store().prune().expect("collected").removed, []);
    node.delete(&pod.uid, Some(0));
    until_true("the image is released", async || test_node.store().list().is_ok_and(|images| !images[0].in_use)).await;
    assert_eq!(test_node.store().prune().expect("collected").removed.len(), 1);
    node.shutdown().await.expect("clean shutdown");
}

/// Returns the reason and message of the first event of a node whose disk is full.
async fn first_node_event(test_node: &TestNode) -> (&'static str, String) {
    let gc_period = Duration::from_millis(10);
    let full =
        ImagesConfig { gc_period, high_threshold_percent: 0, low_threshold_percent: 0, ..ImagesConfig::default() };
    let node = test_node.start_kubelet(full);
    let mut notices = node.watch();
    let event = support::with_timeout("a node event", async {
        loop {
            if let NodeUpdate::Node { reason, message, .. } = notices.recv().await.expect("agent runs") {
                return (reason, message);
            }
        }
    });
    let event = event.await;
    node.shutdown().await.expect("clean shutdown");
    event
}

#[tokio::test(flavor = "multi_thread")]
async fn gc_failure_is_reported_as_node_event() {
    let test_node = TestNode::new();
    import(&test_node, "young:1", 0);
    let (reason, message) = first_node_event(&test_node).await;
    assert_eq!(reason, "FreeDiskSpaceFailed");
    let (begin, end) =
        ("Failed to garbage collect required amount of images. Attempted to free ", " bytes eligible to free.");
    assert!(message.starts_with(begin) && message.ends_with(end), "{message}");

    let test_node = TestNode::new();
    fs::create_dir(test_node.path("data")).expect("made");
    fs::write(test_node.path("data/images"), "no folder").expect("written");
    let (reason, message) = first_node_event(&test_node).await;
    assert_eq!(reason, "ImageGCFailed");
    assert!(message.contains("data/images"), "{message}");
}

/// An address on which nothing listens.
const CLOSED_ADDRESS: &str = "127.0.0.1:9";

/// Enables in-process registry pulls.
fn with_registries(config: ImagesConfig) -> ImagesConfig {
    let known = vec![RegistryConfig { host: CLOSED_ADDRESS.into(), insecure: true, ca_file: None }];
    ImagesConfig { registries: Some(Registries { known, ..Registries::default() }), ..config }
}

// spec: STATE-02
#[tokio::test(flavor = "multi_thread")]
async fn unreachable_registry_falls_back_to_stored_image() {
    let test_node = TestNode::new();
    let unreachable_prefix = format!("registry {CLOSED_ADDRESS} can't be reached: ");
    let gone = format!("{CLOSED_ADDRESS}/gone:1");
    let seen = test_node
        .watch(with_registries(ImagesConfig::default()), &gone, "", |seen| seen.waiting().0 == "ErrImagePull")
        .await;
    assert!(seen.waiting().1.starts_with(&unreachable_prefix), "{seen:?}");
    assert_eq!(seen.events("Pulling"), [format!("Pulling image {gone:?}")]);
    let here = format!("{CLOSED_ADDRESS}/app:latest");
    import(&test_node, &here, 6);
    let seen = test_node.run_with(with_registries, &here, "").await;
    assert_eq!(seen.exit_code(), Some(6));
    assert!(
        seen.events("Failed")[0].starts_with(&format!("Failed to pull image {here:?}: {unreachable_prefix}")),
        "{seen:?}"
    );
    assert!(seen.events("Pulled")[0].contains("already present on machine"), "{seen:?}");
}

// spec: STATE-02
#[tokio::test(flavor = "multi_thread")]
async fn local_names_skip_unlisted_registries() {
    let test_node = TestNode::new();
    // A name without a registry is not pulled, and the error is reported immediately.
    let seen = test_node
        .watch(with_registries(ImagesConfig::default()), "no-such:1", "", |seen| seen.waiting().0 == "ErrImagePull")
        .await;
    assert!(seen.waiting().1.contains("husk image import"), "{seen:?}");
    // A file next to the manifest takes precedence over an unlisted registry.
    fs::write(test_node.path("mine.example"), exits(3)).expect("written");
    let seen = test_node.run_with(with_registries, "mine.example", "Always").await;
    assert_eq!(seen.exit_code(), Some(3), "{seen:?}");
    let other = "registry.invalid/team/own";
    fs::create_dir_all(test_node.path("registry.invalid/team")).expect("made");
    fs::write(test_node.path(other), exits(4)).expect("written");
    let seen = test_node.run_with(with_registries, other, "IfNotPresent").await;
    assert_eq!(seen.exit_code(), Some(4), "{seen:?}");
    // A configured registry takes precedence over the file.
    let listed = format!("{CLOSED_ADDRESS}/own");
    fs::create_dir_all(test_node.path(CLOSED_ADDRESS)).expect("made");
    fs::write(test_node.path(&listed), exits(5)).expect("written");
    let seen = test_node
        .watch(with_registries(ImagesConfig::default()), &listed, "IfNotPresent", |seen| {
            seen.waiting().0 == "ErrImagePull"
        })
        .await;
    assert!(seen.waiting().1.contains(CLOSED_ADDRESS), "{seen:?}");
}
