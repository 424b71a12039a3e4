//! Damage to the committed slot of a UEFI card, and cards with the loader of release 3.

use std::fs::File;

use husk_slots::{BootGuard, KERNEL_FILE, STARTER_FILE};

use crate::boards::kind::BOARD_SPEC;
use crate::boards::update_fallback::{Damage, assert_falls_back, new_board};

#[test]
fn loader_falls_back() {
    let (mut board, description) = new_board();
    let damages =
        [(KERNEL_FILE, Damage::Missing), (KERNEL_FILE, Damage::FlippedBit), ("husk-compiler", Damage::Truncated)];
    assert_falls_back(&mut board, &description, &damages);
}

#[test]
fn released_loader_updates_and_rolls_back() {
    let (mut board, description) = new_board();
    let package = &BOARD_SPEC.uefi.as_ref().expect("a UEFI board").firmware["efibootguard"];
    let suffix = if BOARD_SPEC.code == "aarch64" { "aa64" } else { "x64" };
    let loader = package.join(format!("usr/lib/{}-linux-gnu/efibootguard/efibootguard{suffix}.efi", BOARD_SPEC.code));

    let partitions = board.partitions();
    let target = format!("::EFI/BOOT/BOOT{}.EFI", suffix.to_uppercase());
    board.on_partition(&partitions.loader, "mcopy", &["-o", &loader.to_string_lossy(), &target]);
    board.on_partition(&partitions.loader, "mdel", &[&format!("::{STARTER_FILE}")]);
    let card = File::options().read(true).write(true).open(board.card.as_ref().expect("a card")).expect("a file");
    BootGuard(partitions.states.expect("a UEFI card")).create(&card, 0).expect("written");

    board.power_on();
    board.wait_until_ready("bundled-husk");
    board.run_through_updates(&description, |board| assert!(board.console().contains("EFI Boot Guard v0.19")));
    board.assert_leaves_damaged_slot();
}
