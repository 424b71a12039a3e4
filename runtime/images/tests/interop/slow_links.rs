//! Pulls over connections that are cut, and from registries that limit the rate of requests.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use husk_core::spec::PullPolicy;
use husk_engine::Metering;
use husk_images::{ImageTable, Images, ImagesConfig, Keyring, PullContext, PullErrorKind};

use crate::interop::server::{Response, Server};
use crate::interop::support::{Image, Node, TAR, digest, insecure, module, tar};

/// Returns an image and its only layer, a module of about 100 kB.
fn big_image() -> (Image, Vec<u8>) {
    let layer = module(&"x".repeat(100_000));
    (Image::new(&[("application/wasm", "", &layer)]), layer)
}

#[test]
fn pull_continues_while_it_makes_progress() {
    let (image, layer) = big_image();
    let server = Server::start(move |request| image.serve(request).cut_after(10_000));
    Node::new().pull(&server.name()).expect("pulled");
    assert_eq!(server.requests(&digest(&layer)).len(), 11);
}

#[test]
fn pull_ends_without_progress() {
    let (image, layer) = big_image();
    let (name, whole) = (digest(&layer), layer.clone());
    // The server ignores ranges, so each attempt brings the same bytes.
    let server = Server::start(move |request| match request.has(&name) {
        true => Response::new(200, &*whole).cut_after(10_000),
        false => image.serve(request),
    });
    assert_eq!(Node::new().pull(&server.name()).expect_err("failed").why, PullErrorKind::Away);
    assert_eq!(server.requests(&digest(&layer)).len(), 5);
}

#[test]
fn corrupt_blob_on_a_cut_link_is_tried_twice() {
    let (mut image, layer) = big_image();
    image.blobs.get_mut(&digest(&layer)).expect("the layer")[500] ^= 1;
    let server = Server::start(move |request| image.serve(request).cut_after(60_000));
    let failure = Node::new().pull(&server.name()).expect_err("failed");
    assert!(failure.message.contains("it was damaged or changed"), "{failure}");
    assert_eq!(server.requests(&digest(&layer)).len(), 4);
}

#[test]
fn cut_manifest_is_requested_again() {
    let (image, mut limits) = (Image::module("app"), vec![10, 0]);
    let server = Server::start(move |request| match request.has("/manifests/") {
        true => image.serve(request).cut_after(limits.pop().unwrap_or(usize::MAX)),
        false => image.serve(request),
    });
    Node::new().pull(&server.name()).expect("pulled");
    assert_eq!(server.requests("/manifests/").len(), 3);
}

#[test]
fn finished_layers_survive_a_failed_pull() {
    let layers = [tar(&[("one", b"1")]), tar(&[("two", b"2")]), tar(&[("app.wasm", &module("app"))])];
    let [intact, damaged, last] = layers.each_ref().map(|layer| digest(layer));
    let image = Image::new(&layers.each_ref().map(|layer| (TAR, "", &**layer)));
    let is_broken = Arc::new(AtomicBool::new(true));
    let fails = is_broken.clone();
    let server = Server::start(move |request| match request.has(&last) && fails.load(Ordering::SeqCst) {
        true => Response::new(404, ""),
        false => image.serve(request),
    });
    let node = Node::new();
    for _ in 0..2 {
        node.pull(&server.name()).expect_err("failed");
    }
    let partial = node.path("data/images/partial");
    fs::write(partial.join(format!("{}.done", &damaged[7..])), "lost in a power cut").expect("written");
    is_broken.store(false, Ordering::SeqCst);
    node.pull(&server.name()).expect("pulled");
    assert_eq!([intact, damaged].map(|layer| server.requests(&layer).len()), [1, 2]);
    assert_eq!(fs::read_dir(partial).expect("readable").count(), 0);
}

#[test]
fn short_retry_after_is_awaited() {
    let (image, mut is_limited) = (Image::module("app"), false);
    let server = Server::start(move |request| {
        is_limited = !is_limited && request.has("/team/");
        if is_limited { Response::new(429, "").header("Retry-After", "0") } else { image.serve(request) }
    });
    Node::new().pull(&server.name()).expect("pulled");
    assert_eq!(server.requests("/team/").len(), 6);
}

#[tokio::test]
async fn long_retry_after_suspends_pulls() {
    for delay in ["600", "Sun, 06 Nov 1994 08:10:00 GMT"] {
        let server = Server::start(move |_| {
            Response::new(429, "").header("Date", "Sun, 06 Nov 1994 08:00:00 GMT").header("Retry-After", delay)
        });
        let (node, name) = (Node::new(), server.name());
        let config = ImagesConfig { registries: Some(insecure(&name)), ..ImagesConfig::default() };
        let images =
            Images::new(ImageTable::new([]), config, &node.path("data"), Metering::default(), Default::default());
        let context = PullContext::with(Keyring::default());
        for _ in 0..3 {
            let error = images
                .ensure(&name, None, &node.path("pods"), PullPolicy::Always, &context, &mut None)
                .await
                .expect_err("failed");
            assert!(error.message.contains("status 429; it accepts requests again after 600 s"), "{error}");
        }
        assert_eq!(server.requests("/manifests/").len(), 1);
    }
}

#[test]
fn blob_in_an_error_response_is_not_quoted() {
    let image = Image::module("app");
    let server =
        Server::start(
            move |request| if request.has("/blobs/") { Response::new(400, "SECRET") } else { image.serve(request) },
        );
    let failure = Node::new().pull(&server.name()).expect_err("failed");
    assert!(failure.message.ends_with("responded with status 400"), "{failure}");
}
