//! Failing image pulls: dropped connections, content that does not match its digest, and unresponsive registries.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use husk_test_support::registry::{Fault, FaultyRegistry, Image, digest};
use husk_test_support::world::World;
use serde_json::Value;

use crate::agent::pulls::{combined_output, image, insecure, pod_with_image, waiting_message};

/// Size in bytes of a layer that is downloaded in several parts.
const BIG_LAYER_BYTES: u32 = 3 << 20;
/// Configuration that outlasts every wait of a test, so that only cancellation ends a stalled pull.
const LONG_PROGRESS_TIMEOUT: &str = "\"imagePullProgressTimeout\": \"1h\"";

/// Starts an agent that pulls from this registry over plain HTTP. `more` is added to its configuration.
fn world_with_registry(registry: &FaultyRegistry, more: &str) -> World {
    World::configured(&insecure(&[&registry.host], more))
}

/// Returns the sizes of the partially downloaded blobs.
fn partial_blob_sizes(world: &World) -> Vec<u64> {
    let entries = fs::read_dir(world.data.join("images/partial")).into_iter().flatten().flatten();
    entries.map(|entry| entry.metadata().map_or(0, |metadata| metadata.len())).filter(|bytes| *bytes > 0).collect()
}

/// Returns the byte range of each request for the image's layer, in order.
fn layer_requests(registry: &FaultyRegistry, image: &Image) -> Vec<String> {
    let all = registry.requests(&digest(image.layer()));
    all.iter().map(|request| request.split(' ').nth(1).unwrap_or_default().to_owned()).collect()
}

// spec: STATE-02
#[test]
fn interrupted_pull_resumes_at_its_offset() {
    let image = Image::big("cut", BIG_LAYER_BYTES);
    let registry = FaultyRegistry::start(&image, Fault::Cut { after: 1 << 20, times: 2 });
    let mut world = world_with_registry(&registry, "");
    world.create("app", &pod_with_image(&registry.name("app:1"), ""));
    world.wait_until_running("app");
    let mib = 1 << 20;
    let expected = [0, mib, 2 * mib].map(|begin| format!("bytes={begin}-"));
    assert_eq!(layer_requests(&registry, &image), expected);
    assert_eq!(partial_blob_sizes(&world), [0; 0]);
}

// spec: STATE-02
#[test]
fn pull_succeeds_when_registry_ignores_ranges() {
    let image = Image::big("all", BIG_LAYER_BYTES);
    let registry = FaultyRegistry::start(&image, Fault::CutWithoutRanges { after: 1 << 20 });
    let mut world = world_with_registry(&registry, "");
    world.create("app", &pod_with_image(&registry.name("app:1"), ""));
    world.wait_until_running("app");
    assert_eq!(layer_requests(&registry, &image), ["bytes=0-".to_owned(), format!("bytes={}-", 1 << 20)]);
}

// spec: STATE-02
// spec: NODE-05
#[test]
fn pull_resumes_after_sigkill_and_refetches_corrupt_data() {
    let image = Image::big("power", BIG_LAYER_BYTES);
    let registry = FaultyRegistry::start(&image, Fault::Stalled { after: 2 << 20 });
    let mut world = world_with_registry(&registry, "");
    world.create("app", &pod_with_image(&registry.name("app:1"), ""));
    world.until("2 MiB are downloaded", |world| (partial_blob_sizes(world) == [2 << 20]).then_some(()));
    world.kill();
    registry.set(Fault::None);
    // Simulate data that had not reached the disk before the power loss.
    let directory = world.data.join("images/partial");
    let file =
        fs::read_dir(&directory).expect("a directory").find_map(|entry| Some(entry.ok()?.path())).expect("a file");
    let mut bytes = fs::read(&file).expect("read");
    bytes[(1 << 20)..].fill(0);
    fs::write(&file, bytes).expect("written");
    world.start();
    world.wait_until_running("app");
    let expected = ["bytes=0-".to_owned(), format!("bytes={}-", 2 << 20), "bytes=0-".to_owned()];
    assert_eq!(layer_requests(&registry, &image), expected);
    assert_eq!(partial_blob_sizes(&world), [0; 0]);
}

// spec: STATE-02
#[test]
fn silent_registry_times_out_without_blocking_agent() {
    let image = Image::big("silent", BIG_LAYER_BYTES);
    let registry = FaultyRegistry::start(&image, Fault::Silent);
    let mut world = world_with_registry(&registry, "\"imagePullProgressTimeout\": \"1s\"");
    world.create("app", &pod_with_image(&registry.name("app:1"), ""));
    let message = waiting_message(&mut world, "app", "ImagePullBackOff");
    assert!(message.contains("no response within 1s"), "{message}");
    registry.set(Fault::Stalled { after: 1000 });
    world.create("half", &pod_with_image(&registry.name("app:2"), ""));
    let message = waiting_message(&mut world, "half", "ImagePullBackOff");
    assert!(message.contains("download interrupted: no data for 1s"), "{message}");
    registry.set(Fault::None);
    world.wait_until_running("half");
}

// spec: STATE-02
#[test]
fn pull_is_cancelled_when_its_pod_is_deleted() {
    let image = Image::big("unwanted", BIG_LAYER_BYTES);
    let registry = FaultyRegistry::start(&image, Fault::Stalled { after: 1000 });
    let mut world = world_with_registry(&registry, LONG_PROGRESS_TIMEOUT);
    world.create("app", &pod_with_image(&registry.name("app:1"), ""));
    let volume = serde_json::json!({
        "volumes": [{"name": "files", "image": {"reference": registry.name("files:1")}}],
        "containers": [{"name": "app", "image": "busybox", "volumeMounts": [{"name": "files", "mountPath": "/files"}]}],
    });
    for (n, pod) in ["app", "volume"].into_iter().enumerate() {
        if pod == "volume" {
            world.create("volume", &volume);
        }
        world.until("the download has started", |_| (layer_requests(&registry, &image).len() > n).then_some(()));
        // Other pods on the node do not wait for the pull.
        world.create(&format!("other-{n}"), &pod_with_image("busybox", ""));
        world.event(&format!("other-{n}"), "Started", "Container started");
        world.delete(pod);
        world.wait_until_gone(pod);
        world.until("the connection is closed", |_| (registry.aborted() > n).then_some(()));
    }
}

// spec: STATE-02
#[test]
fn pulls_are_serialized_by_default() {
    let (slow, fast) = (Image::big("slow", BIG_LAYER_BYTES), Image::sleeper("fast"));
    let registry = FaultyRegistry::start(&slow, Fault::Stalled { after: 1000 });
    let other = FaultyRegistry::start(&fast, Fault::None);
    let config = insecure(&[&registry.host, &other.host], LONG_PROGRESS_TIMEOUT);
    let mut world = World::configured(&config);
    world.create("slow", &pod_with_image(&registry.name("app:1"), ""));
    world.until("it is being pulled", |_| (layer_requests(&registry, &slow).len() == 1).then_some(()));
    world.create("next", &pod_with_image(&other.name("app:1"), ""));
    world.create("known", &pod_with_image("busybox", ""));
    world.event("known", "Started", "Container started");
    assert_eq!(other.requests(""), [""; 0]);
    world.delete("slow");
    world.wait_until_running("next");

    world.configure(&format!("serializeImagePulls: false\n{config}"));
    world.signal("HUP");
    world.until("the configuration is reloaded", |world| world.log().contains("serializeImagePulls").then_some(()));
    world.create("slow-again", &pod_with_image(&registry.name("app:2"), ""));
    world.until("it is being pulled", |_| (layer_requests(&registry, &slow).len() == 2).then_some(()));
    world.create("beside", &pod_with_image(&other.name("app:2"), ""));
    world.wait_until_running("beside");
}

/// A 5 MiB tmpfs.
struct Disk(PathBuf);

impl Disk {
    /// Mounts the file system. Returns `None` if mounting is not permitted.
    fn new(mount_point: &Path) -> Option<Self> {
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=5m,mode=0700", "husk-test"]).arg(mount_point);
        let is_mounted = mount.output().is_ok_and(|output| output.status.success());
        husk_prerequisites::MOUNTS.check_some(is_mounted.then(|| Self(mount_point.to_owned())))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Unmount lazily, because it may still be in use.
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).output();
    }
}

// spec: STATE-02
// spec: NODE-05
#[test]
fn pull_does_not_start_without_disk_space() {
    let image = Image::big("wide", 6 << 20);
    let registry = FaultyRegistry::start(&image, Fault::None);
    let mut world = World::without_agent(&[]);
    fs::create_dir(&world.data).expect("a directory");
    let Some(_disk) = Disk::new(&world.data) else { return };
    world.configure(&insecure(&[&registry.host], ""));
    world.start();
    world.create("app", &pod_with_image(&registry.name("app:1"), ""));
    let message = waiting_message(&mut world, "app", "ImagePullBackOff");
    assert!(message.contains("disk space: the image needs ") && message.contains("husk image gc"), "{message}");
    assert_eq!((layer_requests(&registry, &image), partial_blob_sizes(&world)), (Vec::new(), Vec::new()));
    assert_eq!(world.terminate(), Some(0), "{}", world.log());
}

// spec: STATE-02
#[test]
fn digest_mismatch_is_rejected() {
    let image = Image::sleeper("changed");
    let registry = FaultyRegistry::start(&image, Fault::WrongLayer);
    let mut world = world_with_registry(&registry, "");
    world.create("layer", &pod_with_image(&registry.name("app:1"), ""));
    let message = waiting_message(&mut world, "layer", "ImagePullBackOff");
    let expected = format!("blob {} of {} bytes arrived with the digest", digest(image.layer()), image.layer().len());
    assert!(message.contains(&expected), "{message}");
    registry.set(Fault::WrongManifest);
    world.create("manifest", &pod_with_image(&registry.name(&format!("app@{}", image.digest())), ""));
    let message = waiting_message(&mut world, "manifest", "ImagePullBackOff");
    assert!(message.contains(&image.digest()) && message.contains("modified in transit"), "{message}");
    let left: Value = serde_json::from_slice(&self::image(&world, &["ls", "-o", "json"]).stdout).expect("JSON");
    assert_eq!((left, partial_blob_sizes(&world)), (Value::Array(Vec::new()), Vec::new()));
}

// spec: STATE-02
#[test]
fn registry_errors_have_readable_messages() {
    let image = Image::sleeper("words");
    let registry = FaultyRegistry::start(&image, Fault::None);
    let world = World::without_agent(&[]);
    for (status, body, expected) in [
        ("503 Service Unavailable", "", "can't be reached: it responded with status 503"),
        (
            "429 Too Many Requests",
            r#"{"errors":[{"code":"TOOMANYREQUESTS","message":"slowly"}]}"#,
            "too many requests: slowly",
        ),
        (
            "403 Forbidden",
            r#"{"errors":[{"code":"DENIED","message":"not you"}]}"#,
            "(not you): it does not exist or needs credentials",
        ),
        ("403 Forbidden", "go away", "(go away): it does not exist or needs credentials"),
        ("404 Not Found", "<html>", "has no "),
        ("418 I'm a teapot", "short and stout", "responded with status 418: short and stout"),
        ("200 OK", "{}", "invalid OCI image manifest"),
        ("200 OK", "", "invalid OCI image manifest"),
        ("200 OK", "[[[[[[", "invalid OCI image manifest"),
        ("200 OK", r#"{"manifests": [], "mediaType": ""}"#, "contains no image"),
        ("200 OK", r#"{"schemaVersion":1,"fsLayers":[]}"#, "invalid OCI image manifest"),
    ] {
        registry.set(Fault::Status(status, body));
        let pulled = self::image(&world, &["pull", &registry.name("app:1"), "--insecure"]);
        assert_eq!(pulled.status.code(), Some(1), "{pulled:?}");
        assert!(combined_output(&pulled).contains(expected), "{status} {body}: {}", combined_output(&pulled));
    }
    // A failed pull does not prevent the next one.
    registry.set(Fault::None);
    let both = self::image(&world, &["pull", "127.0.0.1:9/app:1", &registry.name("app:1"), "--insecure"]);
    assert_eq!(both.status.code(), Some(1));
    assert!(
        combined_output(&both).contains("127.0.0.1:9 can't be reached") && combined_output(&both).contains("pulled "),
        "{}",
        combined_output(&both)
    );
    let wrong = self::image(&world, &["pull", "Registry.example/Team", "--insecure"]);
    assert!(combined_output(&wrong).contains("repository name must be lowercase"), "{}", combined_output(&wrong));
}

// spec: STATE-02
#[test]
fn endless_manifest_does_not_exhaust_agent_memory() {
    let registry = FaultyRegistry::start(&Image::sleeper("x"), Fault::EndlessManifest);
    let mut world = world_with_registry(&registry, "");
    world.create("app", &pod_with_image(&registry.name("app:1"), ""));
    let message = waiting_message(&mut world, "app", "ImagePullBackOff");
    assert!(message.contains("manifest is bigger than"), "{message}");
    assert!(world.peak_memory() < 300 << 20, "{}", world.peak_memory());
    let pulled = image(&world, &["pull", &registry.name("app:1"), "--insecure"]);
    assert!(combined_output(&pulled).contains("manifest is bigger than"), "{}", combined_output(&pulled));
}
