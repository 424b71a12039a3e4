//! Lists the contents of board images and firmware, for their SBOMs and licence notices.

use std::path::Path;

use anyhow::Result;
use husk_update::Version;

use super::cross::{self, Cross};
use super::{Board, kernel, loader, mcu, programs, roots, wifi};
use crate::debian;
use crate::run::root;
use crate::sbom::{Features, Inventory, Kind, Program};

/// Writes the documents of a Linux image into `slot`, the directory with a slot's files, and beside the image.
pub(super) fn write_for_image(board: &Board, version: &Version, crates: &[Program], slot: &Path) -> Result<()> {
    let mut inventory = Inventory::new(Kind::OperatingSystem, &format!("husk-{}", board.name), &version.to_string());
    inventory.add_programs(&root().join("Cargo.toml"), &board.target, crates)?;
    inventory.add_rust()?;
    inventory.add_libgcc(Cross::find(&board.target)?.gcc)?;

    let mut requests = vec![
        (Kind::OperatingSystem, kernel::request(board)),
        (Kind::Library, cross::libc_request(&board.target, &board.kernel.architecture)),
        (Kind::Application, programs::request(board)),
        (Kind::Data, roots::request(board)),
    ];
    requests.extend(loader::request(board).map(|request| (Kind::Firmware, request)));
    for (kind, request) in requests {
        inventory.add_deb(kind, &debian::fetch_one(&request)?, &[])?;
    }
    for name in &board.kernel.own {
        inventory.add_kernel_module(name)?;
    }
    if board.with_wifi {
        wifi::list(&mut inventory, board)?;
    }

    let documents = inventory.render()?;
    documents.write_for_slot(slot)?;
    documents.write_beside(&board.output(), &format!("{}-{version}", board.name)).map(drop)
}

/// Writes the documents of a microcontroller's firmware beside it, in `output`.
pub(super) fn write_for_firmware(package: &str, target: &str, output: &Path) -> Result<()> {
    let mut inventory = Inventory::new(Kind::Firmware, &format!("husk-{package}"), env!("CARGO_PKG_VERSION"));
    inventory.add_programs(&mcu::manifest(), target, &[Program { package, features: Features::Default }])?;
    inventory.add_rust()?;
    inventory.render()?.write_beside(output, "firmware").map(drop)
}
