//! `run`, `check`, `apply` and `bundle build` accept the same manifests, directories and modules.

use std::fs;

use husk_test_support::husk::{BAD_INPUT, command, root, start};
use husk_test_support::namespace::{NODE, is_isolated};
use husk_test_support::peers::{curl, has_curl};
use husk_test_support::world::World;
use serde_json::json;

use super::{Project, job, module, pod};
use crate::agent::bundles::deliver;
use crate::cli::agent::CommandOutput;

impl Project {
    pub(super) fn husk(&self, line: &str) -> CommandOutput {
        CommandOutput::new(command().current_dir(&self.0).args(line.split(' ')).output().expect("husk starts"))
    }

    /// Creates a directory with `pod.yaml`, and `app.wasm`, which prints the directory's name.
    pub(super) fn add(&self, name: &str) {
        fs::create_dir_all(self.path(name)).expect("created");
        self.write(&format!("{name}/app.wasm"), job(name));
        self.write(&format!("{name}/pod.yaml"), pod(name, "./app.wasm").to_string());
    }
}

#[test]
fn subcommands_accept_the_same_paths() {
    let project = Project::new();
    project.add("one");
    project.write("one/unused.yaml", "# nothing\n");
    project.write("My_App.v2.wasm", job("one"));
    project.write("bare", job("one"));
    fs::create_dir(project.path("target")).expect("created");
    project.write("target/CACHEDIR.TAG", "");
    project.write("target/.rustc_info.json", r#"{"outputs": {}}"#);

    project.husk("bundle build one -o layout").ok();

    let world = World::new(&[]);
    let apply = format!("apply --socket {} -f", world.path("husk.sock").display());
    for (input, name) in
        [("one/pod.yaml", "one"), ("one", "one"), (". -R", "one"), ("My_App.v2.wasm", "my-app-v2"), ("bare", "bare")]
    {
        assert_eq!(project.husk(&format!("run -o raw {input}")).ok(), "one\n");
        assert_eq!(project.husk(&format!("check {input}")).ok(), format!("default/{name} is valid\n"));
        assert!(project.husk(&format!("{apply} {input}")).ok().starts_with(&format!("pod/{name} ")));
        assert!(project.husk(&format!("bundle build -o edge.tar {input}")).ok().contains("1 pod, 1 image"));
    }

    for subcommand in ["run", "check", &apply, "bundle build -o edge.tar"] {
        for (input, message) in
            [(".", "contains no .yaml"), ("gone.wasm", "no such file"), ("http://localhost/a", "URLs")]
        {
            let output = project.husk(&format!("{subcommand} {input}"));
            assert!(output.code != 0 && output.err.contains(message), "{subcommand}: {output:?}");
        }
    }
}

#[test]
fn directory_omits_an_alternative_manifest() {
    let project = Project::new();
    project.add("one");
    project.write("one/other.wasm", job("other"));
    project.write("one/other.yaml", format!("# husk: alternative to pod.yaml\r\n{}", pod("one", "./other.wasm")));

    let world = World::new(&[]);
    let apply = format!("apply --socket {} -f", world.path("husk.sock").display());
    for subcommand in ["run", "check", &apply, "bundle build -o edge.tar"] {
        let output = project.husk(&format!("{subcommand} one"));
        assert!(output.code == 0 && output.err.contains("other.yaml: warning: is skipped"), "{output:?}");
    }
    assert_eq!(project.husk("run -o raw one").out, "one\n");
    assert_eq!(project.husk("run -o raw one/other.yaml").ok(), "other\n");

    fs::remove_file(project.path("one/pod.yaml")).expect("removed");
    assert_eq!(project.husk("run -o raw one").ok(), "other\n");
}

#[test]
fn apply_warns_of_images_that_will_not_run() {
    let project = Project::new();
    project.add("one");
    project.write("named.yaml", pod("named", "one").to_string());
    project.write("junk.wasm", "junk");

    let world = World::new(&[]);
    let apply = |input| project.husk(&format!("apply --socket {} -f {input}", world.path("husk.sock").display()));
    assert_eq!(apply("one").err, "");
    for (input, message) in [("named.yaml", "write ./one"), ("junk.wasm", "containers[0].image")] {
        let output = apply(input);
        assert!(output.code == 0 && output.err.contains(message), "{output:?}");
    }
}

#[test]
fn handler_is_served_on_localhost() {
    if !has_curl() || !is_isolated() {
        return;
    }

    let mut run = start(&husk_prerequisites::built::guest("hello-http.wasm"), &[]);
    run.wait_for_log("hello-http", "husk: serving HTTP on port 8080");
    assert!(curl(&["--fail", "http://127.0.0.1:8080/"]).is_ok());
    assert_eq!(curl(&[&format!("http://{NODE}:8080/")]), Err(7));

    run.interrupt();
    run.finish();
}

#[test]
fn bundles_keep_equal_paths_apart_and_follow_a_rebuild() {
    let project = Project::new();
    let names = ["one", "two", "three"];
    names.iter().for_each(|name| project.add(name));
    let mut second = pod("two", "./app.wasm");
    second["spec"]["containers"][0]["args"] = json!(["./app.wasm"]);
    second["spec"]["containers"][0]["imagePullPolicy"] = "Always".into();
    project.write("two/pod.yaml", second.to_string());

    project.husk("bundle keygen release").ok();
    let mut world = World::configured(&format!("husk: {{trustedKeys: [{:?}]}}", project.path("release.pub.pem")));
    let ship = |world: &World, inputs: &str, file: &str| {
        project.husk(&format!("bundle build {inputs} -o {file}")).ok();
        project.husk(&format!("bundle sign --key release.pem {file}")).ok();
        deliver(world, &project.path(file), file);
    };
    let wait_for_line = |world: &mut World, name: &str, line: &str| {
        world
            .until(line, |world| world.container_log(&format!("{name}-edge-7"), name).filter(|log| log.trim() == line));
    };

    ship(&world, "one two", "first.tar");
    ship(&world, "three", "second.tar");
    names.iter().for_each(|name| wait_for_line(&mut world, name, name));
    assert_eq!(world.pod("two-edge-7").expect("a pod")["spec"]["containers"][0]["args"][0], "./app.wasm");

    project.write("one/app.wasm", job("rebuilt"));
    ship(&world, "one two", "first.tar");
    wait_for_line(&mut world, "one", "rebuilt");
}

#[test]
fn module_gets_its_arguments_and_keeps_its_bytes() {
    let project = Project::new();
    let program = r#"fn main() {
        std::env::args().skip(1).for_each(|arg| eprintln!("{arg}"));
        std::io::Write::write_all(&mut std::io::stdout(), &[&b"\x1b[1m\r\n\n"[..], &[0xff; 70_000]].concat()).unwrap();
    }"#;
    project.write("main.rs", program);
    project.rustc("wasm32-wasip1", &["-Copt-level=s", "-Cstrip=debuginfo"]);

    let output =
        command().current_dir(&project.0).args(["run", "app.wasm", "--", "a b", "-o", "$$ $(HOSTNAME)"]).output();
    let output = output.expect("husk starts");
    assert_eq!(String::from_utf8_lossy(&output.stderr), "a b\n-o\n$$ $(HOSTNAME)\n");
    assert!(output.status.success() && output.stdout == [&b"\x1b[1m\r\n\n"[..], &[0xff; 70_000]].concat());
}

#[test]
fn raw_output_reports_a_failure_on_stderr() {
    let project = Project::new();
    project.write("app.wasm", module("started\n", "unreachable", ""));

    let output = project.husk("run app.wasm");
    assert!(output.code == 1 && output.out == "started\n" && output.err.contains("exit code 134"), "{output:?}");
}

#[test]
fn watched_directory_follows_new_and_changed_manifests() {
    let project = Project::new();
    project.add("one");
    let mut run = start(&project.path("one"), &["--watch"]);
    run.wait_for_log("one", "one");

    for name in ["added", "changed"] {
        project.write("one/more.yaml", pod(name, "./app.wasm").to_string());
        run.wait_for_log(name, "one");
    }
    run.interrupt();
    run.finish();
}

#[test]
fn check_validates_a_configuration() {
    let project = Project::new();
    let head = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n";
    let shipped = fs::read_to_string(root().join("boards/linux/rootfs/etc/husk/config.yaml")).expect("readable");

    for text in [head, "maxPods: 20", "husk: {guestThreads: 2}", &shipped] {
        project.write("config.yaml", text);
        assert_eq!(project.husk("check config.yaml").ok(), "config.yaml is valid\n");
    }

    for (text, field) in [
        (&*format!("{head}maxPod: 20"), "maxPod"),
        (&*format!("{head}featureGates: {{Unheard: true}}"), "Unheard"),
        (&*head.replace("Configuration", "Config"), "kind"),
        ("husk: {guestThread: 2}", "guestThread"),
    ] {
        project.write("config.yaml", text);
        let output = project.husk("check .");
        assert!(output.code == BAD_INPUT && output.err.contains(field), "{text}: {output:?}");
    }
}

#[test]
fn relative_path_from_another_client_names_husk_apply() {
    let mut world = World::new(&[]);
    world.create("app", &pod("app", "./app.wasm")["spec"]);
    world.event("app", "Failed", "use `husk apply`");
}

#[test]
fn duplicates_and_unused_input_draw_warnings() {
    let project = Project::new();
    project.add("one");
    let copy = project.write("one/copy.yaml", pod("one", "./app.wasm").to_string());
    assert!(project.husk("check one").err.contains("one/copy.yaml defines the same object"));

    let input = fs::File::open(copy).expect("readable");
    let output = command().arg("run").arg(project.path("one/app.wasm")).stdin(input).output().expect("husk starts");
    assert!(CommandOutput::new(output).err.contains("gets no standard input"));
}
