//! The serial line: noise, unexpected requests and a real terminal.

use std::fs::{self, File};
use std::io::{BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::os::fd::{AsRawFd as _, FromRawFd as _};
use std::ptr::{null, null_mut};
use std::time::Duration;

use husk_mcu_wire::frame::{Frame, MAX_FRAME, Reader, VERSION};
use husk_mcu_wire::message::{Refusal, Request, Response};
use husk_test_support::husk::root;

use crate::mcu::board::{Board, rng};
use crate::mcu::manifests::single_actor_pod;

/// Sends the corpus of the `frames` fuzz target in valid frames, first unchanged and then with mutated bytes.
#[test]
fn board_decodes_frames_like_host_and_ignores_noise() {
    let board = Board::with_pods(&single_actor_pod("web", "wait"));
    board.wait_for_output("get pods", "Running");
    let corpus = root().join("tests/fuzz/corpus/frames").read_dir().expect("a corpus");
    let mut corpus: Vec<Vec<u8>> = corpus.flatten().map(|entry| fs::read(entry.path()).expect("an input")).collect();
    corpus.sort();
    let mut line = TcpStream::connect(board.address()).expect("a line");
    line.set_read_timeout(Some(Duration::from_secs(1))).and_then(|()| line.set_nodelay(true)).expect("a socket");
    let (mut received, mut reader, mut random) =
        (BufReader::new(line.try_clone().expect("a socket")).bytes(), Reader::default(), rng());
    for (sequence, input) in (0..1000).zip(corpus.iter().cycle()) {
        let mut message = input[..input.len().min(240)].to_vec();
        if let Some(byte) =
            message.get_mut(random(input.len().max(1))).filter(|_| usize::from(sequence) >= corpus.len())
        {
            *byte = [0, 1, 0xff, random(256) as u8][random(4)];
        }
        let frame = Frame {
            version: if sequence % 50 == 49 { husk_mcu_wire::node::v3::VERSION + 1 } else { VERSION },
            sequence,
            message: &message,
        };
        let request = frame.read::<Request<'_>>();
        if matches!(request, Some(Request::Reset | Request::Delete { generation: 0, pod: 0, .. })) {
            continue;
        }
        let noise = if sequence % 100 == 0 { 600 } else { random(4) };
        line.write_all(&Vec::from_iter((0..noise).map(|_| random(256) as u8))).expect("written");
        let is_understood = (0..60).find_map(|_| {
            line.write_all(frame.write(&mut [0; MAX_FRAME]).expect("it fits")).expect("written");
            received.by_ref().map_while(Result::ok).find_map(|byte| {
                let answer = reader.feed(byte).filter(|answer| answer.sequence == sequence)?;
                Some(answer.read::<Response<'_>>().expect("a response") != Response::Refused(Refusal::NotUnderstood))
            })
        });
        assert_eq!(is_understood, Some(request.is_some()), "{frame:?}");
    }
    drop((line, received));
    assert_eq!(board.wait_for_container("web", "app", |status| status["ready"] == true)["restartCount"], 0);
    board.assert_unharmed();
}

#[test]
fn protocol_tolerates_corrupted_bytes() {
    let board = Board::with_pods(&single_actor_pod("web", "wait"));
    let (mut pty_master, mut pty_slave) = (0, 0);
    // SAFETY: `openpty` returns two new descriptors that have no other owner.
    let (pty_master, pty_slave) = unsafe {
        assert_eq!(libc::openpty(&mut pty_master, &mut pty_slave, null_mut(), null(), null()), 0);
        (File::from_raw_fd(pty_master), File::from_raw_fd(pty_slave))
    };
    let line = File::from(std::os::fd::OwnedFd::from(TcpStream::connect(board.address()).expect("a line")));
    // Relay both directions, and flip a bit in every 70th byte to the board and every 1000th byte from it.
    for (from, to, every) in [(&pty_master, &line, 70), (&line, &pty_master, 1000)] {
        let [from, mut to] = [from, to].map(|end| end.try_clone().expect("an end"));
        let mut bytes = BufReader::new(from).bytes().zip(1..);
        std::thread::spawn(move || bytes.try_for_each(|(byte, at)| to.write_all(&[byte? ^ u8::from(at % every == 0)])));
    }
    let port = fs::read_link(format!("/proc/self/fd/{}", pty_slave.as_raw_fd())).expect("a terminal");
    assert_eq!(board.husk(&format!("--device serial:{} get pods -o name", port.display())).as_deref(), Ok("pod/web\n"));
}
