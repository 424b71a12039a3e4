//! A board obeys only fresh orders of its own gateway.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use husk_images::bundle::PrivateKey;
use husk_mcu_wire::frame::{MAX_FRAME, Reader};
use husk_mcu_wire::node::{self, Area, Change, Hello, Order, Refusal, Request, Resident, Response};
use husk_test_support::namespace::is_isolated;

use super::rig::{Rig, actor, instance};
use crate::mcu::board::{Board, until};

impl Board {
    /// Sends a request of a gateway over the serial line.
    pub(super) fn ask(&self, request: Request<'_>) -> Response {
        let mut line = TcpStream::connect(self.address()).expect("a line");
        line.set_read_timeout(Some(Duration::from_secs(2))).expect("set");
        let sequence = line.local_addr().expect("an address").port();

        let mut reader = Reader::default();
        for _ in 0..30 {
            line.write_all(node::write(sequence, &request, &mut [0; MAX_FRAME]).expect("a frame")).expect("written");
            let mut byte = [0];
            while line.read_exact(&mut byte).is_ok() {
                if let Some(frame) = reader.feed(byte[0]).filter(|frame| frame.sequence == sequence) {
                    return node::read(frame).expect("a response");
                }
            }
        }
        panic!("no response to {request:?}");
    }

    pub(super) fn hello(&self) -> Hello {
        let Response::Hello(hello) = self.ask(Request::Hello) else { panic!("no hello") };
        hello
    }

    pub(super) fn residents(&self) -> Vec<Resident> {
        let Response::Pods(residents) = self.ask(Request::Pods) else { panic!("no pods") };
        residents
    }

    fn order(&self, order: Order, key: &str) -> Response {
        let key = PrivateKey::read(&self.path(format!("{key}.pem"))).expect("a key");
        self.ask(Request::Order { order, signature: &key.sign(&order.message()) })
    }
}

#[test]
fn foreign_and_replayed_orders_are_refused() {
    let Some(mut rig) = Rig::start() else { return };
    rig.run("web", &actor("wait"));
    rig.gateway.kill();

    let (hello, resident) = (rig.board.hello(), rig.board.residents()[0]);
    let change = Change::Remove { pod: resident.serial, grace_seconds: None };
    let order = Order { device: hello.id, serial: hello.serial + 1, change };
    for (order, key, refusal) in [
        (order, "key", Refusal::Signature),
        (Order { device: [7; 16], ..order }, "gateway", Refusal::Signature),
        (Order { serial: 0, ..order }, "gateway", Refusal::Replayed),
    ] {
        assert_eq!(rig.board.order(order, key), Response::Refused(refusal), "{order:?}");
    }

    // The board takes the last serial for a repetition, and acknowledges it without an effect.
    assert_eq!(rig.board.order(Order { serial: hello.serial, ..order }, "gateway"), Response::Done);
    assert_eq!(rig.board.residents(), [resident]);
    let erase = Request::Erase { area: Area::Place(resident.place), offset: 0 };
    assert_eq!(rig.board.ask(erase), Response::Refused(Refusal::Busy));

    assert_eq!(rig.board.order(order, "gateway"), Response::Done);
    until(|| rig.board.residents(), Vec::is_empty);

    // The gateway puts the pod back, and the recorded order must not remove it again, even after a power cut.
    rig.start_gateway();
    rig.run("other", &actor("wait"));
    rig.gateway.kill();
    rig.power_cycle();
    assert_eq!(rig.board.order(order, "gateway"), Response::Refused(Refusal::Replayed));
    assert_eq!(rig.board.residents().len(), 2);
}

#[test]
fn gateway_with_another_key_changes_nothing() {
    let Some(mut rig) = Rig::start() else { return };
    let web = rig.run("web", &actor("wait"));

    rig.gateway.kill();
    rig.board.husk("bundle keygen stranger").expect("keys");
    std::fs::rename(rig.board.path("stranger.pem"), rig.board.path("gateway.pem")).expect("moved");
    rig.start_gateway();

    rig.create("other", &actor("wait"));
    assert!(rig.wait_for_reason("other", "UnsupportedBoard").contains("another key"));
    assert_eq!(instance(&rig.pod("web")), instance(&web));
}

#[test]
fn board_with_a_bundle_shows_its_pods_beside_those_of_the_gateway() {
    if !is_isolated() {
        return;
    }
    let (board, _) = Board::with_identity("");
    board.bundle("first", &crate::mcu::manifests::single_actor_pod("fixed", "lines=1 wait"), "").expect("a bundle");
    let keys = "--key key.pub.pem --gateway-key gateway.pub.pem";
    board.husk(&format!("board image --firmware firmware.bin {keys} -o flash.bin first")).expect("an image");

    let settings = format!("microcontrollers: {}", board.settings());
    let rig = Rig::connect(board, &settings);
    rig.run("added", &actor("lines=2 wait"));
    rig.wait_for_line("added", "line 2");

    let pods = rig.get(super::rig::PODS);
    let mut names = pods["items"].as_array().into_iter().flatten().filter_map(|pod| pod["metadata"]["name"].as_str());
    rig.wait_for_line(names.find(|name| name.starts_with("fixed")).expect("the bundle's pod"), "line 1");
}
