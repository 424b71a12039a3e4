//! The first version of a node's formats. The fixture has the keys, a signed module, a firmware update, and both the
//! flash of a `virt-riscv32` and the gateway's store with the pod `web`.

use std::fs::{self, File};

use flate2::read::GzDecoder;
use husk_images::bundle::PublicKey;
use husk_mcu_wire::bundle::Bundle;
use husk_mcu_wire::frame::Frame;
use husk_mcu_wire::node::{self, Area, Change, FIRMWARE_HEADER, Order, Request};
use husk_test_support::husk::root;
use husk_test_support::namespace::is_isolated;
use husk_test_support::world::is_ready;

use super::rig::{Rig, app, spec};
use crate::mcu::board::{Board, board_type};

fn unpack(board: &Board) {
    let file = File::open(root().join("tests/fixtures/mcu-node-1.tar.gz")).expect("the fixture");
    tar::Archive::new(GzDecoder::new(file)).unpack(board.path("")).expect("unpacked");
}

#[test]
fn flash_store_and_signed_module_keep_working() {
    if !is_isolated() {
        return;
    }
    let (board, _) = Board::with_identity("");
    unpack(&board);
    let kept = fs::read(board.path("flash-after-firmware.bin")).expect("a file");
    let mut flash = fs::read(board.path("flash.bin")).expect("a flash");
    flash[board_type().key().end - 4096..].copy_from_slice(&kept);
    fs::write(board.path("flash.bin"), flash).expect("written");

    // The gateway must have its store before it is configured for the board, or it would create a new one.
    let mut gateway = husk_test_support::site::Site::start_isolated("");
    gateway.kill();
    fs::rename(board.path("boards"), gateway.data.join("boards")).expect("moved");
    gateway.configure(&format!("husk: {{microcontrollers: {}}}", board.settings()));
    let mut rig = Rig { board, gateway };
    rig.power_cycle();
    rig.start_gateway();

    let web = rig.wait_for_pod("web", |pod| is_ready(pod) && app(pod)["restartCount"] == 1);
    assert_eq!(web["metadata"]["uid"], "05b5ea0c-b957-4103-8013-7b24ba07df96");
    rig.wait_for_line("web", "line 2");

    let import = format!("image import actor.wasm --name actor:1 --data-dir {}", rig.gateway.data.display());
    rig.board.husk(&import).expect("imported");
    rig.run("later", &spec("actor:1", "wait"));
}

#[test]
fn firmware_update_and_requests_keep_their_encoding() {
    let board = Board::new();
    unpack(&board);
    let key = PublicKey::read(&board.path("key.pub.pem")).expect("a key");
    let update = fs::read(board.path("update.husk")).expect("a file");
    let manifest = Bundle::verify(&update, key.as_bytes()).expect("an update").manifest;
    assert_eq!((manifest.board.strip_prefix(node::FIRMWARE), manifest.name), (Some("mps2-an505"), "1.4.0"));
    assert!(update[FIRMWARE_HEADER..].starts_with(b"mps2-an505"));

    let order = Order { device: [7; 16], serial: 5, change: Change::Remove { pod: 3, grace_seconds: Some(9) } };
    let removal = [&[6][..], &[7; 16], &[5, 1, 3, 1, 9, 1, 0xaa]].concat();
    for (message, request) in [
        (&[0][..], Request::Hello),
        (&[1, 4], Request::Poll { after: 4 }),
        (&[5, 0, 2, 8, 1, 0xaa], Request::Write { area: Area::Place(2), offset: 8, bytes: &[0xaa] }),
        (&removal, Request::Order { order, signature: &[0xaa] }),
        (&[7, 4, 1, 0], Request::Answer { call: 4, result: -1, bytes: &[] }),
    ] {
        assert_eq!(node::read(Frame { version: 2, sequence: 0, message }), Some(request));
    }
}
