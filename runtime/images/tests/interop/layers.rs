//! Layer formats, whiteouts and links.

use std::fs;

use husk_images::ImageTable;
use husk_images::bundle::{self, BuildOptions, Plan, PodFile};
use serde_json::json;

use crate::interop::support::{CONFIG, Image, Node, TAR, gzip, module, tar, zstd};

const ZSTD: &str = "application/vnd.oci.image.layer.v1.tar+zstd";
const GZIP: &str = "application/vnd.oci.image.layer.v1.tar+gzip";

/// Imports an image with a module and these layers, and returns the paths of its other regular files.
fn files(layers: &[&[&str]]) -> Result<Vec<String>, String> {
    let layer = |names: &&[&str]| tar(&names.iter().map(|name| (*name, &b""[..])).collect::<Vec<_>>());
    let tars: Vec<_> = layers.iter().map(layer).chain([tar(&[("app.wasm", &module("app"))])]).collect();
    let node = Node::new();
    let root = node.root(&node.import(&Image::new(&tars.iter().map(|tar| (TAR, "", &**tar)).collect::<Vec<_>>()))?);
    let (mut dirs, mut files) = (vec![root.clone()], Vec::new());
    while let Some(dir) = dirs.pop() {
        for path in fs::read_dir(dir).expect("readable").map(|entry| entry.expect("readable").path()) {
            match (path.is_symlink(), path.is_dir()) {
                (true, _) => {}
                (_, true) => dirs.push(path),
                _ => files.push(path.strip_prefix(&root).expect("inside").display().to_string()),
            }
        }
    }
    files.retain(|file| file != "app.wasm");
    files.sort();
    Ok(files)
}

#[test]
fn compression_is_detected_from_content() {
    let layer = tar(&[("app.wasm", &module("app")), ("data", &[7; 300_000])]);
    let skippable = b"\x50\x2a\x4d\x18\x03\0\0\0toc".to_vec();
    let chunked = [zstd(&layer[..700]), skippable.clone(), zstd(&layer[700..]), skippable].concat();
    for (media_type, bytes) in
        [(ZSTD, zstd(&layer)), (ZSTD, chunked), (GZIP, zstd(&layer)), (GZIP, layer.clone()), (TAR, gzip(&layer))]
    {
        let node = Node::new();
        let imported = node.import(&Image::new(&[(media_type, "", &bytes)])).expect(media_type);
        assert!(fs::read(node.root(&imported).join("data")).expect("unpacked") == [7; 300_000]);
    }
}

#[test]
fn bad_zstd_is_rejected() {
    let whole = zstd(&tar(&[("app.wasm", &module("app"))]));
    let gigabyte_window = b"\x28\xb5\x2f\xfd\x00\xa0\x01\0\0";
    for (bytes, expected) in [
        (&whole[..whole.len() - 5], "corrupt or truncated zstd stream"),
        (gigabyte_window, "the zstd window exceeds 128 MiB"),
    ] {
        let error = Node::new().import(&Image::new(&[(ZSTD, "", bytes)])).expect_err(expected);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn module_is_accepted_under_each_tools_type() {
    for (media_type, title) in [
        ("application/vnd.bytecodealliance.wasm.component.layer.v0+wasm", ""),
        ("application/vnd.w3c.wasm.module.v1+wasm", ""),
        ("application/octet-stream", "app.wasm"),
        (TAR, "app.wasm"),
        (TAR, "../app.wasm"),
        (TAR, "app"),
        (TAR, ""),
    ] {
        let result = Node::new().import(&Image::new(&[(media_type, title, &module("app"))]));
        assert!(result.is_ok(), "{media_type} {title}: {result:?}");
    }
}

#[test]
fn pushed_files_keep_their_paths() {
    let (node, packed) = (Node::new(), gzip(b"not an archive"));
    let layers = [
        (TAR, "out/app.wasm", &*module("app")),
        (TAR, "tool.wasm", &module("tool")),
        (TAR, "static/index.html", b"<p>"),
        (TAR, "empty", b""),
        (TAR, "data.gz", &packed),
        (TAR, "seed.tar", &tar(&[("a", b"a")])),
        (TAR, "seed.tar.gz", &gzip(&tar(&[("b", b"b")]))),
        ("application/json", "settings.json", b"[1]"),
    ];
    let root = node.root(&node.import(&Image::new(&layers)).expect("imported"));
    for (_, title, content) in layers {
        assert_eq!(fs::read(root.join(title)).expect(title), content);
    }
}

#[test]
fn directories_and_typed_layers_are_unpacked() {
    let (app, seed) = (module("app"), tar(&[("seed/a", b"a")]));
    let marked = |manifest: &mut serde_json::Value| {
        manifest["layers"][1]["annotations"]["io.deis.oras.content.unpack"] = json!("true");
    };
    for image in [
        Image::new(&[(TAR, "app.wasm", &app), (GZIP, "seed", &gzip(&seed))]).edited(marked),
        Image::new(&[(TAR, "app.wasm", &app), (TAR, "seed", &gzip(&seed))]).edited(marked),
        Image::new(&[("application/wasm", "app.wasm", &app), (TAR, "seed.tar", &seed)]),
        Image::new(&[(TAR, "root.tar", &tar(&[("app.wasm", &app), ("seed/a", b"a")]))]),
    ] {
        let node = Node::new();
        let root = node.root(&node.import(&image).expect("imported"));
        assert_eq!(fs::read(root.join("seed/a")).expect("unpacked"), b"a");
    }
}

#[test]
fn pushed_artifact_is_bundled() {
    let layers = [(TAR, "app.wasm", &*module("app")), ("application/json", "cfg.json", b"{}")];
    let (node, image) = (Node::new(), Image::with_config("application/vnd.acme.config", b"?", &layers));
    let images = ImageTable::new([("ex.test/a:1".to_owned(), node.file("a.tar", &image.archive("ex.test/a:1")))]);
    let text =
        "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: c, image: 'ex.test/a:1'}]}}";
    let plan = Plan {
        name: "edge",
        pods: vec![(PodFile { name: "p.yaml".into(), text: text.into() }, node.path(""))],
        images: &images,
        targets: &[],
        metering: husk_engine::Metering::default(),
        compile: &|_, _, _| Err("no target".into()),
    };
    let summary = bundle::build(plan, &BuildOptions::default(), &node.path("edge.tar"))
        .expect("built")
        .summary(&bundle::Trust::default());
    assert_eq!(summary.expect("valid").images[0].name, "ex.test/a:1");
}

#[test]
fn declared_sizes_are_verified() {
    let image = Image::new(&[(TAR, "", &tar(&[("app.wasm", &module("app"))]))]);
    let (empty, stocked) = (Node::new(), Node::new());
    stocked.import(&image).expect("imported");
    let sized =
        |pointer, size: u64| image.clone().edited(|json| *json.pointer_mut(pointer).expect("set") = size.into());
    let mut wrong_entry = image.clone();
    wrong_entry.top["size"] = json!(7);
    for image in [sized("/layers/0/size", u64::MAX), sized("/config/size", 1), sized("/config/size", 3), wrong_entry] {
        for node in [&empty, &stocked] {
            let error = node.import(&image).expect_err("refused");
            assert!(error.contains("are declared"), "{error}");
        }
    }
}

#[test]
fn other_artifacts_are_rejected_by_type() {
    let error = Node::new().import(&Image::new(&[("application/spdx+json", "sbom.json", b"{}")])).expect_err("refused");
    assert!(error.contains("a layer has the media type `application/spdx+json`"), "{error}");
}

#[test]
fn unknown_config_is_not_parsed() {
    for config in [&b""[..], b"\xff not JSON", br#"{"config": 5}"#] {
        let image = Image::with_config("application/vnd.acme.config", config, &[(TAR, "app.wasm", &module("app"))]);
        Node::new().import(&image).expect("imported");
    }
}

#[test]
fn whiteouts_spare_their_own_layer() {
    let lower: &[&str] = &["a/old", "a/sub/old", "a/gone/old", "b"];
    for upper in [
        &["a/new", "a/sub/new", "a/.wh..wh..opq"],
        &["a/.wh..wh..opq", "a/new", "a/sub/new"],
        &["a/new", "a/sub/new", ".wh.a"],
        &[".wh.a", "a/new", "a/sub/new"],
    ] {
        assert_eq!(files(&[lower, upper]).expect("imported"), ["a/new", "a/sub/new", "b"], "{upper:?}");
    }
    assert_eq!(files(&[&["a", "b"], &["a", ".wh.a", ".wh.b"]]).expect("imported"), ["a"]);
    assert_eq!(files(&[&["a"], &["a", "b"], &[".wh.a"]]).expect("imported"), ["b"]);
}

#[test]
fn links_are_followed_within_the_root() {
    for link in ["bin -> usr/bin", "bin -> /usr/bin", "bin -> ../../../usr/./lib/../bin/"] {
        let lower: &[&str] = &["usr/bin/old", link];
        assert_eq!(files(&[lower, &["bin/new", "bin/.wh.old"]]).expect(link), ["usr/bin/new"]);
        assert_eq!(files(&[lower, &["bin/new", "usr/bin/.wh..wh..opq"]]).expect(link), ["usr/bin/new"]);
    }
    assert_eq!(files(&[&["bin -> usr/bin"], &["bin/new"]]).expect("imported"), ["usr/bin/new"]);
    assert_eq!(files(&[&["usr/", "bin -> usr"], &["bin/", "bin/new"]]).expect("imported"), ["bin/new"]);
    let error = files(&[&["a -> b", "b -> a"], &["a/new"]]).expect_err("a loop");
    assert!(error.contains("`a/new`") && error.contains("os error 40"), "{error}");
}

#[test]
fn absolute_link_stays_in_the_image() {
    let outside = Node::new();
    let victim = outside.file("victim", b"untouched");
    let link = format!("d -> {}", outside.path("").display());
    let written = files(&[&[&link], &["d/victim"]]).expect("imported");
    assert_eq!(written, [victim.to_string_lossy().trim_start_matches('/')]);
    assert_eq!(fs::read(victim).expect("there"), b"untouched");
}

#[test]
fn errors_never_quote_a_blob() {
    let secret = b"SECRET\x1b[2J".repeat(200);
    let valid = tar(&[("app.wasm", &module("app"))]);
    let second_header = [&valid[..valid.len() - 1024], &secret].concat();
    let layer = |media_type, bytes: &[u8]| Image::new(&[(media_type, "", bytes)]);
    let config = |text: &[u8]| Image::with_config(CONFIG, text, &[(TAR, "", &valid)]);
    let node = Node::new();
    let results = [
        layer(TAR, &secret),
        layer(TAR, &second_header),
        layer(GZIP, &gzip(&second_header)),
        layer(ZSTD, &[&b"\x28\xb5\x2f\xfd"[..], &secret].concat()),
        layer("application/wasm", &secret),
        layer("application/wasm", b"(module (func call $SECRET))"),
        config(br#"{"config": {"Env": "SECRET"}}"#),
        config(&secret),
        layer(TAR, &tar(&[("app.wasm", &module("app")), ("entrypoint", &secret)])),
    ]
    .map(|image| node.import(&image));
    for result in results.into_iter().chain([node.import_file("broken.tar", &second_header)]) {
        let error = result.expect_err("refused");
        assert!(!error.contains("SECRET") && !error.contains("53 45") && !error.contains(char::is_control), "{error}");
    }
}
