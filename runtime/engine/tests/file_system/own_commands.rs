//! Commands of the entry module that have the names of Linux programs.

use std::sync::Arc;
use std::time::Duration;

use husk_engine::ContainerConfig;

use crate::file_system::commands::{Toolbox, exec};
use crate::file_system::released::released;
use crate::file_system::support::{asks_for, from_text, start_annotated, words};

const OWN_COMMANDS: &str = "husk.dev/own-commands";

/// The exit codes that show which program has run.
const MODULE: i32 = 7;
const TOOLBOX: i32 = 0;
const NEITHER: i32 = -1;

/// Returns a module with the further `fields`. It serves if it has five arguments.
fn application(fields: &str) -> String {
    format!(
        r#"(module (import "wasi_snapshot_preview1" "args_sizes_get" (func $args (param i32 i32) (result i32)))
            (import "husk:lifecycle" "signal_wait" (func $wait (param i64) (result i32)))
            (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32))) (memory (export "memory") 1) {fields}
            (func (export "_start") (drop (call $args (i32.const 0) (i32.const 4)))
                (if (i32.eq (i32.load (i32.const 0)) (i32.const 6)) (then (drop (call $wait (i64.const -1)))))
                (call $exit (i32.const {MODULE}))))"#
    )
}

async fn check(config: ContainerConfig, annotation: Option<&str>, command: &str, expected: i32, warns: bool) {
    let (toolbox, _file) =
        from_text(r#"(module (@custom "husk-commands" "cat\ndate\nsh\nsync\ntest") (func (export "_start")))"#);
    let container =
        start_annotated(ContainerConfig { args: words(&["x"; 5]), ..config }, OWN_COMMANDS, annotation).await;
    container.set_toolbox(Arc::new(Toolbox(Some(toolbox.image))));

    let (code, message) = exec(&container, &Vec::from_iter(command.split(' '))).await;
    assert_eq!(code, expected, "{command}: {message}");
    assert!(code != NEITHER || message.contains(OWN_COMMANDS), "{message}");

    let mut warnings = container.warnings();
    let warned = warnings.wait_for(|all| !warns || !all.is_empty());
    assert!(tokio::time::timeout(Duration::from_secs(60), warned).await.is_ok(), "{command}: no warning");
    assert_eq!(asks_for(&container, OWN_COMMANDS), warns, "{command}");
}

#[tokio::test]
async fn module_and_command_select_the_program() {
    let c_strings = r#"(data (i32.const 1024) "serve\00ping\00test\00sync\00pgrep\00sh\00")"#;
    let rust_string =
        r#"(data (i32.const 1024) "servesyncstop") (func (result i32 i32) (i32.const 1029) (i32.const 4))"#;
    let inlined = "(func (result i32) (i32.const 0x636e7973))";
    let unrelated = r#"(data (i32.const 1024) "std/sync/once.rs\00fsync\00latest\00")"#;
    for (fields, command, expected, warns) in [
        ("", "ping", MODULE, true),
        ("", "test ready", MODULE, true),
        ("", "date", TOOLBOX, true),
        ("", "ping -c1 plc", NEITHER, false),
        ("", "pgrep app", NEITHER, false),
        (c_strings, "ping", MODULE, false),
        (c_strings, "pgrep app", MODULE, false),
        (c_strings, "test --quick", MODULE, false),
        (c_strings, "test -f /tmp/ready", TOOLBOX, true),
        (c_strings, "/bin/sync", TOOLBOX, false),
        (c_strings, "sh -c true", TOOLBOX, false),
        (c_strings, "sync", MODULE, true),
        (rust_string, "sync", MODULE, true),
        (inlined, "sync", MODULE, true),
        (unrelated, "sync", TOOLBOX, true),
        (unrelated, "test -f /tmp/ready", TOOLBOX, false),
        (r#"(@custom "husk-commands" "check")"#, "test", TOOLBOX, false),
    ] {
        let (config, _file) = from_text(&application(fields));
        check(config, None, command, expected, warns).await;
    }
}

#[tokio::test]
async fn module_without_arguments_has_no_commands() {
    for (command, expected) in [("ping", NEITHER), ("test", TOOLBOX), ("sync", TOOLBOX)] {
        let (config, _file) = from_text(
            r#"(module (import "husk:lifecycle" "signal_wait" (func $wait (param i64) (result i32)))
                (func (export "_start") (drop (call $wait (i64.const -1)))))"#,
        );
        check(config, None, command, expected, false).await;
    }
}

#[tokio::test]
async fn annotation_lists_all_commands() {
    for (annotation, command, expected) in [
        ("date, cat", "cat /status", MODULE),
        ("cat", "test", TOOLBOX),
        ("", "ping", NEITHER),
        ("*", "check.sh", MODULE),
    ] {
        let (config, _file) = from_text(&application(""));
        check(config, Some(annotation), command, expected, false).await;
    }
}

#[tokio::test]
async fn session_runs_only_declared_commands() {
    let named = r#"(data (i32.const 1024) "status\00ping\00")"#;
    for (fields, annotation, command, runs) in [
        (named, None, "status", false),
        (named, None, "ping", false),
        (named, Some("status"), "status", true),
        (named, Some("status"), "stauts", false),
        (r#"(@custom "husk-commands" "status")"#, None, "status", true),
    ] {
        let (config, _file) = from_text(&application(fields));
        let container =
            start_annotated(ContainerConfig { args: words(&["x"; 5]), ..config }, OWN_COMMANDS, annotation).await;
        container.set_toolbox(Arc::new(Toolbox(None)));

        let session = container.spawn(&words(&[command]), husk_engine::Streams::default()).await;
        assert_eq!(session.is_ok(), runs, "{command} with {annotation:?}");
    }
}

#[tokio::test]
async fn code_of_release_1_keeps_the_commands_that_it_names() {
    for (command, expected) in [("cat /status", MODULE), ("test -f /status", TOOLBOX)] {
        let (config, _image) = released(&application(r#"(data (i32.const 1024) "cat")"#));
        check(config, None, command, expected, false).await;
    }
}
