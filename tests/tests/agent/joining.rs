//! `husk join`, `husk leave` and the kubelet's flags, against a real control plane.

use std::process::{Command, Output};
use std::time::{Duration, SystemTime};

use husk_control_plane::{Authority, ControlPlane, Link, Options, wait_for};
use husk_test_support::ports;
use husk_test_support::world::{World, restarts, shell};
use serde_json::json;

use crate::agent::clocks::clock_library;
use crate::agent::ext4::{Disk, succeeds};

const NODE: &str = "/api/v1/nodes/edge-7";
const SCRIPT: &str = "trap 'exit 0' TERM; while true; do sleep 1; done";

#[track_caller]
fn control_plane() -> Option<ControlPlane> {
    ControlPlane::try_start(Options { scheduler: false, ..Options::default() })
}

/// Returns a world whose agent serves the kubelet API on a free port of loopback.
fn world(flags: &[&str]) -> World {
    World::without_agent(&[&["--address", "127.0.0.1", "--port", &ports::reserve().to_string()], flags].concat())
}

fn run(world: &World, arguments: &[&str]) -> Output {
    world.husk(arguments).arg("--data-dir").arg(&world.data).output().expect("husk starts")
}

fn join(world: &World, plane: &ControlPlane, token: &str, hash: &str) -> Output {
    let server = format!("127.0.0.1:{}", plane.port());
    run(world, &["join", &server, "--token", token, "--discovery-token-ca-cert-hash", hash])
}

#[track_caller]
fn assert_fails(output: &Output, expected: &str) {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(2) && stderr.contains(expected), "{output:?}");
}

fn create_pod(plane: &ControlPlane, name: &str) {
    let mut spec = shell(SCRIPT);
    (spec["nodeName"], spec["automountServiceAccountToken"]) = (json!("edge-7"), json!(false));
    plane.create("/api/v1/namespaces/default/pods", &json!({"metadata": {"name": name}, "spec": spec}));
}

fn wait_for_log(world: &World, text: &str) {
    wait_for(text, || world.log().contains(text).then_some(()));
}

#[test]
fn running_agent_joins_and_leaves() {
    let Some(plane) = control_plane() else { return };
    let mut world = world(&["--node-labels", "site=a,"]);
    world.start();
    world.seed_code_cache();
    world.create("local", &shell(SCRIPT));
    let (token, hash) = (plane.create_token(), plane.ca_hash());
    assert_fails(&join(&world, &plane, &token, &Authority::generate().hash()), "does not match");
    assert_fails(&join(&world, &plane, &format!("{}.0000000000000000", &token[..6]), &hash), "is wrong");
    assert!(!world.data.join("cluster").exists());

    let joined = join(&world, &plane, &token, &hash);
    assert!(String::from_utf8_lossy(&joined.stdout).starts_with("joined the cluster"), "{joined:?}");
    let node = wait_for("the Node", || Some(plane.request("GET", NODE, None)).filter(|(code, _)| *code == 200)).1;
    assert_eq!(node["metadata"]["labels"]["site"], "a");
    create_pod(&plane, "remote");
    world.wait_until_running("remote");

    // A USB drive cannot move the node to another cluster.
    let other = format!("kubeadm join 127.0.0.1:1 --token {token} --discovery-token-ca-cert-hash sha256:{:064}", 0);
    let file = world.path("join.txt").display().to_string();
    std::fs::write(&file, other).expect("written");
    assert_fails(&run(&world, &["join", "--no-wait", "--keep-cluster", "--file", &file]), "has another CA");

    let left = run(&world, &["leave"]);
    assert!(String::from_utf8_lossy(&left.stdout).contains("kubectl delete node edge-7"), "{left:?}");
    world.wait_until_gone("remote");
    assert_eq!(restarts(&world.wait_until_running("local")), 0);
    assert!(!world.log().contains(&token[7..]), "the token is in the log");
}

#[test]
fn member_starts_on_a_read_only_disk_and_reports_it() {
    let Some(plane) = control_plane() else { return };
    let mut world = world(&[]);
    let Some(disk) = Disk::new(&world) else { return };
    let remount = |option| assert!(succeeds(Command::new("mount").args(["-o", option]).arg(&disk.mount_point)));
    let wait_for_condition = |status: &str| {
        wait_for("the condition", || {
            let node = plane.request("GET", NODE, None).1;
            let mut conditions = node["status"]["conditions"].as_array()?.iter();
            conditions.any(|it| it["type"] == "ReadonlyFilesystem" && it["status"] == status).then_some(())
        })
    };

    world.start();
    world.seed_code_cache();
    assert!(join(&world, &plane, &plane.create_token(), &plane.ca_hash()).status.success());
    create_pod(&plane, "old");
    world.wait_until_running("old");
    world.kill();

    remount("remount,ro");
    world.start();
    world.wait_until_running("old");
    create_pod(&plane, "new");
    wait_for_condition("True");

    remount("remount,rw");
    wait_for_condition("False");
    world.wait_until_running("new");
}

#[test]
fn pods_outlive_an_expired_certificate() {
    let Some(plane) = control_plane() else { return };
    let kubeconfig = plane.node_kubeconfig("edge-7");
    let mut world = world(&["--kubeconfig", &kubeconfig.display().to_string()]);
    world.start();
    world.seed_code_cache();
    create_pod(&plane, "old");
    let uid = world.wait_until_running("old")["metadata"]["uid"].clone();
    world.kill();

    let (now, day) = (SystemTime::now(), Duration::from_secs(86_400));
    let expired = plane.authority().issue("system:node:edge-7", &["system:nodes"], Some(now - 9 * day..now - day));
    std::fs::copy(plane.kubeconfig(&plane.server(), &expired), &kubeconfig).expect("copied");
    world.start();
    wait_for_log(&world, "have expired; unless the node has a valid bootstrap token, run `husk join` again");
    let count = restarts(&world.wait_until_running("old"));

    let joined = join(&world, &plane, &plane.create_token(), &plane.ca_hash());
    assert!(joined.status.success(), "{joined:?}");
    create_pod(&plane, "new");
    world.wait_until_running("new");
    let old = world.wait_until_running("old");
    assert_eq!((&old["metadata"]["uid"], restarts(&old)), (&uid, count));
}

#[test]
fn agent_survives_1970_and_a_silent_connection() {
    let Some(plane) = control_plane() else { return };
    let link = Link::to(plane.port());
    let bootstrap = plane.bootstrap_kubeconfig_via(&link.server());
    let mut world = world(&["--bootstrap-kubeconfig", &bootstrap.display().to_string()]);
    let (wall, boot) = (world.path("wall"), world.path("boot"));
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("after 1970").as_secs();
    std::fs::write(&wall, format!("-{}", now - 3600)).expect("written");
    std::fs::write(&boot, "first").expect("written");
    world.environment = vec![("LD_PRELOAD", clock_library()), ("HUSK_TEST_WALL", wall), ("HUSK_TEST_BOOT", boot)];
    world.start();
    world.seed_code_cache();
    create_pod(&plane, "early");
    wait_for_log(&world, "behind the cluster's; set it");
    world.wait_until_running("early");

    // The clock is corrected, and a NAT forgets the connection.
    std::fs::write(world.path("wall"), "0").expect("written");
    link.silence();
    link.restore();
    create_pod(&plane, "late");
    wait_for_log(&world, "is silent; reconnecting");
    world.wait_until_running("late");
    assert_eq!(restarts(&world.wait_until_running("early")), 0);
    let requests = plane.get("/apis/certificates.k8s.io/v1/certificatesigningrequests");
    assert_eq!(requests["items"].as_array().map(Vec::len), Some(1));
}

#[test]
fn bad_join_arguments_change_nothing() {
    let (world, token, hash) = (world(&[]), "abcdef.0123456789abcdef", Authority::generate().hash());
    let (pin, closed) = ("--discovery-token-ca-cert-hash", format!("127.0.0.1:{}", ports::reserve()));
    assert_fails(&run(&world, &["join", &closed, "--token", "abc", pin, &hash]), "expected a bootstrap token");
    assert_fails(&run(&world, &["join", &closed, "--token", token]), "cannot be verified");
    assert_fails(&run(&world, &["join", &closed, "--token", token, pin, &hash, "--timeout", "0s"]), "cannot connect");
    assert_fails(&run(&world, &["join", "--file", "/no/join.txt"]), "/no/join.txt: No such file");
    assert_fails(&run(&world, &["agent", "--register-with-taints", "a=b"]), "write it like site=a:NoSchedule");
    assert_fails(&run(&world, &["join", &closed, token, pin, &hash]), "expected one address");
    assert!(run(&world, &["leave"]).status.success() && !world.data.exists());
}

#[test]
fn printed_command_is_accepted_in_any_form() {
    let (world, token, hash) = (world(&[]), "abcdef.0123456789abcdef", Authority::generate().hash());
    let printed = format!("kubeadm join 127.0.0.1:1 --token {token} --discovery-token-ca-cert-hash {hash} \n");
    let (words, file): (Vec<_>, _) = (printed.split_whitespace().collect(), world.path("join.txt"));
    std::fs::write(&file, &printed).expect("written");
    for arguments in [&words[..], &words[1..], &words[2..], &[&printed], &["--file", "-"]] {
        let mut command = world.husk(&[&["join", "--no-wait"], arguments].concat());
        command.arg("--data-dir").arg(&world.data).stdin(std::fs::File::open(&file).expect("readable"));
        let output = command.output().expect("husk starts");
        assert!(output.status.success(), "{output:?}");
        let request = std::fs::read_to_string(world.data.join("cluster/join")).expect("stored");
        assert!(request.contains(&words[2..].join(" ")), "{request}");
        assert!(run(&world, &["leave"]).status.success());
    }
}
