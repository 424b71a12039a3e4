//! The optional Wi-Fi support of an image: `wpa_supplicant`, kernel modules and firmware.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result};
use husk_card::Archive;
use serde::Deserialize;

use super::dynamic::Packages;
use super::kernel::{self, Unpacked};
use super::strip::strip;
use super::{BUILD_TIME, Board, packages};
use crate::debian::{self, Content, Request};
use crate::run::root;
use crate::sbom::{Inventory, Kind};

/// The ciphers of WPA2. The kernel requests them only when a key is installed, and init loads no module on demand.
const CIPHER_MODULES: &[&str] = &["ctr", "ccm", "cmac", "ghash-generic", "gcm"];
/// The packages of an image with Wi-Fi.
const PACKAGES: &[&str] = &["wpasupplicant", "wireless-regdb"];
const SUPPLICANT: &str = "sbin/wpa_supplicant";
/// The packages of the access point in the tests.
const TEST_PACKAGES: &[&str] = &["hostapd", "iw", "busybox-static"];
/// The file in a board's output directory that the tests append to the initramfs.
const TEST_ARCHIVE: &str = "wifi-test.cpio.gz";

/// The section `wifi` of a `board.toml`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Wifi {
    /// Kernel modules of the radio.
    modules: Vec<String>,
    firmware: Option<Firmware>,
}

/// The files that the radio's driver loads.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Firmware {
    /// A package in Debian's component `non-free-firmware`.
    package: String,
    /// Paths below `/lib/firmware`.
    files: Vec<String>,
    /// Symlinks below `/lib/firmware`, with their targets.
    #[serde(default)]
    links: BTreeMap<String, String>,
}

/// Returns the requests for a board's Wi-Fi support and for its tests.
pub(super) fn requests(board: &Board) -> Vec<Request> {
    let Some(wifi) = &board.wifi else { return Vec::new() };
    let mut requests = vec![programs_request(board, PACKAGES)];
    requests.extend(wifi.firmware.iter().map(|firmware| firmware_request(board, firmware)));
    requests.extend(is_simulated(board).then(|| programs_request(board, TEST_PACKAGES)));
    requests
}

fn programs_request(board: &Board, names: &[&str]) -> Request {
    packages::request(board, Content::Programs(names.iter().map(ToString::to_string).collect()))
}

fn firmware_request(board: &Board, firmware: &Firmware) -> Request {
    packages::request(board, Content::Package(firmware.package.clone()))
}

/// Adds Wi-Fi support to an initramfs.
pub(super) fn add(archive: &mut Archive, board: &Board, kernel: &Unpacked) -> Result<()> {
    let missing =
        || format!("--wifi: {} has no radio; name its driver in the section [wifi] of board.toml", board.name);
    let wifi = board.wifi.as_ref().with_context(missing)?;
    let packages = Packages::fetch(&programs_request(board, PACKAGES))?;
    packages.add_program(archive, SUPPLICANT)?;
    // The kernel needs the signed database of radio regulations to apply `wifi.country`.
    for path in ["lib/firmware/regulatory.db", "lib/firmware/regulatory.db.p7s"] {
        archive.file(path, 0o644, packages.find(&format!("{path}-debian"))?.read()?);
    }
    if let Some(firmware) = &wifi.firmware {
        add_firmware(archive, board, firmware)?;
    }
    let names: Vec<&str> = CIPHER_MODULES.iter().copied().chain(wifi.modules.iter().map(String::as_str)).collect();
    add_modules(archive, board, kernel, "wifi", &names)
}

/// Lists the packages from which [`add`] takes files.
pub(super) fn list(inventory: &mut Inventory, board: &Board) -> Result<()> {
    let request = programs_request(board, PACKAGES);
    let set = debian::fetch(&request)?;
    let packages = Packages::fetch(&request)?;
    for (path, file) in packages.with_libraries(SUPPLICANT)? {
        inventory.add_deb(if path == SUPPLICANT { Kind::Application } else { Kind::Library }, file.deb, &set)?;
    }
    inventory.add_deb(Kind::Data, packages.find("lib/firmware/regulatory.db-debian")?.deb, &set)?;

    let Some(firmware) = board.wifi.as_ref().and_then(|wifi| wifi.firmware.as_ref()) else { return Ok(()) };
    inventory.add_deb(Kind::Firmware, &debian::fetch_one(&firmware_request(board, firmware))?, &[])
}

/// Adds modules in a directory of their own, because init deletes those of other order files once they are loaded.
fn add_modules(archive: &mut Archive, board: &Board, kernel: &Unpacked, group: &str, names: &[&str]) -> Result<()> {
    for (name, content) in kernel.modules(names)? {
        archive.append(&format!("lib/modules/order.{group}"), &format!("{group}/{name}\n"));
        archive.file(&format!("lib/modules/{group}/{name}"), 0o644, strip(board, &content)?);
    }
    Ok(())
}

fn add_firmware(archive: &mut Archive, board: &Board, firmware: &Firmware) -> Result<()> {
    let package = Packages::fetch(&firmware_request(board, firmware))?;
    for path in firmware.files.iter().map(|file| format!("lib/firmware/{file}")) {
        archive.file(&path, 0o644, package.find(&path)?.read()?);
    }

    for (link, target) in &firmware.links {
        archive.symlink(&format!("lib/firmware/{link}"), target);
    }
    Ok(())
}

/// Returns whether the board's radios are simulated, so that its Wi-Fi can be tested.
pub(super) fn is_simulated(board: &Board) -> bool {
    board.wifi.as_ref().is_some_and(|wifi| wifi.modules.iter().any(|module| module == "mac80211_hwsim"))
}

/// Writes the archive with which the tests add Wi-Fi and an access point to a board that has simulated radios.
pub(super) fn prepare_tests(board: &Board) -> Result<()> {
    if !is_simulated(board) {
        return Ok(());
    }
    fs::create_dir_all(board.output())?;
    let (mut archive, kernel) = (Archive::default(), kernel::fetch(board)?);
    add(&mut archive, board, &kernel)?;
    add_modules(&mut archive, board, &kernel, "bridge", &["bridge"])?;
    let packages = Packages::fetch(&programs_request(board, TEST_PACKAGES))?;
    for program in ["sbin/hostapd", "sbin/iw", "bin/busybox"] {
        packages.add_program(&mut archive, program)?;
    }
    archive.file("access-point", 0o755, fs::read(root().join("tests/system/tests/boards/access-point.sh"))?);
    let path = board.output().join(TEST_ARCHIVE);
    fs::write(&path, archive.write(BUILD_TIME)?).with_context(|| format!("{}", path.display()))
}
