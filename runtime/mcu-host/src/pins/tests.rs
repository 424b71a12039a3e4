use husk_mcu_wire::pins::{Device, Parity, Serial};
use husk_mcu_wire::{NETDUINOPLUS2, RP2350, pin_marker};

use super::*;

const EXAMPLE: &[u8] = include_bytes!("../../../../boards/mcu/rp2350/devices.yaml");
const FIXTURE: &[u8] = include_bytes!("../../../../tests/fixtures/pin-table-1.bin");

/// Parses entries in which `/` stands for `.husk.dev/`.
fn parse(entries: &str) -> Result<Declarations> {
    Declarations::parse(format!("husk: {{devices: {{{}}}}}", entries.replace('/', ".husk.dev/")).as_bytes())
}

fn install(chip: &str, entries: &str) -> Result<()> {
    let board = Board::named(chip).unwrap_or(&NETDUINOPLUS2);
    parse(entries)?.install(board, format!("HUSKPINS1:{chip};").as_bytes(), &mut vec![0; Table::end(board)])
}

#[test]
fn example_is_written_and_read_as_format_1() {
    let marker = pin_marker!("rp2350");
    let mut flash = vec![0xff; Table::end(&RP2350)];
    Declarations::parse(EXAMPLE).and_then(|it| it.install(&RP2350, marker, &mut flash)).expect("installed");
    assert!(flash.ends_with(FIXTURE));

    let table = Table::find(FIXTURE, marker).expect("a table");
    let devices = Vec::from_iter((0..=MAX_DEVICES).filter_map(|index| table.device(index)));
    let port = Serial { tx: 8, rx: 9, unit: 1, data_bits: 8, parity: Parity::Even, stop_bits: 1, baud_rate: 19_200 };
    assert_eq!(devices[4], Device::Serial(port));
    assert_eq!(Table::write(&devices, table.model().expect("a model"), marker), FIXTURE);
}

#[test]
fn default_names_keep_their_bundles() {
    let moved = parse("i2c/bus0: {}, gpio/button: {}, gpio/led: {}").expect("parsed");
    assert!(husk_mcu_wire::BOARDS.iter().all(|board| moved.model(board) == board.name));

    let fewer = parse("gpio/led: {}").and_then(|it| it.board(&RP2350)).expect("a board");
    assert!(check_peripherals("rp2350", fewer).is_err());
}

#[test]
fn buses_can_be_shared() {
    let i2c = "i2c/a: {scl: 2, sda: 3, addresses: [1]}, i2c/b: {scl: 2, sda: 3, addresses: [2]}";
    let spi = "spi/a: {sck: 4, mosi: 5, cs: 6}, spi/b: {sck: 4, mosi: 5, miso: 7, cs: 8}";
    install("rp2350", &format!("{i2c}, {spi}")).expect("installed");
}

#[test]
fn impossible_declarations_are_rejected() {
    for (chip, entries, expected) in [
        ("older", "", "the firmware has fixed pins"),
        ("rp2350", "pwm/a: {}", "one of gpio, i2c"),
        ("rp2350", "gpio/a+b: {}", "KIND.husk.dev/NAME"),
        ("rp2350", "gpio/a: {}, gpio/a: {}", "occurs twice"),
        ("rp2350", "gpio/a: {line: GP30}", "line: rp2350 has no pin GP30; use GP0 to GP29"),
        ("rp2350", "gpio/a: {line: 1}", "reserved for the console"),
        ("rp2350", "gpio/a: {line: 2}", "direction is missing"),
        ("rp2350", "gpio/a: {line: 2, direction: input, safe: active}", "an input is not driven"),
        ("rp2350", "gpio/a: {line: 2, direction: input, debounce: 1ms}", "debounce: not supported"),
        ("rp2350", "gpio/a: {line: 26, direction: input}, adc/a: {channel: voltage0}", "GP26 is also the channel"),
        ("rp2350", "i2c/a: {scl: 2, sda: GP2}", "is also the scl"),
        ("rp2350", "i2c/a: {scl: 2, sda: 3, addresses: [0x80]}", "up to 0x7f"),
        ("rp2350", "i2c/a: {scl: 2, sda: 3}, i2c/b: {scl: 2, sda: 3, addresses: [1]}", "shares its bus"),
        ("rp2350", "spi/a: {sck: 2, mosi: 3, cs: 4}, spi/b: {sck: 2, mosi: 3, cs: 4}", "is also the cs"),
        ("rp2350", "spi/a: {sck: 2, mosi: 3, cs: 4, mode: 4}", "from 0 to 3"),
        ("rp2350", "adc/a: {channel: GP5}", "GP26, GP27"),
        ("rp2350", "serial/a: {tx: 12, rx: 13}", "no free UART"),
        ("rp2350", "serial/a: {tx: 4, rx: 5}, serial/b: {tx: 8, rx: 9}", "one serial port"),
        ("nrf52840", "gpio/a: {line: P0.09}", "reserved for NFC"),
        ("nrf52840", "serial/a: {tx: P1.01, rx: P1.02, parity: odd}", "does not support 8O1"),
        ("stm32f405", "gpio/a: {line: 3}", "use PA0 to PA15"),
        ("stm32f405", "serial/a: {tx: PA2, rx: PA10}", "tx PA2 with rx PA3"),
        ("stm32f405", "serial/a: {tx: PA9, rx: PA10, baudRate: 1200}", "from 2400"),
        ("virt-riscv32", "serial/a: {tx: 16, rx: 17}", "no UART"),
    ] {
        let error = format!("{:#}", install(chip, entries).expect_err(entries));
        assert!(error.contains(expected), "{entries}: {error}");
    }
}

#[test]
fn table_never_overwrites_the_firmware() {
    let mut firmware = pin_marker!("rp2350").to_vec();
    firmware.resize(Table::end(&RP2350) - FIXTURE.len() + 1, 0);

    let result = Declarations::parse(EXAMPLE).and_then(|it| it.install(&RP2350, &firmware, &mut []));
    assert!(result.expect_err("no room").to_string().contains("declare fewer"));
}
