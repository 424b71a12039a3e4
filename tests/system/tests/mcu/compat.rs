//! The current firmware runs the bundles, flash log, frames and guests of the released version. See
//! `docs/reference/compatibility.md`.

use std::fs;
use std::io::{BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use husk_mcu_wire::Slot;
use husk_mcu_wire::frame::{MAX_FRAME, Reader};
use husk_mcu_wire::message::{Request, Response};
use husk_test_support::fixtures;
use husk_test_support::husk::root;

use crate::mcu::board::{Board, Sleep, board_type, until};

/// Returns a board that is switched off, with the microcontroller fixtures in its directory.
fn board() -> Board {
    let board = Board::new();
    fixtures::unpack("mcu", &board.path(""));
    board
}

/// Flashes the current firmware with the released key and a released bundle of the greenhouse example, and switches the
/// board on.
fn flash_greenhouse(board: &mut Board) {
    let bundle = format!("{}/greenhouse.husk", board_type().name);
    let command = format!("board image --firmware firmware.bin --key release.pub.pem -o flash.bin {bundle}");
    board.husk(&command).expect("the released bundle is accepted");
    board.switch_on(Sleep::Real);
}

/// Checks that the greenhouse example works from end to end: I2C sensor, mailbox, output pin and input pin.
fn assert_greenhouse_works(board: &Board) {
    board.wait_for_container("thermostat", "sensor", |status| status["ready"] == true);
    board.wait_for_output("logs thermostat -c heater", "for 21 C");
    board.wait_for_output("logs presses -c counter", " presses");
    board.assert_unharmed();
}

#[test]
fn released_bundle_runs() {
    let mut board = board();
    flash_greenhouse(&mut board);
    assert_greenhouse_works(&board);
}

#[test]
fn released_guests_run() {
    let board = Board::new();
    fixtures::unpack("guests", &board.path(""));
    let pods = fs::read_to_string(root().join("examples/mcu/greenhouse.yaml")).expect("the example exists");
    let images = "--image greenhouse=greenhouse.wasm --image mcu-counter=mcu-counter.wasm";
    assert_greenhouse_works(&board.start(&pods, images, Sleep::Real));
}

/// A firmware upgrade replaces the start of the flash and keeps the key, both slots and the log.
#[test]
fn released_flash_resumes() {
    let mut board = board();
    let mut flash = fs::read(board.path(board_type().name).join("flash.bin")).expect("the fixture has this board");
    let firmware = fs::read(board.path("firmware.bin")).expect("the firmware exists");
    flash[..firmware.len()].copy_from_slice(&firmware);
    fs::write(board.path("flash.bin"), flash).expect("the flash is written");
    board.switch_on(Sleep::Real);

    board.wait_for_output("board status", "update in slot B\n");
    board.wait_for_output("logs web", "line 1\nline 2\n");
    // Without the released record, the container would start with a restart count of 0.
    assert_eq!(board.wait_for_container("web", "app", |status| status["ready"] == true)["restartCount"], 1);
    board.assert_unharmed();

    // The container was running under `restartPolicy: Never` when the power was cut.
    until(|| board.pod("migration")["status"]["phase"].clone(), |phase| phase == "Failed");
    assert_eq!(board.query("logs migration -c app"), "");
}

/// Sends the recorded requests byte for byte. Each response but that to a read must be the recorded one.
fn replay(board: &Board, recording: &str, keep: impl Fn(&Request<'_>) -> bool) {
    let line = TcpStream::connect(board.address()).expect("the serial line is open");
    line.set_read_timeout(Some(Duration::from_secs(150)))
        .and_then(|()| line.set_nodelay(true))
        .expect("socket options");
    let mut received = BufReader::new(&line).bytes().map(|byte| byte.expect("the board responds"));
    for exchange in fixtures::exchanges(&board.path(format!("{recording}.frames"))) {
        let mut reader = Reader::default();
        let (last, start) = exchange.request.split_last().expect("the request is not empty");
        assert!(start.iter().all(|byte| reader.feed(*byte).is_none()));
        let frame = reader.feed(*last).expect("the frame is valid");
        let request: Request<'_> = frame.read().expect("the request decodes");
        if !keep(&request) {
            continue;
        }
        (&line).write_all(&exchange.request).expect("the request is sent");
        let mut reader = Reader::default();
        let answered = received.find_map(|byte| {
            let answer = reader.feed(byte).filter(|answer| answer.sequence == frame.sequence)?;
            if matches!(request, Request::Read { .. }) {
                assert!(matches!(answer.read(), Some(Response::Part { .. })), "{request:?}: {answer:?}");
            } else {
                assert_eq!(answer.write(&mut [0; MAX_FRAME]), Some(&exchange.response[..]), "{request:?}");
            }
            Some(())
        });
        assert!(answered.is_some(), "the line closed before the response to {request:?}");
    }
}

#[test]
fn released_frames_are_understood() {
    let mut board = board();
    flash_greenhouse(&mut board);
    board.wait_for_output("get pods", "Running");
    let is_command = |request: &Request<'_>| !matches!(request, Request::Read { .. });

    // The recorded upload is a bundle for netduinoplus2, which other boards refuse to apply.
    if board_type().name == "netduinoplus2" {
        replay(&board, "apply", is_command);
    } else {
        replay(&board, "apply", |request| matches!(request, Request::Begin(_) | Request::Write { .. }));
        board.query(&format!("board apply {}/update.husk", board_type().name));
    }
    let running = || board.link().summary().ok().and_then(|summary| summary.bundle);
    until(running, |bundle| bundle.as_ref().is_some_and(|bundle| bundle.slot == Slot::B && bundle.is_settled));

    replay(&board, "reset", is_command);
    board.wait_for_container("web", "app", |status| status["restartCount"] == 1 && status["ready"] == true);
    // The length of a record may have changed, so only the first part of each subject is requested.
    replay(&board, "read", |request| matches!(request, Request::Read { offset: 0, .. }));
    replay(&board, "delete", is_command);
    until(|| board.query("get pods -o name"), |pods| pods == "pod/migration\n");
}
