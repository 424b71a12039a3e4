//! The optional Wi-Fi support of an image: `wpa_supplicant`, kernel modules and firmware.

use std::fs;

use anyhow::{Context, Result};
use serde::Deserialize;

use super::cpio::Archive;
use super::dynamic::Packages;
use super::kernel::{self, Unpacked};
use super::strip::strip;
use super::{BUILD_TIME, Board};
use crate::debian;
use crate::run::{cache_dir, root};

/// The ciphers of WPA2. The kernel requests them only when a key is installed, and init loads no module on demand.
const CIPHER_MODULES: &[&str] = &["ctr", "ccm", "cmac", "ghash-generic", "gcm"];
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
}

/// Adds Wi-Fi support to an initramfs.
pub(super) fn add(archive: &mut Archive, board: &Board, kernel: &Unpacked) -> Result<()> {
    let missing =
        || format!("--wifi: {} has no radio; name its driver in the section [wifi] of board.toml", board.name);
    let wifi = board.wifi.as_ref().with_context(missing)?;
    let packages = Packages::fetch(board, &["wpasupplicant", "wireless-regdb"])?;
    packages.add_program(archive, "sbin/wpa_supplicant")?;
    packages.add_licences(archive)?;
    // The kernel needs the signed database of radio regulations to apply `wifi.country`.
    for path in ["lib/firmware/regulatory.db", "lib/firmware/regulatory.db.p7s"] {
        archive.file(path, 0o644, packages.read(&format!("{path}-debian"))?);
    }
    if let Some(firmware) = &wifi.firmware {
        add_firmware(archive, board, firmware)?;
    }
    let names: Vec<&str> = CIPHER_MODULES.iter().copied().chain(wifi.modules.iter().map(String::as_str)).collect();
    add_modules(archive, board, kernel, "wifi", &names)
}

/// Adds modules in a directory of their own, because init deletes those of other order files once they are loaded.
fn add_modules(archive: &mut Archive, board: &Board, kernel: &Unpacked, group: &str, names: &[&str]) -> Result<()> {
    for (name, content) in kernel.modules(names)? {
        archive.append(&format!("lib/modules/order.{group}"), &format!("{group}/{name}\n"));
        archive.file(&format!("lib/modules/{group}/{name}"), 0o644, strip(board, &content)?);
    }
    Ok(())
}

fn add_firmware(archive: &mut Archive, board: &Board, Firmware { package, files }: &Firmware) -> Result<()> {
    let suite = board.kernel.suite.as_str();
    let cached = cache_dir()?.join(format!("{package}-{suite}"));
    if !cached.is_dir() {
        eprintln!("boards: fetching {package} ({suite}; unpacked into the cache)");
        debian::unpack(package, Some(suite), "non-free-firmware", &cached)?;
    }
    let paths = files.iter().map(|file| format!("lib/firmware/{file}"));
    for path in paths.chain([format!("usr/share/doc/{package}/copyright")]) {
        let content = fs::read(cached.join(&path)).or_else(|_| fs::read(cached.join("usr").join(&path)));
        archive.file(&path, 0o644, content.with_context(|| format!("{package}: cannot read {path}"))?);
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
    let packages = Packages::fetch(board, &["hostapd", "iw", "busybox-static"])?;
    for program in ["sbin/hostapd", "sbin/iw", "bin/busybox"] {
        packages.add_program(&mut archive, program)?;
    }
    archive.file("access-point", 0o755, fs::read(root().join("tests/tests/boards/access-point.sh"))?);
    let path = board.output().join(TEST_ARCHIVE);
    fs::write(&path, archive.write(BUILD_TIME)?).with_context(|| format!("{}", path.display()))
}
