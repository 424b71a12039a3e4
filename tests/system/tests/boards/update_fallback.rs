//! Damage to the committed slot.

use std::fs;
use std::process::Command;

use husk_slots::Partition;
use husk_update::{Phase, Slot};
use serde_json::Value;

use crate::boards::board::{Board, READY};
use crate::boards::kit::{BOOTED, VERSIONS, plain_pod};
use crate::boards::update_cuts::copy_card;
use crate::boards::workstation::{Workstation, stdout_of};

/// A change of a file.
#[derive(Clone, Copy)]
pub(crate) enum Damage {
    Missing,
    Truncated,
    FlippedBit,
}

impl Board {
    /// Runs a program of mtools on a partition.
    pub(crate) fn on_partition(&self, partition: &Partition, program: &str, args: &[&str]) {
        let image = format!("{}@@{}", self.card.as_ref().expect("a card").display(), partition.range.start);
        stdout_of(Command::new(program).args(["-i", &image]).args(args).current_dir(self.workstation.path("")));
    }

    pub(crate) fn damage(&self, slot: Slot, name: &str, damage: Damage) {
        let partitions = self.partitions();
        let run = |program: &str, args: &[&str]| self.on_partition(partitions.slot(slot), program, args);
        let name = format!("::{name}");
        run("mcopy", &["-n", &name, "damaged"]);

        let mut content = fs::read(self.workstation.path("damaged")).expect("a file");
        let middle = content.len() / 2;
        match damage {
            Damage::Missing => return run("mdel", &[&name]),
            Damage::Truncated => content.truncate(middle),
            Damage::FlippedBit => content[middle] ^= 1,
        }
        self.workstation.write("damaged", content);
        run("mcopy", &["-o", "damaged", &name]);
    }

    /// Damages a file of slot B that the loader does not check, and asserts that init returns to slot A.
    pub(crate) fn assert_leaves_damaged_slot(&mut self) {
        self.cut();
        self.damage(Slot::B, "husk-compiler", Damage::FlippedBit);
        self.power_on();

        self.wait_for_console("in the running slot is damaged");
        self.wait_for_api_after("update: committed", 1);
        self.assert_update_status(VERSIONS[0], Slot::A, Phase::Committed);
    }
}

/// Returns a board with a new card, and its description.
pub(crate) fn new_board() -> (Board, Value) {
    let workstation = Workstation::new();
    let description = workstation.describe(&[plain_pod("bundled")]);
    (Board::from_description(workstation, &description), description)
}

/// Commits an update in slot B, and asserts that slot A starts after each kind of damage. Then repairs slot B.
pub(crate) fn assert_falls_back(board: &mut Board, description: &Value, damages: &[(&str, Damage)]) {
    let install = format!("install {}", board.workstation.build_delta(description, VERSIONS[0], VERSIONS[1]));
    let update = |board: &Board| {
        board.wait_until_ready("bundled-husk");
        stdout_of(&mut board.update(&install));
        board.wait_for_api_after("update: committed", 1);
        board.assert_update_status(VERSIONS[1], Slot::B, Phase::Committed);
    };
    board.power_on();
    update(board);

    // Interrupted boots are not held against a slot.
    for _ in 0..3 {
        board.cut();
        board.power_on();
        board.wait_for_console(BOOTED);
    }
    board.wait_for_api_after(READY, 1);
    board.assert_update_status(VERSIONS[1], Slot::B, Phase::Committed);
    board.power_off();

    let card = board.card.clone().expect("a card");
    let intact = board.workstation.path("intact.img");
    copy_card(&card, &intact);
    for (name, damage) in damages {
        board.cut();
        copy_card(&intact, &card);
        board.damage(Slot::B, name, *damage);
        board.power_on();
        board.wait_for_console("update: slot B is damaged");
    }

    board.wait_for_api_after(READY, 1);
    board.assert_update_status(VERSIONS[0], Slot::A, Phase::RolledBack);
    update(board);
}

#[test]
fn u_boot_falls_back() {
    let (mut board, description) = new_board();
    board.use_u_boot();

    let damages = [("slot.scr", Damage::Missing), ("kernel", Damage::Truncated), ("initramfs.img", Damage::FlippedBit)];
    assert_falls_back(&mut board, &description, &damages);
    board.assert_leaves_damaged_slot();
}
