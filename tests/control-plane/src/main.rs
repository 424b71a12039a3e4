//! The program behind `cargo xtask cluster`: a control plane with agents whose links and power can be cut.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, io, thread};

use husk_control_plane::{ControlPlane, Link, Options, Process, wait_for, with_own_volumes};
use husk_test_support::ports;

const COMMANDS: &str = "\
Commands, for example `cut edge-1`:
  cut NODE      drop all traffic from the node to the API server
  restore NODE  bring the link back
  kill NODE     kill the agent, like a power cut
  start NODE    start the agent again
  quit          stop everything (or press Ctrl-C)";

/// An agent with its own link to the API server.
struct Agent {
    name: String,
    dir: PathBuf,
    port: u16,
    link: Link,
    process: Option<Process>,
}

impl Agent {
    fn join(plane: &ControlPlane, husk: &str, token: &str, name: String) -> Self {
        let (dir, link) = (plane.dir().join(&name), Link::to(plane.port()));
        let mut join = Command::new(husk);
        join.args(["join", &link.server(), "--token", token, "--discovery-token-ca-cert-hash", &plane.ca_hash()]);
        run(join.env_remove("HUSK_CONFIG").arg("--data-dir").arg(&dir));
        Self { name, dir, port: ports::reserve(), link, process: None }
    }

    fn start(&mut self, husk: &str) {
        let mut agent = Command::new(husk);
        agent.env_remove("HUSK_CONFIG").args(["agent", "--node-name", &self.name, "--port", &self.port.to_string()]);
        agent.args(["--address", "127.0.0.1", "--node-ip", "127.0.0.1", "--data-dir"]).arg(&self.dir);
        agent.arg("--socket").arg(self.dir.join("husk.sock"));

        let host = self.dir.with_extension("host");
        if with_own_volumes(&Command::new("true"), &host).output().is_ok_and(|output| output.status.success()) {
            agent = with_own_volumes(&agent, &host);
        } else {
            eprintln!("warning: {} has no /data/volumes of its own; allow user namespaces, or run as root", self.name);
        }
        self.process.get_or_insert_with(|| Process::spawn(agent, &self.dir.with_extension("log")));
    }

    /// Applies a command and describes its effect, or returns `None` if the command is unknown.
    fn execute(&mut self, command: &str, husk: &str) -> Option<&'static str> {
        match command {
            "cut" => {
                self.link.silence();
                Some("the link is down; the Node becomes NotReady within a minute")
            }
            "restore" => {
                self.link.restore();
                Some("the link is up; the agent reconnects within a minute")
            }
            "kill" => {
                self.process = None;
                Some("the agent was killed")
            }
            "start" => {
                self.start(husk);
                Some("the agent is running")
            }
            _ => None,
        }
    }

    fn wait_until_ready(&mut self, plane: &ControlPlane) {
        wait_for(&format!("{} to be ready; see {}.log", self.name, self.dir.display()), || {
            self.process.as_mut()?.assert_running();
            let (_, node) = plane.request("GET", &format!("/api/v1/nodes/{}", self.name), None);
            let mut conditions = node["status"]["conditions"].as_array()?.iter();
            conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True").then_some(())
        });
    }
}

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [dir, husk, manifests, count] = arguments.as_slice() else {
        eprintln!("usage: local-cluster DIR HUSK MANIFESTS AGENTS; `cargo xtask cluster` supplies the arguments");
        return ExitCode::FAILURE;
    };
    let lock = File::create(Path::new(dir).with_extension("lock")).expect("a lock file");
    if lock.try_lock().is_err() {
        eprintln!("a cluster is already running in {dir}; stop it first");
        return ExitCode::FAILURE;
    }
    let _ = fs::remove_dir_all(dir);
    DirBuilder::new().mode(0o700).create(dir).expect("a new directory");
    eprintln!("cluster: starting the control plane");
    let plane = ControlPlane::start(Options { dir: Some(dir.into()), ..Options::default() });
    run(plane.kubectl().args(["apply", "-f", manifests]));
    let token = plane.create_token();
    let names = (1..=count.parse::<u32>().expect("a number of agents")).map(|number| format!("edge-{number}"));
    let mut agents: Vec<Agent> = names.map(|name| Agent::join(&plane, husk, &token, name)).collect();
    agents.iter_mut().for_each(|agent| agent.start(husk));
    agents.iter_mut().for_each(|agent| agent.wait_until_ready(&plane));
    write_environment(&plane, Path::new(husk), &token);
    println!(
        "\nThe cluster is ready, with {count} agents. Logs are in {dir}. In another terminal:\n\n  \
         . {dir}/env\n  kubectl get nodes\n\n\
         To use an agent's own API, which also works offline:\n\n  \
         husk get pods --socket {dir}/edge-1/husk.sock\n\n\
         To add an agent:\n\n  \
         husk join --file {dir}/join.txt --data-dir DIR\n\n{COMMANDS}"
    );
    for line in io::stdin().lines().map_while(Result::ok) {
        let (command, name) = line.trim().split_once(' ').unwrap_or((line.trim(), ""));
        match (command, agents.iter_mut().find(|agent| agent.name == name.trim())) {
            ("", _) => {}
            ("quit", _) => return ExitCode::SUCCESS,
            (_, Some(agent)) => match agent.execute(command, husk) {
                Some(outcome) => println!("{}: {outcome}", agent.name),
                None => println!("{COMMANDS}"),
            },
            ("cut" | "restore" | "kill" | "start", None) => {
                println!("unknown node {name:?}; the nodes are edge-1 to edge-{count}");
            }
            (_, None) => println!("{COMMANDS}"),
        }
    }
    // Without a terminal, the cluster runs until a signal ends this process.
    loop {
        thread::park();
    }
}

/// Writes `join.txt` with a join command, and `env`, a shell script that sets up `kubectl` and `husk`.
fn write_environment(plane: &ControlPlane, husk: &Path, token: &str) {
    let server = format!("127.0.0.1:{}", plane.port());
    let join = format!("kubeadm join {server} --token {token} --discovery-token-ca-cert-hash {}\n", plane.ca_hash());
    fs::write(plane.dir().join("join.txt"), join).expect("the directory is writable");

    let programs = plane.dir().join("bin");
    fs::create_dir(&programs).expect("a new directory");
    symlink(husk, programs.join("husk")).expect("a symlink");
    symlink(plane.kubectl().get_program(), programs.join("kubectl")).expect("a symlink");

    let quote = |path: &Path| format!("'{}'", path.display().to_string().replace('\'', r"'\''"));
    let script =
        format!("export KUBECONFIG={} PATH={}:\"$PATH\"\n", quote(&plane.admin_kubeconfig()), quote(&programs));
    fs::write(plane.dir().join("env"), script).expect("the directory is writable");
}

fn run(command: &mut Command) {
    let output = command.output().expect("the program starts");
    assert!(output.status.success(), "{:?}: {}", command.get_program(), String::from_utf8_lossy(&output.stderr));
}
