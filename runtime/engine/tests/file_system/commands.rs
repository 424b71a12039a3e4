//! The program that a container or an exec runs.

use std::fs;
use std::sync::Arc;

use husk_core::io::Outcome;
use husk_engine::{Container, ContainerConfig, Image, ImageConfig, Log, Mount, ToolboxSource};

use crate::file_system::support::{ENGINE, config, guest_path, layered, output, start, tree, words};

#[derive(Debug)]
pub(crate) struct Toolbox(pub(crate) Option<Image>);

#[async_trait::async_trait]
impl ToolboxSource for Toolbox {
    async fn toolbox(&self) -> Option<Image> {
        self.0.clone()
    }
}

async fn start_with_toolbox(config: ContainerConfig) -> Container {
    let container = start(config).await;
    container.set_toolbox(Arc::new(Toolbox(Some(self::config("toolbox").image))));
    container
}

pub(crate) async fn exec(container: &Container, command: &[&str]) -> (i32, String) {
    match container.exec(&words(command)).await {
        Ok(mut exec) => {
            let done = exec.wait().await;
            (done.outcome.exit_code(), String::from_utf8_lossy(&done.output).trim().into())
        }
        Err(error) => (-1, error.to_string()),
    }
}

#[tokio::test]
async fn missing_commands_run_in_the_toolbox() {
    let (mut config, _image) =
        layered("pause", &["srv/page=text", "bin/ready=#!/usr/bin/env sh\necho ready $1", "tool=#!/bin/perl"]);
    let scripts = tree(&["check.sh=echo checked"]);
    config.mounts = vec![Mount::new(scripts.path(), "/scripts", true)];
    (config.working_dir, config.env) = (Some("/srv".into()), vec![("WORD".into(), "edge".into())]);
    let container = start_with_toolbox(config).await;
    for (command, expected) in [
        (&["cat", "page"][..], "text"),
        (&["/bin/sh", "-c", "echo $WORD > note"], ""),
        (&["busybox", "cat", "/srv/note"], "edge"),
        (&["bash", "-c", "[[ -f note ]]"], ""),
        (&["/bin/ready", "now"], "ready now"),
        (&["ready", "on PATH"], "ready on PATH"),
        (&["../scripts/check.sh"], "checked"),
    ] {
        assert_eq!(exec(&container, command).await, (0, expected.into()), "{command:?}");
    }
    for (command, message) in [
        (&["cat", "/never/there"][..], "No such file"),
        (&["/no.sh"], "/no.sh"),
        (&["/tool"], "no interpreter `/bin/perl`"),
        (&["pgrep", "app"], "no program `pgrep`"),
        (&["/bin/grpc_health_probe", "-addr=:1"], "no program `/bin/grpc_health_probe`"),
    ] {
        let (code, output) = exec(&container, command).await;
        assert!(code != 0 && output.contains(message), "{command:?}: {code} {output}");
    }
}

#[tokio::test]
async fn shell_as_container_command_warns() {
    for (guest, program, warns) in [("pause", "/bin/sh", true), ("pause", "serve", false), ("toolbox", "sh", false)] {
        let container = start(ContainerConfig { command: words(&[program]), ..config(guest) }).await;
        assert_eq!(container.command_warning().is_some(), warns, "{guest} {program}");
    }
}

#[tokio::test]
async fn undeclared_command_starts_no_second_copy() {
    let container = start_with_toolbox(config("pause")).await;

    for (name, is_refused) in [("lss", true), ("vim", true), ("top", true), ("pause", false), ("true", false)] {
        let session = container.spawn(&[name.to_owned()], husk_engine::Streams::default()).await;
        assert_eq!(
            session.err().map(|it| it.to_string().contains("husk.dev/own-commands")),
            is_refused.then_some(true),
            "{name}"
        );
    }

    container.exec(&["lss".to_owned()]).await.expect("a probe still runs the entry module").kill();
}

#[tokio::test]
async fn node_without_a_toolbox_does_not_start_the_app_again() {
    let container = start(config("pause")).await;
    container.set_toolbox(Arc::new(Toolbox(None)));
    let (code, message) = exec(&container, &["/bin/sh", "-c", "true"]).await;
    assert!(code != 0 && message.contains("no image `toolbox`"), "{message}");
}

#[tokio::test]
async fn toolbox_declares_every_command() {
    let (toolbox, other) = (config("toolbox"), config("pause").image);
    let names = output(&toolbox, &["--list"]).await;
    assert!(names.len() > 40, "{names:?}");
    for name in names.iter().map(String::as_str).chain(["bash", "/bin/ash"]) {
        assert!(
            other.needs_toolbox(name, &toolbox.image) && !toolbox.image.needs_toolbox(name, &toolbox.image),
            "{name}"
        );
    }
    for name in ["pause", "check", "/pause"] {
        assert!(!other.needs_toolbox(name, &toolbox.image), "{name}");
    }
}

#[tokio::test]
async fn own_program_takes_precedence() {
    let (mut config, image) = layered("pause", &["entrypoint=app.wasm", "bin/cat->/tool.wasm"]);
    fs::copy(guest_path("path-tool"), image.path().join("tool.wasm")).expect("copied");
    config.image = Image::open(image.path()).expect("an image");
    let container = start_with_toolbox(config).await;
    assert_eq!(exec(&container, &["cat", "pwd"]).await, (0, "/".into()));
    assert!(exec(&container, &["./missing.wasm"]).await.1.contains("is not a module of the image"));
}

/// Returns a module whose bytes differ for each name.
fn module(name: &str) -> Vec<u8> {
    wat::parse_str(format!(r#"(module (memory 1) (data (i32.const 0) "<{name}>") (func (export "_start")))"#))
        .expect("valid")
}

#[test]
fn command_line_follows_kubernetes() {
    let dir = tree(&["app/", "bin/", "start->/bin/app.wasm"]);
    for (path, name) in [("app/app.wasm", "app"), ("app/tool.wasm", "tool"), ("bin/app.wasm", "bin")] {
        fs::write(dir.path().join(path), module(name)).expect("written");
    }
    let split = |line: &str| line.split_whitespace().map(String::from).collect::<Vec<_>>();
    // Each case: the image's path, Entrypoint, Cmd, command and args, and then the expected module and argv.
    for [path, entrypoint, cmd, command, args, name, argv] in [
        ["", "./app.wasm", "-a", "", "", "app", "./app.wasm -a"],
        ["", "./app.wasm -x", "-a", "", "-b", "app", "./app.wasm -x -b"],
        ["", "./app.wasm -x", "-a", "./tool.wasm", "", "tool", "./tool.wasm"],
        ["", "./app.wasm", "", "", "./tool.wasm", "app", "./app.wasm ./tool.wasm"],
        ["", "", "/app/app.wasm -a", "", "/app/app.wasm -v", "app", "/app/app.wasm -v"],
        ["", "", "/app/app.wasm -a", "", "tool.wasm", "tool", "tool.wasm"],
        ["", "", "/app/app.wasm -a", "", "-v", "app", "/app/app.wasm -v"],
        ["", "/start", "", "", "", "bin", "/start"],
        ["", "app", "", "", "", "bin", "app"],
        ["app/app.wasm", "app.wasm --serve", "-a", "", "", "app", "app.wasm --serve -a"],
        ["app/app.wasm", "", "/app.wasm -a", "", "", "app", "/app.wasm -a"],
        ["app/app.wasm", "", "/app.wasm", "", "/app.wasm -v", "app", "/app.wasm -v"],
        ["app/app.wasm", "", "-a", "", "", "app", "app -a"],
        ["app/app.wasm", "", "", "check", "-v", "app", "check -v"],
    ] {
        let working_dir = Some("/app".into());
        let config =
            ImageConfig { entrypoint: split(entrypoint), cmd: split(cmd), working_dir, ..ImageConfig::default() };
        let path = if path.is_empty() { dir.path().into() } else { dir.path().join(path) };
        let program = Image::open_with(path, config).expect("an image").program(&split(command), &split(args));
        assert_eq!(program.expect("readable"), (module(name), split(argv)), "{entrypoint}|{cmd}|{command}|{args}");
    }
}

#[tokio::test]
async fn command_is_found_in_the_containers_working_directory() {
    let (mut config, image) = layered("pause", &["entrypoint=app.wasm", "opt/"]);
    fs::write(image.path().join("opt/tool.wasm"), module("tool")).expect("written");
    (config.image, config.command) = (Image::open(image.path()).expect("an image"), words(&["./tool.wasm"]));
    let error = ENGINE.start(config.clone(), Log::default()).await.expect_err("no such module");
    assert!(error.to_string().contains("`./tool.wasm`"), "{error}");
    config.working_dir = Some("/opt".into());
    assert_eq!(start(config).await.wait().await, Outcome::Code(0));
}

#[tokio::test]
async fn name_of_the_application_does_not_capture_commands() {
    for (name, command) in [("toolbox-api", "cat"), ("toolbox", "cat"), ("test", "/usr/bin/test")] {
        let named = ImageConfig { name: name.into(), ..ImageConfig::default() };
        let image = Image::open_with(guest_path("pause"), named).expect("an image");
        assert!(image.needs_toolbox(command, &config("toolbox").image), "{name}");
        let container = start_with_toolbox(ContainerConfig::new(image)).await;
        assert_eq!(exec(&container, &[command, "-e", "/never"]).await.0, 1, "{name}");
    }
}

#[test]
fn scripts_need_the_toolbox() {
    let (config, _image) = layered("pause", &["usr/local/bin/healthcheck=#!/bin/sh", "scripts/ready=#!/bin/sh"]);
    let toolbox = self::config("toolbox").image;
    for name in ["healthcheck", "/scripts/ready", "/volume/ready", "ready.sh"] {
        assert!(config.image.needs_toolbox(name, &toolbox), "{name}");
    }
    for name in ["check", "/app.wasm"] {
        assert!(!config.image.needs_toolbox(name, &toolbox), "{name}");
    }
}

#[tokio::test]
async fn http_handler_cannot_be_executed() {
    let (mut config, image) = layered("pause", &["entrypoint=app.wasm"]);
    fs::copy(guest_path("hello-http"), image.path().join("handler.wasm")).expect("copied");
    config.image = Image::open(image.path()).expect("an image");
    let (code, message) = exec(&start_with_toolbox(config).await, &["handler"]).await;
    assert!(code != 0 && message.contains("only an HTTP handler"), "{message}");
}
