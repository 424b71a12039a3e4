//! k9s in a terminal, which tmux provides.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use husk_prerequisites::{K9S, TMUX, find_program};
use husk_test_support::wait::Wait;
use husk_test_support::world::{World, shell};

use crate::clients::cluster::{self, client, stdout};

/// A tmux server with one window, in which k9s runs.
struct Terminal<'a> {
    world: &'a World,
    tmux: PathBuf,
}

impl<'a> Terminal<'a> {
    fn start(world: &'a World, tmux: PathBuf, k9s: &Path) -> Self {
        let settings = world.path("home/.config/k9s");
        std::fs::create_dir_all(&settings).expect("a directory");
        std::fs::write(settings.join("config.yaml"), "k9s:\n  skipLatestRevCheck: true\n").expect("written");
        let terminal = Self { world, tmux };
        let mut session = terminal.command(&["new-session", "-d", "-x", "180", "-y", "50"]);
        stdout(session.arg(k9s).args(["--splashless", "--logFile"]).arg(world.path("k9s.log")));
        terminal
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = client(self.world, &self.tmux);
        command.args(["-f", "/dev/null", "-S"]).arg(self.world.path("tmux.sock")).args(arguments);
        command
    }

    fn press(&self, keys: &[&str]) {
        stdout(self.command(&["send-keys"]).args(keys));
    }

    /// Opens the view of a resource with the command prompt.
    fn open(&self, resource: &str) {
        self.press(&[":"]);
        self.wait_for(&[">", "🐶"]);
        self.press(&[resource, "Enter"]);
    }

    /// Waits until one line of the screen contains all the texts.
    #[track_caller]
    fn wait_for(&self, texts: &[&str]) {
        let mut screen = String::new();
        let found = Wait::DEFAULT.interval(Duration::from_millis(100)).try_until(|| {
            screen = stdout(&mut self.command(&["capture-pane", "-p"]));
            screen.lines().any(|line| texts.iter().all(|text| line.contains(text))).then_some(())
        });

        let log = std::fs::read_to_string(self.world.path("k9s.log")).unwrap_or_default();
        assert!(found.is_some(), "no line has {texts:?}:\n{screen}\n{log}");
    }
}

impl Drop for Terminal<'_> {
    fn drop(&mut self) {
        let _ = self.command(&["kill-server"]).output();
    }
}

#[test]
fn shows_pods_logs_and_nodes() {
    let Some(k9s) = K9S.check_some(find_program("k9s")) else { return };
    let Some(tmux) = TMUX.check_some(find_program("tmux")) else { return };
    let Some(mut world) = cluster::start() else { return };
    world.create("sensor", &shell("echo measured $((20 + 1)) degrees; sleep 100000"));
    world.wait_until_running("sensor");

    let terminal = Terminal::start(&world, tmux, &k9s);
    terminal.wait_for(&["sensor", "1/1", "Running", "edge-7"]);
    // The second pod arrives through the watch.
    world.create("valve", &shell("sleep 100000"));
    terminal.wait_for(&["valve", "1/1", "Running"]);
    terminal.press(&["l"]);
    terminal.wait_for(&["measured 21 degrees"]);
    terminal.open("nodes");
    terminal.wait_for(&["edge-7", "Ready"]);
}
