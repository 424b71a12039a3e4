//! Images with precompiled code that `husk bundle push` has published in a real registry.

use std::fs;

use husk_test_support::husk::command;
use husk_test_support::registry::{Image, PASSWORD, Registry, TokenServer, USER};
use husk_test_support::world::{World, sleeper};
use serde_json::json;

use crate::agent::pulls::{combined_output, image, insecure, pod_with_image, waiting_message};

/// Runs `husk` with a command line in the world's directory, and returns whether it succeeded and its output.
fn try_husk(world: &World, line: &str) -> (bool, String) {
    let mut husk = command();
    husk.current_dir(world.path(".")).env("HOME", world.path(".")).args(line.split(' '));
    let output = husk.output().expect("husk starts");
    (output.status.success(), combined_output(&output))
}

fn husk(world: &World, line: &str) -> String {
    let (success, output) = try_husk(world, line);
    assert!(success, "{line}: {output}");
    output
}

/// Returns a node that lists the registry and trusts the key `release`, but not the key `stranger`.
fn world(registry: &Registry, signed_only: bool) -> World {
    let mut world = World::without_agent(&[]);
    husk(&world, "bundle keygen release");
    husk(&world, "bundle keygen stranger");
    let key = world.path("release.pub.pem");
    world.configure(&insecure(
        &[&registry.host],
        &format!("trustedKeys: [{key:?}], requireSignedBundles: {signed_only}"),
    ));
    world
}

/// Builds `app.tar` with one image, which has code for this machine and for another.
fn build(world: &World, name: &str, marker: &str) {
    fs::write(world.path("app.wat"), sleeper(marker)).expect("written");
    let targets = format!("{},pulley32", std::env::consts::ARCH);
    husk(world, &format!("bundle build --add {name} --image {name}=app.wat --target {targets} -o app.tar"));
}

/// Publishes an image, and returns the digest of its index.
fn publish(world: &World, name: &str, marker: &str, key: &str) -> String {
    build(world, name, marker);
    husk(world, &format!("bundle sign --key {key}.pem app.tar"));
    let output = husk(world, "bundle push --insecure app.tar");
    output.split_whitespace().last().expect("a digest").to_owned()
}

fn compiled_count(world: &World) -> usize {
    fs::read_dir(world.data.join("modules")).map_or(0, Iterator::count)
}

#[test]
fn node_that_requires_signatures_pulls_only_signed_images() {
    let Some(mut registry) = Registry::start() else { return };
    let mut world = world(&registry, true);
    let index = publish(&world, &registry.name("app:1"), "app", "release");
    publish(&world, &registry.name("foreign:1"), "app", "stranger");
    registry.push("plain", "1", &Image::sleeper("plain"));
    registry.tag_index("app", &index, "2");
    world.start();
    world.create("app", &pod_with_image(&registry.name("app:1"), ""));
    world.wait_until_running("app");
    assert_eq!(compiled_count(&world), 0, "the pulled code is used");
    assert_eq!(
        registry.requests("GET /v2/app/blobs/"),
        3,
        "the config, the module and one kind of code for this machine"
    );
    world.create("pinned", &pod_with_image(&registry.name(&format!("app@{index}")), "Always"));
    world.wait_until_running("pinned");
    for (pod, name, cause) in [
        ("plain", "plain:1", "the image is not signed,"),
        ("foreign", "foreign:1", "not signed by a key in husk.trustedKeys"),
        ("renamed", "app:2", "signature is for another name"),
    ] {
        world.create(pod, &pod_with_image(&registry.name(name), ""));
        let message = waiting_message(&mut world, pod, "ImagePullBackOff");
        assert!(message.contains(cause) && message.contains("husk bundle push"), "{message}");
    }
    registry.stop();
    world.create("offline", &pod_with_image(&registry.name("app:1"), "Always"));
    world.wait_until_running("offline");
}

#[test]
fn code_is_pulled_only_once_its_key_is_trusted() {
    let Some(registry) = Registry::start() else { return };
    let (world, name) = (world(&registry, false), registry.name("app:1"));
    publish(&world, &name, "app", "release");
    let pull = || combined_output(&image(&world, &["pull", "--insecure", &name]));
    assert!(pull().contains("is ignored"));
    assert_eq!(registry.requests("GET /v2/app/blobs/"), 2);
    fs::create_dir_all(world.data.join("trust.d")).expect("made");
    fs::copy(world.path("release.pub.pem"), world.data.join("trust.d/release.pem")).expect("copied");
    for _ in 0..2 {
        assert!(pull().contains("pulled"));
        assert_eq!(registry.requests("GET /v2/app/blobs/"), 3);
    }
}

#[test]
fn push_needs_signature_and_credentials() {
    let Some(mut registry) = Registry::start() else { return };
    let (world, tokens) = (world(&registry, false), TokenServer::start());
    registry.restart(tokens.setting(&world.path(".")));
    let fails = |cause: &str| {
        let (success, output) = try_husk(&world, "bundle push --insecure app.tar");
        assert!(!success && output.contains(cause), "{output}");
    };
    build(&world, "app:1", "app");
    fails("the bundle is not signed");
    husk(&world, "bundle sign --key release.pem app.tar");
    fails("no image names a registry");
    build(&world, &registry.name("app:1"), "app");
    husk(&world, "bundle sign --key release.pem app.tar");
    fails("--creds-file");
    let logins = json!({"auths": {&registry.host: {"username": USER, "password": PASSWORD}}});
    fs::write(world.path("logins.json"), logins.to_string()).expect("written");
    for _ in 0..2 {
        husk(&world, "bundle push --insecure --creds-file logins.json app.tar");
        assert_eq!(registry.requests("PUT /v2/app/blobs/"), 6 + 3, "each blob and each packed blob is uploaded once");
    }
}

#[test]
fn signed_image_is_pulled_through_a_mirror_with_a_prefix() {
    let (Some(mut origin), Some(mirror)) = (Registry::start(), Registry::start()) else { return };
    let mut world = world(&origin, true);
    publish(&world, &origin.name("plant/app:1"), "app", "release");
    mirror.copy_from(&origin, "cache");
    origin.stop();

    let key = world.path("release.pub.pem");
    let mirrors = json!({&origin.host: mirror.name("cache")});
    let more = format!("trustedKeys: [{key:?}], requireSignedBundles: true, registryMirrors: {mirrors}");
    world.configure(&insecure(&[&origin.host, &mirror.host], &more));
    world.start();
    world.create("app", &pod_with_image(&origin.name("plant/app:1"), ""));
    world.wait_until_running("app");
    assert_eq!(compiled_count(&world), 0, "the signed code is used");
}

#[test]
fn code_of_a_removed_key_no_longer_starts() {
    let Some(registry) = Registry::start() else { return };
    let mut world = world(&registry, true);
    let name = registry.name("app:1");
    publish(&world, &name, "app", "release");
    world.start();
    world.create("running", &pod_with_image(&name, ""));
    world.wait_until_running("running");

    fs::copy(world.path("stranger.pub.pem"), world.path("release.pub.pem")).expect("copied");
    for (pod, policy) in [("always", "Always"), ("present", "IfNotPresent")] {
        world.create(pod, &pod_with_image(&name, policy));
        assert!(
            waiting_message(&mut world, pod, "ImagePullBackOff").contains("not signed by a key in husk.trustedKeys")
        );
    }
    world.create("never", &pod_with_image(&name, "Never"));
    world.pod_until("never", |pod| pod["status"].to_string().contains("which is no longer trusted"));

    // The new signature is enough, and nothing is downloaded again.
    husk(&world, "bundle sign --key stranger.pem app.tar");
    husk(&world, "bundle push --insecure app.tar");
    let downloads = registry.requests("GET /v2/app/blobs/");
    world.create("signed-again", &pod_with_image(&name, ""));
    world.wait_until_running("signed-again");
    assert_eq!((registry.requests("GET /v2/app/blobs/"), compiled_count(&world)), (downloads, 0));
}

#[test]
fn pull_takes_the_smallest_form_of_each_blob() {
    let Some(registry) = Registry::start() else { return };
    let world = world(&registry, false);
    let link =
        husk_control_plane::Link::to(registry.host.rsplit(':').next().expect("a port").parse().expect("a number"));
    let name = |tag: &str| format!("127.0.0.1:{}/app:{tag}", link.port());
    let pull = |tag: &str| {
        let before = link.bytes();
        assert!(combined_output(&image(&world, &["pull", "--insecure", &name(tag)])).contains("pulled"));
        link.bytes() - before
    };

    // Text of 16 letters compresses to half of its size.
    let mut random = fastrand::Rng::with_seed(1);
    let data: String = (0..60_000).map(|_| random.char('a'..='p')).collect();
    for version in ["1.9", "1.10", "1.11"] {
        publish(&world, &name(version), &format!("{data} {version}"), "release");
    }
    assert!((30_000..48_000).contains(&pull("1.9")), "the module is compressed");
    assert!(pull("1.11") < 12_000, "a delta skips a version");

    registry.corrupt_packed_blobs();
    assert!(pull("1.10") > 60_000, "the blob itself replaces a damaged delta");

    let (success, output) = try_husk(&world, "bundle push --insecure --delta-from 0.1 app.tar");
    assert!(!success && output.contains("has no tag \"0.1\""), "{output}");
}
