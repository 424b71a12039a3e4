//! Programs that select preopened directories by position, in the order of either release.

use std::fs;

use husk_core::io::Outcome;
use husk_engine::{ContainerConfig, Conventions, Mount};

use crate::file_system::released::released;
use crate::file_system::support::{
    PATH_TOOLS, READS_NAMES, asks_for, config, from_text, start, start_annotated, tree, with_path, words,
};

const ORDER: &str = "husk.dev/preopen-order";

/// Returns a module that creates files, each given as `DESCRIPTOR:PATH`.
fn creates(imports: &str, files: &str) -> String {
    let create = |file: &str| {
        let (fd, path) = file.split_once(':').expect("a colon");
        let address = files.find(file).expect("a part") + 2;
        format!(
            "(if (call $open (i32.const {fd}) (i32.const {address}) (i32.const {}) (i32.const 1) (i32.const 0)) (then unreachable))",
            path.len()
        )
    };
    with_path(imports, files, &files.split(' ').map(create).collect::<String>())
}

/// Runs a container with the volumes `/one` and `/two`. Returns their files, followed by `!` if there is a warning.
async fn run(mut config: ContainerConfig, order: Option<&str>) -> String {
    let host = tree(&["one/", "two/", "account/"]);
    let mounts = [("one", "/one"), ("two", "/two"), ("account", Mount::SERVICE_ACCOUNT_DIR)];
    config.mounts = mounts.map(|(name, guest)| Mount::new(host.path().join(name), guest, name == "account")).into();
    let container = start_annotated(config, ORDER, order).await;
    assert_eq!(container.wait().await, Outcome::Code(0), "{:?}", container.detail());

    let entries = ["one", "two"].into_iter().flat_map(|name| fs::read_dir(host.path().join(name)).expect("listed"));
    let mut found: Vec<String> = entries
        .flatten()
        .map(|entry| entry.path().strip_prefix(&host).expect("inside").display().to_string())
        .collect();
    found.sort();
    found.extend(asks_for(&container, ORDER).then(|| "!".into()));
    found.join(" ")
}

#[tokio::test]
async fn descriptors_and_paths_select_the_order() {
    for (files, expected) in [
        // Release 1.
        ("3:a", "one/a !"),
        ("3:a 4:b", "one/a two/b !"),
        ("4:b 3:a", "one/a two/b !"),
        // Release 2.
        ("3:one/a 3:/two/b 3:tmp/c 3:/d", "one/a two/b"),
        ("4:a 5:b", "one/a two/b"),
        ("4:a", "one/a !"),
        ("3:scratch 3:/one/a", "one/a !"),
        ("3:scratch 4:a 5:b", "one/a two/b !"),
        ("3:two/b 4:a", "one/a two/b !"),
    ] {
        let (config, _file) = from_text(&creates("", files));
        assert_eq!(run(config, None).await, expected, "{files}");
    }
}

#[tokio::test]
async fn annotation_settles_an_ambiguous_module() {
    for (imports, working_dir) in [(READS_NAMES, None), ("", Some("/app"))] {
        for (order, expected) in
            [(None, "one/b !"), (Some("RootFirst"), "one/b"), (Some("VolumesFirst"), "one/a two/b")]
        {
            let (mut config, _file) = from_text(&creates(imports, "3:a 4:b"));
            config.working_dir = working_dir.map(String::from);
            assert_eq!(run(config, order).await, expected, "{order:?} {working_dir:?}");
        }
    }
}

#[test]
fn unknown_order_is_rejected() {
    let error = Conventions::from_annotations(&[(ORDER.into(), "Old".into())].into(), "app").expect_err("invalid");
    assert!(error.to_string().ends_with("use RootFirst or VolumesFirst"), "{error}");
}

#[tokio::test]
async fn code_of_release_1_gets_its_order() {
    for imports in ["", READS_NAMES] {
        let (config, _image) = released(&creates(imports, "3:first 4:second 5:tmp/root"));
        assert_eq!(run(config, None).await, "one/first two/second");
    }
}

#[tokio::test]
async fn order_does_not_affect_programs_that_use_names() {
    for guest in PATH_TOOLS {
        for (order, working_dir) in [(None, "/"), (Some("VolumesFirst"), "/"), (Some("VolumesFirst"), "/app")] {
            let args = words(&["write:/one/a", "write:/two/b", "write:/c", "write:d"]);
            let config = ContainerConfig { args, working_dir: Some(working_dir.into()), ..config(guest) };
            assert_eq!(run(config, order).await, "one/a two/b", "{guest} {order:?}");
        }
    }
}

#[tokio::test]
async fn first_preopen_of_a_component_is_the_volume() {
    for (order, expected) in [(None, "one/out !"), (Some("RootFirst"), ""), (Some("VolumesFirst"), "one/out")] {
        assert_eq!(run(config("first-preopen"), order).await, expected, "{order:?}");
    }
}

#[tokio::test]
async fn read_only_volume_is_read_and_listed_but_not_written() {
    let readdir =
        r#"(import "wasi_snapshot_preview1" "fd_readdir" (func $list (param i32 i32 i32 i64 i32) (result i32)))"#;
    let body =
        "(if (call $open (i32.const 3) (i32.const 0) (i32.const 1) (i32.const 0) (i32.const 0)) (then unreachable))
        (if (call $open (i32.const 3) (i32.const 1) (i32.const 1) (i32.const 1) (i32.const 0)) (then unreachable))
        (drop (call $list (i32.const 3) (i32.const 128) (i32.const 100) (i64.const 2) (i32.const 64)))
        (call $exit (i32.load8_u (i32.const 152)))";
    let (mut config, _file) = from_text(&with_path(readdir, "xy", body));
    let volume = tree(&["x="]);
    config.mounts = vec![Mount::new(volume.path(), "/config", true)];
    assert_eq!(start(config).await.wait().await, Outcome::Code(b'x'.into()));
}

/// The image's module is a placeholder, so only the code can supply the evidence.
#[cfg(feature = "cross")]
#[tokio::test]
async fn precompiled_code_keeps_the_evidence() {
    let module = wat::parse_str(creates("", "4:b 3:a")).expect("valid");
    let metering = husk_engine::EngineConfig::default().metering;
    let code = husk_engine::CrossCompiler::default()
        .compile(husk_engine::Target::here(), metering, &module)
        .expect("compiled");
    let (config, _image) =
        crate::file_system::released::with_code(wat::parse_str("(module $placeholder)").expect("valid"), code);
    assert_eq!(run(config, None).await, "one/a two/b !");
}
