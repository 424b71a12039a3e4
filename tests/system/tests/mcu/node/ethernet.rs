//! A board that connects over Ethernet. QEMU's own network has a DHCP server, and its router is the loopback interface
//! of the test's namespace.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::{Arc, Mutex};

use husk_test_support::namespace::is_isolated;
use husk_test_support::peers::{echo, serve};
use husk_test_support::world::is_ready;
use serde_json::json;

use super::rig::{Rig, actor, app, spec};
use crate::mcu::board::{Board, until};

fn settings(board: &Board, id: &str) -> String {
    let section =
        json!({"key": board.path("gateway.pem"), "listen": "127.0.0.1:7475", "nodes": [{"name": "chip", "id": id}]});
    format!("microcontrollers: {section}")
}

/// Forwards the board's port to the gateway's, and returns a record of all bytes.
fn tap() -> Arc<Mutex<Vec<u8>>> {
    let record = Arc::new(Mutex::new(Vec::new()));
    let shared = record.clone();

    serve("127.0.0.1:7474", move |board| {
        let Ok(gateway) = TcpStream::connect("127.0.0.1:7475") else { return };
        let copy = |mut from: &TcpStream, mut to: &TcpStream| {
            let mut bytes = [0; 2048];
            drop(to.set_nodelay(true));
            while let Ok(length @ 1..) = from.read(&mut bytes) {
                shared.lock().expect("locked").extend(&bytes[..length]);
                drop(to.write_all(&bytes[..length]));
            }
            drop(to.shutdown(std::net::Shutdown::Both));
        };
        std::thread::scope(|scope| {
            scope.spawn(|| copy(&board, &gateway));
            copy(&gateway, &board);
        });
    });
    record
}

#[test]
fn board_connects_with_dhcp_over_an_encrypted_channel() {
    if !is_isolated() {
        return;
    }
    let record = tap();
    echo("192.0.2.7:7");
    let (board, id) = Board::with_identity("--gateway router:7474");
    let settings = settings(&board, &id);
    let mut rig = Rig::connect(board, &settings);

    rig.create("caller", &spec("caller:1", "tcp 192.0.2.7 7 1000"));
    rig.wait_for_line("caller", "echoed");
    let seen = record.lock().expect("locked").clone();
    assert!(seen.len() > 2000 && !seen.windows(6).any(|bytes| bytes == b"echoed" || bytes == b"192.0."));

    rig.power_cycle();
    rig.wait_for_pod("caller", |pod| is_ready(pod) && app(pod)["restartCount"] == 1);

    rig.gateway.kill();
    rig.start_gateway();
    rig.run("later", &actor("wait"));
}

#[test]
fn board_with_another_identity_is_not_accepted() {
    if !is_isolated() {
        return;
    }
    let (board, id) = Board::with_identity("--gateway 10.0.2.2:7475");
    let settings = settings(&board, &id);
    let mut rig = Rig::connect(board, &settings);
    rig.run("web", &actor("wait"));

    // The stranger has the gateway's public key, which is no secret.
    rig.board.cut_power();
    let name = crate::mcu::board::board_type().name;
    let keys = "--key key.pub.pem --gateway-key gateway.pub.pem --gateway 10.0.2.2:7475";
    rig.board
        .husk(&format!("board image --board {name} --firmware firmware.bin {keys} -o flash.bin"))
        .expect("an image");
    rig.power_cycle();

    rig.gateway
        .until("the refusal", |gateway| gateway.log().contains("is not in husk.microcontrollers.nodes").then_some(()));
    rig.wait_for_node(|node| !is_ready(node));
    assert_eq!(rig.board.residents(), []);
}

#[test]
fn ephemeral_key_does_not_repeat_when_the_boot_counter_is_lost() {
    if !is_isolated() {
        return;
    }
    let greetings = Arc::new(Mutex::new(Vec::new()));
    let shared = greetings.clone();
    serve("127.0.0.1:7474", move |board| {
        let Ok(gateway) = TcpStream::connect("127.0.0.1:7475") else { return };
        std::thread::scope(|scope| {
            scope.spawn(|| drop(std::io::copy(&mut &gateway, &mut &board)));

            // These bytes are a length and the ephemeral key, or the start of both after the request for a challenge.
            let mut start = [0; 34];
            let forward = |part: &mut [u8]| (&board).read_exact(part).and_then(|()| (&gateway).write_all(part));
            if start.chunks_mut(2).try_for_each(forward).is_ok() {
                shared.lock().expect("locked").push(start);
            }
            drop(std::io::copy(&mut &board, &mut &gateway));
            drop(gateway.shutdown(std::net::Shutdown::Both));
        });
    });

    let (board, id) = Board::with_identity("--gateway router:7474");
    let image = fs::read(board.path("flash.bin")).expect("an image");
    let settings = settings(&board, &id);
    fs::write(board.path("no-generator"), "").expect("written");
    let mut rig = Rig::connect(board, &settings);

    let seen = || greetings.lock().expect("locked").clone();
    for (has_generator, prefix) in [(false, [0, 0]), (true, [0, 96])] {
        if has_generator {
            fs::remove_file(rig.board.path("no-generator")).expect("removed");
        }
        for _ in 0..2 {
            let before = seen().len();
            rig.board.tamper(|flash| flash.copy_from_slice(&image));
            until(seen, |all| all[before..].iter().any(|start| start.starts_with(&prefix)));
        }
    }

    let all = seen();
    assert_eq!(BTreeSet::from_iter(&all).len(), all.len());
}
