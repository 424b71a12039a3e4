//! Cards and updates that `husk card build` makes from the board's kit.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

use husk_slots::{CARD_SIZE, Partitions};
use husk_update::{Phase, Slot};
use serde_json::{Value, json};

use crate::boards::board::{Board, READY, until};
use crate::boards::kind::BOARD_SPEC;
use crate::boards::workstation::{PASSWORD, Workstation, manifest, stdout_of};

/// The version on a new card, and two later ones.
pub(crate) const VERSIONS: [&str; 3] = ["1.0.0", "1.1.0", "1.2.0"];
/// The start of init's first message.
pub(crate) const BOOTED: &str = "; kernel boot CPU time";

impl Workstation {
    /// Returns the description of a card with credentials and these pods.
    pub(crate) fn describe(&self, pods: &[Value]) -> Value {
        self.write("card-pods.yaml", manifest(pods));
        let mut description = json!({
            "kit": BOARD_SPEC.kit, "key": "key.pem", "version": VERSIONS[0],
            "credentials": "data/credentials", "pods": ["card-pods.yaml"], "consolePassword": PASSWORD,
            // On a busy machine, the emulator may stall for longer than the default watchdog timeout.
            "watchdog": {"timeoutSeconds": 60}, "update": {"settleSeconds": 3},
        });
        if manifest(pods).contains("\"scribe\"") {
            description["images"] = json!({"scribe": "scribe.wasm"});
        }
        description
    }

    /// Builds the directory `VERSION` without any other program, and returns its card.
    pub(crate) fn build_card(&self, description: &Value, flags: &[&str]) -> PathBuf {
        let version = description["version"].as_str().expect("a version");
        self.write("card.yaml", description.to_string());

        let mut husk = husk_test_support::husk::command();
        husk.args(["card", "build", "card.yaml", "-o", version]).args(flags);
        stdout_of(husk.env("PATH", "").current_dir(self.path("")));
        self.path(version).join("card.img")
    }

    /// Builds a delta from the version `base` to a description's, and returns its relative path.
    pub(crate) fn build_delta(&self, description: &Value, base: &str, version: &str) -> String {
        let suffix = if description["secureBoot"].is_null() { "" } else { "-verified" };
        let name = format!("{}{suffix}", BOARD_SPEC.u_boot.release.board);
        let mut changed = description.clone();
        changed["version"] = version.into();

        let card = self.build_card(&changed, &["--delta-from", &format!("{base}/{name}-{base}.huskup")]);
        std::fs::remove_file(card).expect("removed");
        format!("{version}/{name}-{version}-from-{base}.huskup")
    }

    /// Like [`build_delta`](Self::build_delta), for a system whose kernel cannot start process 1.
    pub(crate) fn build_broken_delta(&self, description: &Value, base: &str, version: &str) -> String {
        self.write("empty", "");
        let mut broken = description.clone();
        broken["rootFiles"] = json!({"init": "empty"});
        self.build_delta(&broken, base, version)
    }
}

/// Returns a pod without volumes that idles forever.
pub(crate) fn plain_pod(name: &str) -> Value {
    let spec = json!({"containers": [{"name": "app", "image": "pause"}]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
}

impl Board {
    /// Creates a board with a new card.
    pub(crate) fn from_description(workstation: Workstation, description: &Value) -> Self {
        let card = workstation.build_card(description, &[]);
        let mut board = Self::new(workstation);
        board.card = Some(card);
        board
    }

    pub(crate) fn partitions(&self) -> Partitions {
        let card = File::open(self.card.as_ref().expect("a card")).expect("a file");
        Partitions::read(&card, card.metadata().map_or(CARD_SIZE, |it| it.len())).expect("a partition table")
    }

    /// Runs a program of mtools on the settings partition, as a laptop would use it.
    pub(crate) fn on_settings_partition(&self, program: &str, args: &[&str]) -> String {
        let offset = self.partitions().settings.expect("a settings partition").range.start;
        let image = format!("{}@@{offset}", self.card.as_ref().expect("a card").display());
        stdout_of(Command::new(program).args(["-i", &image]).args(args).current_dir(self.workstation.path("")))
    }

    /// Returns whether any sector of the card contains the text.
    pub(crate) fn card_contains(&self, text: &str) -> bool {
        let mut grep = Command::new("grep");
        let status =
            grep.env("LC_ALL", "C").args(["-qazF", "-e", text]).arg(self.card.as_ref().expect("a card")).status();
        let code = status.expect("grep starts").code();
        assert!(matches!(code, Some(0 | 1)), "grep failed");
        code == Some(0)
    }

    /// Waits until the console shows `text` for the `times`-th time, and then until the latest boot serves the API.
    pub(crate) fn wait_for_api_after(&self, text: &str, times: usize) {
        until(text, || (self.console().matches(text).count() >= times).then_some(()));
        until("the API", || {
            let console = self.console();
            let last_boot = console.rsplit(BOOTED).next()?;
            (last_boot.contains(READY) && last_boot.contains("10.0.2.15/24")).then_some(())
        });
    }

    pub(crate) fn assert_update_status(&self, version: &str, slot: Slot, phase: Phase) {
        let status = self.update_status();
        assert_eq!(
            (status.version.to_string().as_str(), status.slot, status.phase),
            (version, slot, phase),
            "{status:?}"
        );
    }

    /// Installs an update, has a broken one rolled back, and returns to the first version. Calls `check` after each step.
    pub(crate) fn run_through_updates(&mut self, description: &Value, check: impl Fn(&Self)) {
        let [first, second, third] = VERSIONS;
        let good = self.workstation.build_delta(description, first, second);
        let broken = self.workstation.build_broken_delta(description, second, third);

        stdout_of(&mut self.update(&format!("install {good}")));
        self.wait_for_api_after("update: committed", 1);
        check(self);

        stdout_of(&mut self.update(&format!("install {broken} --stage-only")));
        self.cut();
        self.power_on();
        self.assert_update_status(second, Slot::B, Phase::Staged);
        check(self);

        stdout_of(&mut self.update("switch"));
        self.wait_for_console("Kernel panic");
        self.wait_for_api_after("was rolled back", 1);
        self.assert_update_status(second, Slot::B, Phase::RolledBack);
        check(self);

        let full = good.replace(&format!("-from-{first}"), "").replace(second, first);
        stdout_of(&mut self.update(&format!("install {full} --allow-downgrade")));
        self.wait_for_api_after("update: committed", 1);
        self.assert_update_status(first, Slot::A, Phase::Committed);
        check(self);

        stdout_of(&mut self.update("rollback"));
        self.wait_for_api_after("update: committed", 2);
        self.assert_update_status(second, Slot::B, Phase::Committed);
        check(self);
    }
}

/// Runs a card with one pod through [`Board::run_through_updates`].
pub(crate) fn assert_updates(choose_firmware: fn(&mut Board)) {
    let workstation = Workstation::new();
    let description = workstation.describe(&[plain_pod("bundled")]);
    let mut board = Board::from_description(workstation, &description);
    choose_firmware(&mut board);
    board.power_on();

    let uid = |board: &Board| board.wait_until_ready("bundled-husk")["metadata"]["uid"].clone();
    let before = uid(&board);
    board.run_through_updates(&description, |board| assert_eq!(uid(board), before));
}
