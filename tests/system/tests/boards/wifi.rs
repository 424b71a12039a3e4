//! A board joins a WPA2 network. The radios are those of `mac80211_hwsim`, and `access-point.sh` runs hostapd on one.

use std::fs;
use std::path::PathBuf;

use crate::boards::board::{Board, until};
use crate::boards::kind::BOARD_SPEC;
use crate::boards::workstation::Workstation;

/// The network of the access point, as YAML. Both values contain characters that are special in configuration files.
const SSID: &str = r#"'Halle 3 "Süd"'"#;
const PASSPHRASE: &str = r##"'pump "#3" \ room'"##;

fn board(passphrase: &str) -> Board {
    let workstation = Workstation::new();
    let wifi = format!("wifi: {{ssid: {SSID}, passphrase: {passphrase}, country: DE}}");
    workstation.write("data/board.yaml", format!("watchdog: {{timeoutSeconds: 45}}\n{wifi}"));
    Board::new(workstation)
}

/// Powers on a board whose only interface is a radio. Returns `None` if this kind of board has no simulated radios.
fn board_with_radio(passphrase: &str) -> Option<Board> {
    if !BOARD_SPEC.has_simulated_radios {
        husk_prerequisites::not_applicable("the board has no simulated radios");
        return None;
    }
    let initramfs = BOARD_SPEC.command.iter().skip_while(|arg| *arg != "-initrd").nth(1).expect("an initramfs");
    let addition = PathBuf::from(std::env::var_os("HUSK_BOARD").expect("a path")).with_file_name("wifi-test.cpio.gz");
    let mut board = board(passphrase);
    // The kernel unpacks concatenated archives in order, and the emulator uses its last `-initrd`.
    let parts = [fs::read(initramfs), fs::read(addition)].map(|part| part.expect("`cargo xtask boards test` built it"));
    board.workstation.write("initramfs", parts.concat());
    board.add_args("-initrd initramfs");
    board.kernel_args = "rdinit=/access-point";
    board.memory = "256M";
    board.power_on();
    Some(board)
}

#[test]
fn api_is_reached_through_wpa2() {
    let Some(board) = board_with_radio(PASSPHRASE) else { return };
    board.wait_for_console("wlan0: 10.0.2.15/24");
    until("the API", || board.try_request("GET", "/version", None)).ok();
    board.query_console("network", "wlan0: link up");
    assert!(!board.console().contains("init: eth0"));
}

#[test]
fn wrong_passphrase_is_reported() {
    let Some(board) = board_with_radio("not-the-right-one") else { return };
    board.query_console("network", "wlan0: link down, the access point rejected the key");
    assert!(!board.console().contains("not-the-right-one") && !board.console().contains("10.0.2.15"));
}

#[test]
fn image_without_wifi_keeps_its_cable() {
    let mut board = board(PASSPHRASE);
    board.power_on();
    board.wait_for_console("this image has no supplicant");
    board.request("GET", "/version", None).ok();
}
