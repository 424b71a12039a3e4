//! The identity in the flash image of a microcontroller.

use std::fs;

use husk_test_support::husk::{BAD_INPUT, command};

use crate::cli::agent::CommandOutput;

#[test]
fn identity_is_kept_only_on_request() {
    let directory = tempfile::tempdir().expect("a directory");
    let husk = |line: &str| {
        CommandOutput::new(command().current_dir(&directory).args(line.split(' ')).output().expect("husk starts"))
    };
    husk("bundle keygen release").ok();
    husk("bundle keygen gateway").ok();
    fs::write(directory.path().join("firmware.bin"), "rp2350").expect("written");

    let image =
        "board image --board rp2350 --firmware firmware.bin --key release.pub.pem --gateway-key gateway.pub.pem";
    let id = |flags: &str| husk(&format!("{image} {flags}")).ok().split_whitespace().last().expect("an ID").to_owned();
    let first = id("-o flash.bin");
    assert_eq!(id("--identity flash.bin -o flash.uf2"), first);
    assert_eq!(id("--identity flash.uf2 -o flash.uf2"), first);
    assert_ne!(id("-o flash.bin"), first);

    let output = husk(&format!("{image} --identity firmware.bin -o flash.bin"));
    assert!(output.code == BAD_INPUT && output.err.contains("--identity: "), "{output:?}");
}
