//! Images that are pinned by the digest of their index, and checks of unchanged tags.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use husk_core::spec::PullPolicy;
use husk_engine::Metering;
use husk_images::bundle::{self, BuildOptions, BundleError, ForNode, Plan, PodFile, PrivateKey, Trust};
use husk_images::{ImageSource, ImageTable, Images, ImagesConfig, Keyring, PullContext};

use crate::interop::server::{Response, Server};
use crate::interop::support::{Image, Node, TAR, module};

fn pinned(image: &Image) -> String {
    format!("ex.test/a@{}", image.digest())
}

/// Builds a bundle directory with one pod that uses the name, from an archive of the image.
fn build_bundle(node: &Node, name: &str, image: &Image) -> Result<PathBuf, BundleError> {
    let text = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: a}}\nspec: {{containers: [{{name: a, image: '{name}'}}]}}\n"
    );
    let images = ImageTable::new([(name.to_owned(), node.file("a.tar", &image.archive("ex.test/a:1")))]);
    let pods = vec![(PodFile { name: "a.yaml".into(), text }, node.path("."))];
    let compile = |_, _, _: &[u8]| Err("there is no target".into());
    let plan = Plan { name: "edge", pods, images: &images, targets: &[], metering: Metering::Fuel, compile: &compile };
    bundle::build(plan, &BuildOptions::default(), &node.path("bundle.tar")).map(|bundle| bundle.path().to_owned())
}

#[test]
fn imported_image_is_found_by_its_index() {
    let (node, inner) = (Node::new(), Image::module("app").in_index());
    let outer = inner.clone().in_index();
    let imported = node.import(&outer).expect("imported");
    for image in [&inner, &outer] {
        assert_eq!(node.store().find(&pinned(image)).expect("found").digest, imported.digest);
    }
    assert_eq!(node.names(), ["ex.test/a:1"]);
    let full = ImagesConfig {
        high_threshold_percent: 0,
        low_threshold_percent: 0,
        minimum_age: Duration::ZERO,
        ..ImagesConfig::default()
    };
    assert_eq!(node.store().collect(&full, &BTreeSet::from([pinned(&outer)])).expect("collected").removed, []);
    node.store().remove("ex.test/a:1").expect("removed");
    assert!(node.store().list().expect("a list").is_empty());
}

#[tokio::test]
async fn pinned_image_outlives_its_source() {
    let (node, image) = (Node::new(), Image::module("app").in_index());
    let stick = node.file("stick/a.tar", &image.archive("ex.test/a:1"));
    let config = ImagesConfig { sources: vec![ImageSource::Folder(node.path("stick"))], ..ImagesConfig::default() };
    let images = Images::new(ImageTable::new([]), config, &node.path("data"), Metering::default(), Default::default());
    let (name, base, context) = (pinned(&image), node.path("pods"), PullContext::with(Keyring::default()));
    images.ensure(&name, None, &base, PullPolicy::IfNotPresent, &context, &mut None).await.expect("pulled");
    fs::remove_file(stick).expect("removed");
    images.ensure(&name, None, &base, PullPolicy::Never, &context, &mut None).await.expect("stored");
}

#[test]
fn bundle_carries_a_pinned_index() {
    let (node, image) = (Node::new(), Image::module("app").in_index());
    let path = build_bundle(&node, &pinned(&image), &image).expect("built");
    bundle::sign(&path, &PrivateKey::generate().expect("a key")).expect("signed");
    bundle::take(&path, &node.path("data"), &Trust::default(), &ForNode::default()).expect("imported");
    node.store().find(&pinned(&image)).expect("found");

    let other = pinned(&Image::module("other").in_index());
    let error = build_bundle(&node, &other, &image).expect_err("refused").to_string();
    assert!(error.contains("has the digest"), "{error}");
}

#[test]
fn oras_artifact_is_bundled() {
    let image = Image::with_config("application/vnd.oci.empty.v1+json", b"{}", &[(TAR, "app.wasm", &module("app"))]);
    let node = Node::new();
    let path = build_bundle(&node, "ex.test/a:1", &image).expect("built");
    bundle::take(&path, &node.path("data"), &Trust::default(), &ForNode::default()).expect("imported");
    assert_eq!(node.names(), ["ex.test/a:1"]);
}

#[test]
fn unchanged_tag_is_checked_by_head() {
    for wrap in [std::convert::identity, Image::in_index] {
        let current = Arc::new(Mutex::new(wrap(Image::module("old"))));
        let served = current.clone();
        let (node, server) = (Node::new(), Server::start(move |request| served.lock().expect("locked").serve(request)));
        let old = node.pull(&server.name()).expect("pulled");
        let gets = server.requests("GET /v2/team").len();
        assert_eq!(node.pull(&server.name()).expect("checked"), old);
        assert_eq!((server.requests("GET /v2/team").len(), server.requests("HEAD ").len()), (gets, 1));
        let top = current.lock().expect("locked").digest().to_owned();
        assert_eq!(node.store().find(&format!("{}/team/app@{top}", server.host)).expect("found").digest, old.digest);

        *current.lock().expect("locked") = wrap(Image::module("new"));
        assert_ne!(node.pull(&server.name()).expect("updated").digest, old.digest);
    }
}

#[test]
fn get_replaces_an_unsupported_head() {
    for status in [200, 405] {
        let image = Image::module("app");
        let server = Server::start(
            move |request| if request.has("HEAD ") { Response::new(status, "") } else { image.serve(request) },
        );
        let node = Node::new();
        assert_eq!(node.pull(&server.name()).expect("pulled"), node.pull(&server.name()).expect("checked"));
        assert_eq!(server.requests("GET /v2/team/app/manifests").len(), 2);
    }
}
