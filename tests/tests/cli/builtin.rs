//! Built-in images, used by a copy of the binary that has no checkout, no build directory and no `HOME`.

use std::process::Command;
use std::{fs, thread};

use husk_test_support::husk::{command, example, root};
use husk_test_support::installation::{Installation, log, succeed};
use serde_json::Value;

/// Copies the binary deep enough into a temporary directory that it finds no guests relative to its own path.
fn install() -> Installation {
    let installation = Installation::new("usr/local/bin/husk");
    fs::create_dir_all(installation.path("usr/local/bin")).expect("created");
    // Written by another process: a file that this one has open for writing while a test forks cannot be executed.
    succeed(Command::new("cp").arg(command().get_program()).arg(&installation.binary));
    installation
}

fn json(installation: &Installation, arguments: &[&str]) -> Value {
    serde_json::from_str(&succeed(&mut installation.husk(arguments))).expect("JSON")
}

#[test]
fn concurrent_runs_need_no_usable_home() {
    let installation = install();
    fs::copy(example("log-shipper.yaml"), installation.path("job.yaml")).expect("copied");
    thread::scope(|scope| {
        scope.spawn(|| installation.assert_runs_pod());
        // Not even root can create anything below a regular file.
        let mut run = installation.husk(&["run", "job.yaml", "-o", "json", "--timeout", "5m"]);
        let events = succeed(run.env("HOME", installation.path("job.yaml")));
        assert!(log(&events, "shipper").contains(&"order 1 is packed".into()), "{events}");
    });
}

#[test]
fn agent_runs_and_debugs_with_the_packaged_configuration() {
    let installation = install();
    let _agent = installation.start_agent(&root().join("packaging/config.yaml"));
    installation.assert_agent_runs_pod();

    let idle =
        "{apiVersion: v1, kind: Pod, metadata: {name: idle}, spec: {containers: [{name: c, image: 'pause:3.9'}]}}";
    fs::write(installation.path("idle.yaml"), idle).expect("written");
    succeed(&mut installation.husk(&["apply", "-f", "idle.yaml"]));
    succeed(&mut installation.husk(&["wait", "--for=condition=Ready", "pod/idle", "--timeout", "5m"]));
    // The command exits at about the time that the client attaches.
    for _ in 0..10 {
        let hosts =
            succeed(&mut installation.husk(&["debug", "idle", "--image", "busybox", "-i", "--", "cat", "/etc/hosts"]));
        assert_eq!(hosts.matches("# Kubernetes-managed").count(), 1, "{hosts}");
    }
    let pod = json(&installation, &["get", "pod", "idle", "-o", "json"]);
    let pause = json(&installation, &["image", "inspect", "pause:3.9"]);
    assert_eq!(pod["status"]["containerStatuses"][0]["imageID"], pause[0]["digest"]);
}

#[test]
fn husk_images_takes_precedence() {
    let installation = install();
    let exits_with_7 = r#"(module (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
        (memory (export "memory") 1) (func (export "_start") (call $exit (i32.const 7))))"#;
    fs::create_dir(installation.path("own")).expect("created");
    fs::write(installation.path("own/toolbox.wasm"), wat::parse_str(exits_with_7).expect("a module")).expect("written");
    let mut run = installation.husk(&["run", "--timeout", "5m"]);
    let output = run.arg(example("hello.yaml")).env("HUSK_IMAGES", installation.path("own")).output().expect("starts");
    assert!(String::from_utf8_lossy(&output.stdout).contains("exit 7"), "{output:?}");
}

#[test]
fn bundle_equals_one_built_from_files() {
    let installation = install();
    let guests = husk_prerequisites::built::guests();
    let build = |directory: &str| {
        fs::create_dir(installation.path(directory)).expect("created");
        installation.husk(&["bundle", "build", "pod.yaml", "-o", &format!("{directory}/edge.tar")])
    };
    succeed(&mut build("embedded"));
    succeed(build("files").env("HUSK_IMAGES", guests));
    let bundle = |path| fs::read(installation.path(path)).expect("a bundle");
    assert!(bundle("embedded/edge.tar") == bundle("files/edge.tar"), "if guests changed, run `cargo xtask guests`");
}

#[test]
fn every_example_image_is_built_in() {
    let installation = install();
    let images = json(&installation, &["image", "ls", "--builtin", "-o", "json"]);
    let images = images.as_array().expect("a list");
    let names: Vec<&Value> = images.iter().flat_map(|image| image["names"].as_array().expect("a list")).collect();
    let mut checked = 0;
    let directories = [example(""), root().join("examples/gateway")];
    let entries = directories.iter().flat_map(|directory| directory.read_dir().expect("readable"));
    for path in entries.map(|entry| entry.expect("an entry").path()) {
        let text = fs::read_to_string(&path).expect("readable");
        let used = text.lines().filter_map(|line| line.trim().strip_prefix("image: "));
        // In a scenario, `image` is a mapping.
        for image in used.filter(|image| !image.starts_with('{')) {
            assert!(names.iter().any(|name| *name == image), "{}: {image} is not built in", path.display());
            checked += 1;
        }
    }
    assert!(checked > 0);
    let table = succeed(&mut installation.husk(&["image", "ls", "--builtin"]));
    assert!(table.lines().any(|line| line.starts_with("toolbox ") && line.ends_with("alpine,busybox")), "{table}");
}

#[test]
fn packaged_bash_completion_completes_subcommands() {
    let script = r#"source "$1"; COMP_WORDS=(husk vers); COMP_CWORD=1; _husk husk vers husk; echo "${COMPREPLY[@]}""#;
    let husk = std::path::PathBuf::from(command().get_program());
    let path = format!("{}:/usr/bin:/bin", husk.parent().expect("a directory").display());
    let mut bash = Command::new("bash");
    bash.env("PATH", path).args(["-c", script, "bash"]).arg(root().join("packaging/completions/husk.bash"));
    assert_eq!(succeed(&mut bash), "version\n");
}
