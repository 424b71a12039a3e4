//! Archives in Docker's format, and compressed archives.

use std::fs;

use husk_core::spec::PullPolicy;
use husk_engine::Metering;
use husk_images::{ImageSource, ImageTable, Images, ImagesConfig, Keyring, PullContext};
use serde_json::{Value, json};

use crate::interop::support::{Image, Node, digest, gzip, module, tar, zstd};

/// Returns an archive as `docker save` writes it, with a repeated layer as a link. `pack` encodes the layer.
fn docker_archive(tags: &Value, pack: fn(&[u8]) -> Vec<u8>, more: &[(&str, &[u8])]) -> Vec<u8> {
    let layer = tar(&[("app.wasm", &module("app")), ("data", &[7; 100_000])]);
    let config =
        json!({"config": {"Entrypoint": ["/app.wasm"]}, "rootfs": {"diff_ids": [digest(&layer), digest(&layer)]}});
    let config = config.to_string();
    let config_name = format!("{}.json", &digest(config.as_bytes())[7..]);
    let list =
        json!([{"Config": config_name, "RepoTags": tags, "Layers": ["one/layer.tar", "two/layer.tar"]}]).to_string();
    let members = [
        ("one/layer.tar", &*pack(&layer)),
        ("two/layer.tar -> ../one/layer.tar", b""),
        (&config_name, config.as_bytes()),
        ("manifest.json", list.as_bytes()),
    ];
    tar(&[&members, more].concat())
}

fn tagged_archive() -> Vec<u8> {
    docker_archive(&json!(["app:1", "ex.test/a:2"]), <[u8]>::to_vec, &[])
}

#[test]
fn docker_archive_is_imported_with_its_tags() {
    let plain = tagged_archive();
    let packed_layers = docker_archive(&json!(["app:1", "ex.test/a:2"]), gzip, &[]);
    for bytes in [gzip(&plain), zstd(&plain), plain, packed_layers] {
        let node = Node::new();
        let imported = node.import_file("saved", &bytes).expect("imported");
        assert_eq!(node.names(), ["docker.io/library/app:1", "ex.test/a:2"]);
        assert!(fs::read(node.root(&imported).join("data")).expect("unpacked") == [7; 100_000]);
    }
}

#[test]
fn untagged_image_is_named_after_the_archive() {
    for more in [&[][..], &[("index.json", &br#"{"schemaVersion":2,"manifests":null}"#[..])]] {
        let archive = gzip(&docker_archive(&Value::Null, <[u8]>::to_vec, more));
        let imported = Node::new().import_file("web.tar.gz", &archive).expect("imported");
        assert_eq!(imported.names, ["docker.io/library/web:latest"]);
    }
}

#[test]
fn damaged_archive_is_rejected() {
    let whole = tagged_archive();
    let changed = |text: &[u8]| {
        let mut bytes = whole.clone();
        bytes[whole.windows(text.len()).position(|window| window == text).expect("found")] ^= 1;
        bytes
    };
    let packed = gzip(&whole);
    for (bytes, expected) in [
        (changed(&[7; 600]), "it was damaged or changed"),
        (changed(b"Entrypoint"), "it was damaged or changed"),
        (changed(b"two/layer.tar\""), "`uwo/layer.tar` is missing"),
        (packed[..packed.len() / 2].to_vec(), "invalid or truncated tar file"),
        (packed[..packed.len() - 2].to_vec(), "invalid or truncated tar file"),
    ] {
        let node = Node::new();
        let error = node.import_file("saved.tgz", &bytes).expect_err(expected);
        assert!(error.contains(expected) && node.names().is_empty(), "{error}");
    }
}

#[tokio::test]
async fn sources_contain_compressed_archives() {
    let node = Node::new();
    node.file("stick/saved.tgz", &gzip(&tagged_archive()));
    node.file("stick/one.tar.gz", &gzip(&Image::module("one").archive("1.0")));
    node.file("stick/two.tar.zst", &zstd(&Image::module("two").archive("2.0")));
    let config = ImagesConfig { sources: vec![ImageSource::Folder(node.path("stick"))], ..ImagesConfig::default() };
    let images = Images::new(ImageTable::new([]), config, &node.path("data"), Metering::default(), Default::default());
    let context = PullContext::with(Keyring::default());
    for name in ["ex.test/a:2", "one:1.0", "two:2.0"] {
        images.ensure(name, None, &node.path("pods"), PullPolicy::IfNotPresent, &context, &mut None).await.expect(name);
    }
    assert_eq!(node.names(), ["docker.io/library/one:1.0", "docker.io/library/two:2.0", "ex.test/a:2"]);
}

#[test]
fn compressed_layers_match_their_diff_ids() {
    let replaced: fn(&[u8]) -> Vec<u8> = |_| gzip(&tar(&[("app.wasm", &module("other"))]));
    for pack in [replaced, |layer| zstd(&[layer, &[0; 512]].concat())] {
        let error = Node::new().import_file("saved", &docker_archive(&Value::Null, pack, &[])).expect_err("refused");
        assert!(error.contains("it was damaged or changed"), "{error}");
    }
}

#[test]
fn docker_archive_lists_are_limited() {
    let image = |tags: Vec<String>, layers: Vec<String>| json!({"Config": "c", "RepoTags": tags, "Layers": layers});
    let names = |range: std::ops::Range<u32>| range.map(|n| format!("n{n}")).collect::<Vec<_>>();
    for (list, expected) in [
        (vec![image(vec![], vec!["l".into(); 100_000])], "more than 256 layers"),
        (vec![image(vec![], vec![]); 501], "more than 500 images"),
        (vec![image(names(0..501), vec![])], "more than 500 tags"),
        (vec![image(vec![], names(0..256)), image(vec![], names(256..501))], "more than 500 layers"),
        (vec![image(vec![], names(0..1))], "1 layers and 0 diff_ids"),
    ] {
        let archive = tar(&[("c", b"{}"), ("manifest.json", json!(list).to_string().as_bytes())]);
        let error = Node::new().import_file("saved.tgz", &gzip(&archive)).expect_err(expected);
        assert!(error.contains(expected), "{error}");
    }
}
