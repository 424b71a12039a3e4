//! Pins and buses from `--devices`. The UART is the emulator's. Under QEMU the firmware simulates the rest, and under Renode
//! the board's script connects models to the chip's pins.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use crate::mcu::board::{Board, Sleep, board_type, is_renode, until};
use crate::mcu::manifests::{pod, single_actor_pod};

/// The claims of the guest `mcu-buses`.
pub(crate) const CLAIMS: [&str; 5] =
    ["gpio.husk.dev/relay", "gpio.husk.dev/sense", "i2c.husk.dev/air", "spi.husk.dev/air", "adc.husk.dev/light"];

/// The pins that the emulator has wired, in the order of their use in [`devices`].
fn wiring() -> [&'static str; 10] {
    match (is_renode(), board_type().name) {
        (false, _) => ["10", "11", "2", "3", "4", "6", "7", "8", "16", "17"],
        (true, "nrf52840") => {
            ["P1.01", "P1.02", "P0.27", "P0.26", "P1.15", "P1.13", "P1.14", "P1.12", "P1.03", "P1.04"]
        }
        (true, _) => ["PC8", "PA8", "PB6", "PB7", "PB13", "PB15", "PA6", "PB12", "PA2", "PA3"],
    }
}

/// Returns a file for `--devices`, with further fields for the SPI device.
pub(crate) fn devices(spi: &str) -> String {
    let [relay, sense, scl, sda, sck, mosi, miso, cs, ..] = wiring();
    format!(
        "husk:\n  devices:
    gpio.husk.dev/relay: {{line: {relay}, direction: output, activeLow: true}}
    gpio.husk.dev/sense: {{line: {sense}, direction: input}}
    i2c.husk.dev/air: {{scl: {scl}, sda: {sda}, addresses: [0x48, 0x49]}}
    spi.husk.dev/air: {{sck: {sck}, mosi: {mosi}, miso: {miso}, cs: {cs}, {spi}}}
    adc.husk.dev/light: {{channel: voltage1}}"
    )
}

/// Returns the guest's log, given the bytes that its SPI transaction leaves.
pub(crate) fn expected_log(spi: &str) -> String {
    // Renode has no model of the nRF52840's ADC, so the conversion times out.
    let adc = if board_type().name == "nrf52840" { "-19 0 0" } else { "0 1536 1237" };
    format!("0 1 1 0\n0 -12 -6\n0 {spi}\n-7 -7 -3\n{adc}\n0 0 1\n")
}

fn container(name: &str, claims: &[&str]) -> String {
    let limits = claims.join(": 1, ");
    format!("{{name: {name}, image: mcu-buses, command: [{name}], resources: {{limits: {{{limits}: 1}}}}}}")
}

fn start(devices: &str, spec: &str) -> Board {
    let mut board = Board::new();
    fs::write(board.path("devices.yaml"), devices).expect("written");
    board
        .bundle("first", &pod("buses", &format!("restartPolicy: Never, {spec}")), "--devices devices.yaml")
        .expect("a bundle");

    let image = "board image --firmware firmware.bin --key key.pub.pem -o flash.bin first";
    assert!(board.husk(image).expect_err("other peripherals").contains("pass the same --devices"));
    board.husk(&format!("{image} --devices devices.yaml")).expect("an image");
    board.switch_on(Sleep::Real);
    board
}

/// Runs the guest twice. The second run finds the relay in its safe state again.
pub(crate) fn run_all_buses(spi: &str, received: &str) -> Board {
    let [first, second] = ["first", "second"].map(|name| container(name, &CLAIMS));
    let board = start(&devices(spi), &format!("initContainers: [{first}], containers: [{second}]"));

    board.wait_for_exit("buses", "second");
    for name in ["first", "second"] {
        assert_eq!(board.query(&format!("logs buses -c {name}")), expected_log(received));
    }
    board
}

pub(crate) fn run_serial_port() {
    let [.., tx, rx] = wiring();
    let devices = format!("husk: {{devices: {{serial.husk.dev/meter: {{tx: {tx}, rx: {rx}}}}}}}");
    let board = start(&devices, &format!("containers: [{}]", container("serial", &["serial.husk.dev/meter"])));
    board.wait_for_output("logs buses", "0\n");

    let mut port = match is_renode() {
        true => File::options().read(true).write(true).open(board.path("port")).expect("a terminal"),
        false => File::from(OwnedFd::from(UnixStream::connect(board.path("port")).expect("a socket"))),
    };
    let mut reader = port.try_clone().expect("a descriptor");
    let reading = std::thread::spawn(move || {
        let mut bytes = vec![0; 608];
        reader.read_exact(&mut bytes).map(|()| bytes)
    });

    // The first response is longer than the board's queue.
    port.write_all(&[150, 2]).expect("written");
    until(|| reading.is_finished(), |is_finished| *is_finished);
    let expected = Vec::from_iter((0..600).chain(0..8).map(|count: u32| count as u8));
    assert_eq!(reading.join().expect("joined").expect("read"), expected);

    let flood = || {
        port.write_all(&[0; 300]).expect("written");
        board.query("logs buses")
    };
    assert_eq!(until(flood, |log| log.lines().count() == 4), "0\n0 0\n0 0\n-15\n");
    board.assert_unharmed();
}

#[test]
fn declared_peripherals_replace_the_default_ones() {
    // MOSI is wired to MISO.
    let board = run_all_buses("", "1 2 3 0");
    let node = board.query("get nodes -o json");
    assert!(CLAIMS.iter().all(|name| node.contains(name)) && !node.contains("gpio.husk.dev/led"), "{node}");

    // The claims of a bundle for the default peripherals would select other pins.
    let other = board.bundle("other", &single_actor_pod("web", "wait"), "").expect("a bundle");
    assert!(board.try_query("board apply other").expect_err("rejected").contains("pass the same --devices"));
    board.link().upload(&other, &mut |_| {}).expect("uploaded");
    assert!(board.link().apply(0).expect_err("rejected").to_string().contains("another kind of board"));

    board.bundle("next", &single_actor_pod("web", "wait"), "--devices devices.yaml").expect("a bundle");
    assert_eq!(board.query("board apply next --ready-within 0"), "bundle next is running\n");
}

#[test]
fn serial_port_queues_bytes_and_reports_losses() {
    run_serial_port();
}
