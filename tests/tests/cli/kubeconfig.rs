//! `husk kubeconfig --local`, and the default of `--credentials`.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use husk_test_support::husk::command;
use husk_test_support::ports;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cli::agent::{CommandOutput, TestAgent};

/// A home directory with kubectl and its configuration.
struct Home(TempDir);

impl Home {
    fn new() -> Option<Self> {
        let directory = tempfile::tempdir().expect("a directory");
        symlink(husk_prerequisites::kubectl::newest()?, directory.path().join("kubectl")).expect("a symlink");
        Some(Self(directory))
    }

    fn config(&self) -> PathBuf {
        self.0.path().join("config")
    }

    fn run(&self, command: &mut Command) -> CommandOutput {
        command.env("HOME", self.0.path()).env("PATH", self.0.path()).env("KUBECONFIG", self.config());
        CommandOutput::new(command.output().expect("the program starts"))
    }

    fn kubectl(&self, line: &str) -> CommandOutput {
        self.run(Command::new(self.0.path().join("kubectl")).args(line.split(' ')))
    }

    fn connect(&self, agent: &TestAgent, flags: &[&str]) -> CommandOutput {
        self.run(agent.command(&["kubeconfig", "--local"]).args(flags))
    }
}

#[test]
fn context_survives_a_restart() {
    let Some(home) = Home::new() else { return };
    let mut agent = TestAgent::start();
    let socket = home.0.path().join("odd, \"name\".sock");
    symlink(agent.socket(), &socket).expect("a symlink");

    home.connect(&agent, &["--socket", &socket.to_string_lossy()]).ok();
    assert_eq!(home.kubectl("get nodes -o name").ok(), "node/device\n");

    agent.kill_and_restart();
    assert_eq!(home.kubectl("get nodes -o name").ok(), "node/device\n");
}

#[test]
fn existing_entries_are_kept() {
    let Some(home) = Home::new() else { return };
    let agent = TestAgent::start();
    let original = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "work",
        "clusters": [{"name": "work", "cluster": {"server": "https://work.invalid"}}],
        "users": [{"name": "me", "user": {"token": "mine"}}],
        "contexts": [{"name": "work", "context": {"cluster": "work", "user": "me"}}],
    });

    for (content, context, remedy) in [
        ("clusters: [".to_owned(), "new", "--print"),
        (original.to_string(), "work", "--context"),
        (original.to_string(), "me", "--context"),
    ] {
        fs::write(home.config(), &content).expect("written");
        assert!(home.connect(&agent, &["--context", context]).failed().contains(remedy));
        assert_eq!(fs::read_to_string(home.config()).expect("kept"), content);
    }

    assert!(home.connect(&agent, &[]).ok().contains("kubectl config use-context work"));
    home.connect(&agent, &[]).ok();

    let merged: Value = serde_json::from_str(&home.kubectl("config view --raw -o json").ok()).expect("JSON");
    assert_eq!(merged["current-context"], "husk-local");
    for list in ["clusters", "users", "contexts"] {
        let entries = merged[list].as_array().expect("a list");
        assert!(entries.len() == 2 && entries.contains(&original[list][0]), "{merged:#}");
    }
}

#[test]
fn only_the_socket_grants_access() {
    let Some(home) = Home::new() else { return };
    let address = ports::reserve_address();
    let agent = TestAgent::start_with_flags(&["--listen", &address.to_string()]);

    let request = "create --raw /husk/local-access/0 -f /dev/null";
    assert!(home.kubectl(&format!("--server http://{address} {request}")).failed().contains("NotFound"));

    fs::write(home.config(), home.connect(&agent, &["--print"]).ok()).expect("written");
    assert!(home.kubectl(request).failed().contains("NotFound"));
    assert!(home.kubectl("--token wrong get --raw /api").failed().contains("Unauthorized"));

    let taken = home.connect(&agent, &["--credential-for-port", &address.port().to_string()]).failed();
    assert!(taken.contains("run `husk kubeconfig --local` again"), "{taken}");
}

#[test]
fn credentials_default_to_those_of_the_agent() {
    let directory = tempfile::tempdir().expect("a directory");
    for (config, credentials) in [("{}", "data/credentials"), ("husk: {credentialsPath: elsewhere}", "elsewhere")] {
        fs::write(directory.path().join("config.yaml"), config).expect("written");
        let husk = |flag: &str| {
            let mut husk = command();
            husk.current_dir(&directory).env("HUSK_DATA_DIR", "data").env("HUSK_CONFIG", "config.yaml");
            CommandOutput::new(husk.args(["kubeconfig", flag]).output().expect("husk starts")).ok()
        };

        husk("--server=https://gateway:6443");
        assert!(directory.path().join(credentials).join("tokens").exists());
        assert!(husk("--list").contains("admin"));
    }
}
