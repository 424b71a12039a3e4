//! `husk card run`, with a kit of placeholders and a script in place of QEMU. The board tests boot real cards.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::os::unix::net::UnixListener;
use std::process::{Child, Command, Stdio};

use husk_card::{CardImage, Files};
use husk_test_support::husk::command;
use husk_test_support::wait::{until, until_true};
use serde_json::{Value, json};

use crate::cli::agent::CommandOutput;
use crate::cli::bundles::Workspace;
use crate::cli::cards::{START, workspace, write_kit};

const DISK: &str = "card.yaml.virt-aarch64/disk.img";
/// The peripherals that QEMU emulates for the kit.
const KIT_DEVICES: &str = "  devices:
    gpio.husk.dev/led: {chip: gpiochip0, line: 1, direction: output}
    i2c.husk.dev/bus0: {path: /dev/i2c-0, addresses: [72]}
";
const WIRING: &str = "apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
maxPods: 7
husk:
  secureListen: 192.168.1.7:443
  devices:
    gpio.husk.dev/relay: {chip: gpiochip1, line: 17, direction: output}
    i2c.husk.dev/bus0: {path: /dev/i2c-0, addresses: [72]}
    can.husk.dev/bus: {interface: can0}
";
const SIMULATOR: &str = "simulator:10.0.2.100:7000";

const FAILS: &str = "echo 'no such machine' >&2; exit 3";
const HANGS: &str = "for log in */console.log; do echo 'Starting kernel' > $log; done; echo $$ > pid; exec sleep 300";

/// A project with a description for `virt-aarch64`.
struct Project(Workspace);

impl Project {
    /// Creates a project whose QEMU records its arguments, and then runs a script.
    fn new(script: &str) -> Self {
        let workspace = workspace();
        write_kit(&workspace, "kit.tar.gz", "virt-aarch64", KIT_DEVICES);
        workspace.write("card.yaml", START);
        workspace.write("u-boot.bin", "");

        fs::create_dir(workspace.path("bin")).expect("created");
        let qemu = "bin/qemu-system-aarch64";
        workspace.write(qemu, &format!("#!/bin/sh\nPATH=/usr/bin:/bin\nprintf '%s\\n' \"$@\" > arguments\n{script}\n"));
        fs::set_permissions(workspace.path(qemu), fs::Permissions::from_mode(0o755)).expect("executable");
        Self(workspace)
    }

    fn command(&self, arguments: &str) -> Command {
        let mut husk = command();
        husk.args(["card", "run"]).args((!arguments.contains("--firmware")).then_some("--firmware=u-boot.bin"));
        husk.args(arguments.split_whitespace()).current_dir(self.0.path("")).stdin(Stdio::null());
        husk.env("PATH", self.0.path("bin"));
        husk
    }

    /// Runs `husk card run`, asserts its exit code and returns its messages.
    fn run(&self, arguments: &str, code: i32) -> String {
        let output = CommandOutput::new(self.command(arguments).output().expect("husk starts"));
        assert_eq!(output.code, code, "{arguments}: {output:?}");
        output.err
    }

    /// Starts `husk card run`, and returns it with the directory of its QEMU in /proc.
    fn start(&self) -> (Child, String) {
        let husk = self.command("card.yaml").stderr(Stdio::null()).spawn().expect("husk starts");
        let pid = until("QEMU", || fs::read_to_string(self.0.path("pid")).ok().filter(|pid| pid.ends_with('\n')));
        fs::remove_file(self.0.path("pid")).expect("removed");
        (husk, format!("/proc/{}", pid.trim()))
    }

    fn settings(&self, image: &str) -> Files {
        CardImage::open(&self.0.path(image)).expect("readable").expect("a card").settings().expect("its settings")
    }

    fn yaml(&self, image: &str, name: &str) -> Value {
        let text = String::from_utf8(self.settings(image)[name].clone()).expect("text");
        husk_api::Settings::parse(&text).expect("YAML").json_mut().take()
    }

    /// Writes to the copy's data partition, as a board would.
    fn mark(&self, image: &str) {
        let disk = File::options().write(true).open(self.0.path(image)).expect("a copy");
        disk.write_all_at(b"mark", 700 << 20).expect("written");
    }

    fn is_marked(&self, image: &str) -> bool {
        let mut bytes = [0; 4];
        File::open(self.0.path(image)).and_then(|disk| disk.read_exact_at(&mut bytes, 700 << 20)).expect("read");
        bytes == *b"mark"
    }
}

/// Returns whether the process with this directory in /proc has ended. Zombies have no executable.
fn has_ended(process: &str) -> bool {
    fs::read_link(format!("{process}/exe")).is_err()
}

#[test]
fn missing_programs_name_their_packages() {
    let project = Project::new(FAILS);
    assert!(project.run("card.yaml --firmware missing.bin", 2).contains("apt install u-boot-qemu"));

    fs::remove_file(project.0.path("bin/qemu-system-aarch64")).expect("removed");
    for (board, advice) in [
        ("virt-armv7", "apt install qemu-system-arm u-boot-qemu"),
        ("virt-riscv64", "apt install qemu-system-misc u-boot-qemu"),
        ("uefi-aarch64", "apt install qemu-system-arm qemu-efi-aarch64"),
        ("uefi-x86-64", "apt install qemu-system-x86 ovmf"),
        ("raspberry-pi", "--kit of one of virt-aarch64"),
    ] {
        write_kit(&project.0, "other.tar.gz", board, "");
        let error = project.run("card.yaml --kit other.tar.gz --firmware missing.bin", 2);
        assert!(error.contains(advice), "{board}: {error}");
    }
}

#[test]
fn bad_input_keeps_the_copy_and_the_users_files() {
    let project = Project::new(FAILS);
    project.run("card.yaml", 125);
    project.mark(DISK);

    project.0.write("card.yaml", &format!("{START}hostname: changed"));
    project.0.write("wrong.yaml", &format!("{START}pods: [missing.yaml]"));
    project.0.succeeds("card build card.yaml -o out");
    project.0.succeeds("card build card.yaml -o short");
    let short = File::options().write(true).open(project.0.path("short/card.img"));
    short.and_then(|card| card.set_len(600 << 20)).expect("truncated");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = format!("card.yaml --port {}", listener.local_addr().expect("an address").port());

    for (arguments, cause) in [
        ("missing.yaml", "missing.yaml"),
        ("out", "neither a description nor a whole card"),
        ("short/card.img", "incomplete"),
        ("out/card.img --kit kit.tar.gz", "already built"),
        ("wrong.yaml --dir card.yaml.virt-aarch64", "missing.yaml"),
        ("card.yaml --memory 16M", "at least"),
        ("card.yaml --memory lots", "such as 128M"),
        ("card.yaml --simulator localhost:7000", "IP:PORT"),
        ("card.yaml --kubeconfig release.pem", "not from `husk card run`"),
        ("card.yaml --kubeconfig missing/kubeconfig", "cannot be written"),
        ("card.yaml --dir out", "has other files"),
        (&format!("{DISK} --dir card.yaml.virt-aarch64"), "in the board's directory"),
        ("card.yaml -- no-such-program", "no such program"),
        (&port, "another --port"),
    ] {
        let error = project.run(arguments, 2);
        assert!(error.contains(cause), "{arguments}: {error}");
    }
    assert!(project.is_marked(DISK));
    assert!(fs::read_to_string(project.0.path("release.pem")).expect("a key").contains("PRIVATE KEY"));
}

#[test]
fn copy_continues_until_the_card_changes() {
    let project = Project::new(FAILS);
    project.0.write("card.yaml", &format!("{START}pods: [web.yaml]\nimages: {{'registry.example/app:1': app.wat}}"));
    project.run("card.yaml", 125);
    project.mark(DISK);

    assert!(project.run("card.yaml --memory 1G", 125).contains("continuing with"));
    assert!(project.is_marked(DISK));

    project.0.write("app.wat", r#"(module (func (export "_start") unreachable))"#);
    assert!(project.run("card.yaml", 125).contains("the card has changed"));
    assert!(!project.is_marked(DISK));

    // No later change removes the data of the first copy.
    project.0.write("card.yaml", START);
    assert!(project.run("card.yaml", 125).contains("disk.2.img"));
    assert!(project.is_marked(&DISK.replace("disk.img", "disk.1.img")));

    for name in ["disk.img", "disk.1.img", "card.json", "console.log"] {
        let metadata = project.0.path(&DISK.replace("disk.img", name)).metadata().expect("a file");
        assert_eq!(metadata.permissions().mode() & 0o077, 0, "{name}");
    }
}

#[test]
fn only_the_copy_is_adapted() {
    let project = Project::new(FAILS);
    project.0.succeeds("kubeconfig --credentials credentials --server https://pump:6443");
    let rest = "credentials: credentials\nhostname: pump\nnetwork: {address: 192.168.1.7/24}\nconsole: None";
    project.0.write("card.yaml", &format!("{START}{rest}"));
    project.0.succeeds("card build card.yaml -o out");
    let original = project.settings("out/card.img");

    let messages = project.run("out/card.img --dir a,b --simulator 127.0.0.1:7000", 125);
    assert!(messages.contains("omits these settings: network, console"), "{messages}");
    assert!(messages.contains("declares no peripheral"), "{messages}");
    assert_eq!(project.settings("out/card.img"), original);

    let copy = project.settings("a,b/disk.img");
    let tokens = "credentials/tokens";
    assert!(copy[tokens].starts_with(&original[tokens]) && copy[tokens].len() > original[tokens].len());
    assert_eq!(copy["credentials/tls.key"], original["credentials/tls.key"]);
    let board = json!({"hostname": "pump", "network": {"address": "10.0.2.15/24"}, "watchdog": {"timeoutSeconds": 60}});
    assert_eq!(project.yaml("a,b/disk.img", "board.yaml"), board);

    let arguments = fs::read_to_string(project.0.path("arguments")).expect("QEMU has started");
    for text in ["/a,,b/disk.img,format=raw", "restrict=on,hostfwd=tcp:127.0.0.1:", "guestfwd=tcp:10.0.2.100:7000-cmd:"]
    {
        assert!(arguments.contains(text), "{text}: {arguments}");
    }
}

#[test]
fn simulator_replaces_the_locations_of_the_cards_own_peripherals() {
    let project = Project::new(FAILS);
    project.0.write("config.yaml", WIRING);
    project.0.write("card.yaml", &format!("{START}config: config.yaml"));
    project.0.succeeds("card build card.yaml -o out");

    let locations = |image: &str| {
        let config = project.yaml(image, "config.yaml");
        assert_eq!((&config["maxPods"], &config["husk"]["secureListen"]), (&json!(7), &json!("[::]:6443")));

        let devices = &config["husk"]["devices"];
        assert_eq!(devices["gpio.husk.dev/relay"]["line"], 17);
        [("gpio", "led", "chip"), ("gpio", "relay", "chip"), ("i2c", "bus0", "path"), ("can", "bus", "interface")]
            .map(|(kind, name, field)| devices[format!("{kind}.husk.dev/{name}")][field].clone())
    };

    project.run("card.yaml", 125);
    assert_eq!(locations(DISK), ["gpiochip0", "gpiochip1", "/dev/i2c-0", "can0"]);
    assert!(project.run("card.yaml --simulator a.sock", 125).contains("other peripherals are simulated"));
    assert_eq!(locations(DISK), ["gpiochip0", SIMULATOR, SIMULATOR, SIMULATOR]);

    // An image does not show that its description has repeated an entry of the kit.
    project.run("out/card.img --dir board --simulator a.sock", 125);
    assert_eq!(locations("board/disk.img"), ["gpiochip0", SIMULATOR, "/dev/i2c-0", SIMULATOR]);
}

#[test]
fn failure_of_qemu_is_quoted() {
    let error = Project::new(FAILS).run("card.yaml", 125);
    assert!(error.contains("no such machine") && error.contains("QEMU ended with exit status: 3"), "{error}");
}

#[test]
fn silent_board_times_out() {
    let project = Project::new(HANGS);
    let error = husk_test_support::wait::with_growing_timer("the console", |seconds| {
        let error = project.run(&format!("card.yaml --timeout {seconds}s -- bin/qemu-system-aarch64"), 124);
        error.contains("Starting kernel").then_some(error)
    });

    assert!(error.contains("API was not ready"), "{error}");
    assert!(!project.0.path("card.yaml.virt-aarch64/kubeconfig").exists());
}

#[test]
fn qemu_never_outlives_the_command() {
    let project = Project::new(HANGS);
    for (signal, code) in [(libc::SIGTERM, Some(143)), (libc::SIGKILL, None)] {
        let (mut husk, qemu) = project.start();
        assert!(project.run("card.yaml", 2).contains("a board is running"));
        assert!(!has_ended(&qemu));

        // SAFETY: the child has not been reaped, so the ID is still its own.
        unsafe { libc::kill(husk.id().cast_signed(), signal) };
        assert_eq!(husk.wait().expect("a status").code(), code);
        until_true("the end of QEMU", || has_ended(&qemu));
    }
}

#[test]
fn relay_passes_data_and_each_close() {
    let workspace = Workspace::new();
    let path = workspace.path("it's a, socket");
    let script = UnixListener::bind(&path).expect("a socket");
    let qemu = TcpListener::bind("127.0.0.1:0").expect("a port");
    let connect = || {
        let board = TcpStream::connect(qemu.local_addr().expect("an address")).expect("connected");
        let socket = OwnedFd::from(qemu.accept().expect("accepted").0);
        let relay = command().args(["card", "simulator-relay"]).env("HUSK_RELAY_TO", &path).stdin(socket).spawn();
        (board, relay.expect("husk starts"))
    };
    let rest = |socket: &mut dyn std::io::Read| std::io::read_to_string(socket).expect("read");

    let (mut board, mut relay) = connect();
    let (mut served, _) = script.accept().expect("accepted");
    board.write_all(b"?").expect("written");
    served.read_exact(&mut [0]).and_then(|()| served.write_all(b"reply")).expect("served");
    drop(served);
    assert_eq!(rest(&mut board), "reply");
    assert!(relay.wait().expect("a status").success());

    let (mut board, mut relay) = connect();
    board.write_all(b"request").expect("written");
    drop(board);
    assert_eq!(rest(&mut script.accept().expect("accepted").0), "request");
    assert!(relay.wait().expect("a status").success());

    drop(script);
    let (mut board, mut relay) = connect();
    assert_eq!(rest(&mut board), "");
    assert!(!relay.wait().expect("a status").success());
}

#[test]
fn kubeconfig_variable_yields_to_flags() {
    let workspace = Workspace::new();
    for (arguments, is_used) in
        [("get pods", true), ("bundle ls", true), ("get pods --socket none", false), ("bundle ls --data-dir .", false)]
    {
        let mut husk = command();
        husk.args(arguments.split(' ')).current_dir(workspace.path("")).env("HUSK_KUBECONFIG", "missing.kubeconfig");
        husk.env_remove("HUSK_SOCKET").env_remove("HUSK_DATA_DIR").env_remove("HUSK_CONFIG");

        let output = CommandOutput::new(husk.output().expect("husk starts"));
        assert_eq!(output.err.contains("missing.kubeconfig"), is_used, "{arguments}: {output:?}");
    }
}
