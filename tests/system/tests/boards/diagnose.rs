//! `husk diagnose` on a workstation, for a board.

use std::fs;
use std::io::Read as _;

use crate::boards::board::Board;
use crate::boards::workstation::{Workstation, script};

#[test]
fn archive_has_the_system_log_and_no_keys() {
    let workstation = Workstation::with(&[script("meter", "echo measuring; sleep 100000")]);
    // Init warns about this YAML tag, which is a passphrase without quotes.
    workstation.write(
        "data/board.yaml",
        "watchdog: {timeoutSeconds: 45}\nwifi:\n  ssid: plant\n  passphrase: !s3cr3t-s3cr3t\n",
    );
    let mut board = Board::new(workstation);
    board.power_on();
    board.wait_for_log("meter-husk", "measuring");
    crate::boards::board::until("the persistent log", || {
        board.request("GET", "/husk/diagnostics", None).body.contains("board.yaml: line 4").then_some(())
    });

    let read = |name: &str| fs::read_to_string(board.workstation.path(name)).expect(name);
    let config = read("kubeconfig").replace("https://board", &format!("https://{}", board.address.expect("a network")));
    board.workstation.write("remote", &config);
    board.workstation.husk(&["diagnose", "--kubeconfig", "remote", "-o", "support.tar.gz"]);
    let (file, mut tar) = (fs::File::open(board.workstation.path("support.tar.gz")).expect("an archive"), Vec::new());
    flate2::read::GzDecoder::new(file).read_to_end(&mut tar).expect("gzip");
    let text = String::from_utf8_lossy(&tar);

    for expected in ["measuring", "system/data/messages", "board.yaml: line 4: [redacted]", "10.0.2.15/24"] {
        assert!(text.contains(expected), "{expected} is missing");
    }
    let (config, key) = (config.parse::<serde_json::Value>().expect("JSON"), read("data/credentials/tls.key"));
    let token = config["users"][0]["user"]["token"].as_str().expect("a token");
    for forbidden in ["s3cr3t", token, key.lines().nth(2).expect("a line"), "PRIVATE KEY", "omitted.txt"] {
        assert!(!text.contains(forbidden), "the archive contains {forbidden}");
    }
}
