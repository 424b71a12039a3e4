//! Tests for building bundles from manifests and images.

use std::fs;

use husk_engine::{Metering, Target};
use husk_images::ImageTable;
use husk_images::bundle::{self, BuildOptions, Bundle, BundleError, Plan, Trust, sign};

use crate::bundles::support::{Fixture, fake_compile, file, key, pod};

#[test]
fn build_is_reproducible_as_tar_and_directory() {
    let fixture = Fixture::new();
    let first = fixture.build_for("a.tar", &["one", "two"], &[Target::Aarch64, Target::Pulley32]);
    let again = fixture.build_for("b.tar", &["two", "one"], &[Target::Aarch64, Target::Pulley32]);
    assert!(fs::read(&first).expect("read") == fs::read(&again).expect("read"));
    let dir = fixture.build_for("c", &["one", "two"], &[Target::Aarch64, Target::Pulley32]);
    let digest = |path| Bundle::open(path).expect("a bundle").digest();
    assert_eq!(digest(&first), digest(&dir));
    // For a given time, signing is reproducible too, and idempotent.
    let keys = [key().0];
    for path in [&first, &again, &again] {
        bundle::sign_with(path, &keys, "2030-01-01T00:00:00Z".parse().ok()).expect("signed");
    }
    assert!(fs::read(&first).expect("read") == fs::read(&again).expect("read"));
}

#[test]
fn summary_lists_pods_images_and_signatures() {
    let fixture = Fixture::new();
    let path = fixture.build_for("edge.tar", &["one", "two"], &[Target::Riscv64]);
    let (key, trust) = key();
    let id = sign(&path, &key).expect("signed");
    let summary = Bundle::open(&path).expect("whole").summary(&trust).expect("right");
    assert_eq!(summary.name, "edge");
    assert_eq!(
        summary.pods.iter().map(|file| (&*file.file, &*file.pods[0])).collect::<Vec<_>>(),
        [("one.yaml", "default/one"), ("two.yaml", "default/two")]
    );
    let images: Vec<_> = summary.images.iter().map(|image| (&*image.name, &*image.code[0].target)).collect();
    assert_eq!(images, [("docker.io/library/one:latest", "riscv64"), ("docker.io/library/two:latest", "riscv64")]);
    assert_eq!(summary.signatures.iter().map(|known| (known.key, known.is_trusted)).collect::<Vec<_>>(), [(id, true)]);
    let unknown = Bundle::open(&path).expect("whole").summary(&Trust::default()).expect("right");
    assert!(!unknown.signatures[0].is_trusted);
}

#[test]
fn directory_text_and_layout_images_are_bundled() {
    let fixture = Fixture::new();
    fs::create_dir(fixture.path("tools")).expect("made");
    fs::rename(fixture.module("tool"), fixture.path("tools/tool.wasm")).expect("moved");
    fs::write(fixture.path("tools/data"), "of its own").expect("written");
    let text = r#"(module (func (export "_start")))"#;
    fs::write(fixture.path("text.wat"), text).expect("written");
    // An image from another bundle, whose precompiled code is dropped.
    let other = fixture.build_for("other.tar", &["inner"], &[Target::X86_64]);
    let table = ImageTable::new([
        ("tools".to_owned(), fixture.path("tools")),
        ("text".to_owned(), fixture.path("text.wat")),
        ("inner".to_owned(), other),
    ]);
    let pods =
        ["tools", "text", "inner"].map(|image| (file(&format!("{image}.yaml"), &pod(image, image)), fixture.path(".")));
    let targets = [Target::Aarch64];
    let metering = Metering::Epochs;
    let plan =
        Plan { name: "all", pods: pods.into(), images: &table, targets: &targets, metering, compile: &fake_compile };
    let bundle = bundle::build(plan, &BuildOptions::default(), &fixture.path("all.tar")).expect("a bundle");
    let summary = bundle.summary(&Trust::default()).expect("right");
    for image in &summary.images {
        let code: Vec<_> = image.code.iter().map(|code| (&*code.target, &*code.metering)).collect();
        assert_eq!(code, [("aarch64", "epochs")], "{}", image.name);
    }
    fixture.import(&fixture.path("all.tar"), &Trust::default()).expect("taken");
    // The text module was converted to binary.
    let manifest = fixture.store().documents(summary.images[1].digest).expect("there").0;
    assert!(summary.images[1].name.contains("text") && manifest.contains("text.wasm"), "{manifest}");
}

#[test]
fn invalid_input_is_reported_and_nothing_is_written() {
    let fixture = Fixture::new();
    let table =
        ImageTable::new([("app".to_owned(), fixture.module("app")), ("gone".to_owned(), fixture.path("gone.wasm"))]);
    let pinned = format!("app@sha256:{}", "0".repeat(64));
    type Case<'a> = (&'a str, &'a [(&'a str, String)], &'a str);
    let cases: &[Case<'_>] = &[
        (
            "edge",
            &[("a.yaml", pod("a", "app")), ("b.yaml", pod("b", "ap"))],
            "b.yaml, document 1, line 6: spec.containers[0].image: no image `ap`: map it to a file with --image ap=PATH",
        ),
        ("edge", &[("a.yaml", pod("a", "./app.wasm"))], "a path cannot be resolved on the node"),
        ("edge", &[("a.yaml", pod("a", "gone"))], "gone.wasm does not exist"),
        ("edge", &[("a.yaml", pod("a", "App"))], "couldn't parse image name"),
        ("edge", &[("a.yaml", pod("a", &pinned))], "has the digest sha256:"),
        ("edge", &[("a.yaml", "kind: Pod".into())], "apiVersion"),
        ("edge", &[("a.yaml", pod("a", "app")), ("a.yaml", pod("b", "app"))], "two files have this name"),
        ("Edge 1", &[("a.yaml", pod("a", "app"))], "`Edge 1` is not a valid bundle name"),
    ];
    for (name, files, wanted) in cases {
        let pods = files.iter().map(|(name, text)| (file(name, text), fixture.path("manifests"))).collect();
        let plan = Plan { name, pods, images: &table, targets: &[], metering: Metering::Fuel, compile: &fake_compile };
        let message = match bundle::build(plan, &BuildOptions::default(), &fixture.path("edge.tar")) {
            Ok(_) => panic!("build succeeded, expected: {wanted}"),
            Err(error) => error.to_string(),
        };
        assert!(message.contains(wanted), "{message}\ndoes not contain: {wanted}");
        assert!(!fixture.path("edge.tar").exists());
    }
    let compile = |_, _, _: &[u8]| Err("not that one".to_owned());
    let pods = vec![(file("a.yaml", &pod("a", "app")), fixture.path("."))];
    let targets = [Target::Riscv64];
    let plan =
        Plan { name: "edge", pods, images: &table, targets: &targets, metering: Metering::Fuel, compile: &compile };
    let error =
        bundle::build(plan, &BuildOptions::default(), &fixture.path("edge.tar")).err().expect("refused").to_string();
    assert!(error.contains("app.wasm: cannot be compiled for riscv64: not that one"), "{error}");
}

#[test]
fn build_overwrites_only_layouts() {
    let fixture = Fixture::new();
    fixture.build("edge", &["one"]);
    fixture.build("edge", &["two"]);
    assert!(Bundle::open(&fixture.path("edge")).is_ok());
    fs::create_dir(fixture.path("photos")).expect("made");
    fs::write(fixture.path("photos/cat.png"), "purr").expect("written");
    let table = ImageTable::new([("app".to_owned(), fixture.module("app"))]);
    for (to, wanted) in
        [("photos", "already exists and is not an OCI layout"), ("gone/edge.tar", "gone/edge.tar: No such file")]
    {
        let pods = vec![(file("a.yaml", &pod("a", "app")), fixture.path("."))];
        let plan =
            Plan { name: "edge", pods, images: &table, targets: &[], metering: Metering::Fuel, compile: &fake_compile };
        let error: BundleError =
            bundle::build(plan, &BuildOptions::default(), &fixture.path(to)).err().expect("refused");
        assert!(error.to_string().contains(wanted), "{error}");
    }
    assert_eq!(fs::read_to_string(fixture.path("photos/cat.png")).expect("there"), "purr");
    let left = fs::read_dir(fixture.path(".")).expect("listed").flatten();
    let left: Vec<_> =
        left.map(|entry| entry.file_name()).filter(|name| name.to_string_lossy().starts_with('.')).collect();
    assert!(left.is_empty(), "{left:?}");
}
