//! The current `husk` talks to a board with the released firmware, which is replayed from a recording.

use std::collections::HashMap;
use std::io::{BufReader, Read as _, Write as _};
use std::net::TcpListener;

use husk_mcu_wire::frame::{self, Frame, MAX_FRAME, Reader};
use husk_mcu_wire::message::{Request, Response};
use husk_test_support::fixtures::{self, Exchange};
use husk_test_support::husk::output;
use serde_json::Value;

use super::restart_count;

fn recording(name: &str) -> Vec<Exchange> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    fixtures::unpack("mcu", directory.path());
    fixtures::exchanges(&directory.path().join(format!("{name}.frames")))
}

/// Calls `inspect` with the one frame that `bytes` contains.
fn with_frame<T>(bytes: &[u8], inspect: impl Fn(Frame<'_>) -> T) -> T {
    let mut reader = Reader::default();
    bytes.iter().find_map(|byte| reader.feed(*byte).map(&inspect)).expect("the frame is valid")
}

#[test]
fn frames_encode_to_the_released_bytes() {
    for Exchange { request, response } in ["apply", "reset", "read", "delete"].into_iter().flat_map(recording) {
        with_frame(&request, |frame| {
            let message: Request<'_> = frame.read().expect("the request decodes");
            assert_eq!(frame::write(frame.sequence, &message, &mut [0; MAX_FRAME]), Some(&request[..]));
        });
        with_frame(&response, |frame| {
            let message: Response<'_> = frame.read().expect("the response decodes");
            assert_eq!(frame::write(frame.sequence, &message, &mut [0; MAX_FRAME]), Some(&response[..]));
        });
    }
}

/// Runs `husk --device` against a server that sends the recorded response to each request, and returns the output.
fn run_against_recording(arguments: &[&str]) -> String {
    let message = |bytes: &[u8]| with_frame(bytes, |frame| (frame.version, frame.message.to_vec()));
    let responses: HashMap<_, _> =
        recording("read").iter().map(|exchange| (message(&exchange.request), message(&exchange.response))).collect();
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let device = format!("tcp:{}", listener.local_addr().expect("the listener is bound"));
    std::thread::spawn(move || {
        let (line, _) = listener.accept().expect("husk connects");
        let mut reader = Reader::default();
        for byte in BufReader::new(&line).bytes().map_while(Result::ok) {
            let Some(request) = reader.feed(byte) else { continue };
            let response = responses.get(&(request.version, request.message.to_vec()));
            let (version, message) = response.unwrap_or_else(|| panic!("the released husk never sent {request:?}"));
            let response = Frame { version: *version, sequence: request.sequence, message };
            if (&line).write_all(response.write(&mut [0; MAX_FRAME]).expect("the frame fits")).is_err() {
                break;
            }
        }
    });
    let output = output(&[&["--device", &device], arguments].concat());
    assert!(output.status.success(), "husk {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[test]
fn released_firmware_can_be_queried() {
    let pod = |name| -> Value {
        serde_json::from_str(&run_against_recording(&["get", "pod", name, "-o", "json"])).expect("the output is JSON")
    };
    let web = pod("web");
    assert_eq!(web["status"]["phase"], "Running");
    assert_eq!(restart_count(&web, "app"), 1);
    assert_eq!(pod("migration")["status"]["phase"], "Failed");
    assert_eq!(run_against_recording(&["logs", "web"]), "line 1\nline 2\n");
    assert!(run_against_recording(&["get", "events"]).contains("The board has started"));
    assert!(run_against_recording(&["board", "status"]).contains("update in slot B"));
}
