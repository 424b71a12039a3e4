//! Tests of the firmware's I2C controller, against a simulated device on simulated lines.

#[path = "../../boards/mcu/runtime/src/i2c.rs"]
#[expect(unreachable_pub, reason = "the module is public in its own crate")]
mod i2c;

use std::cell::RefCell;

use embedded_hal::i2c::{ErrorKind, I2c as _, NoAcknowledgeSource, Operation};

use self::i2c::{Controller, HALF_PERIOD_MICROS, Lines};

const ADDRESS: u8 = 0x48;

#[derive(Clone, Copy, Default, PartialEq)]
enum Mode {
    #[default]
    Idle,
    Address,
    Receiving,
    Sending,
}

/// A bus with one device, which responds to reads with 0xa0, 0xa1 and so on.
#[derive(Default)]
struct Bus {
    controller_holds_clock: bool,
    controller_holds_data: bool,
    device_holds_data: bool,
    is_data_shorted: bool,
    micros: u32,
    /// Time for which the device stretches the clock before the first byte of a read.
    stretch_micros: u32,
    clock_held_until: u32,
    mode: Mode,
    /// Number of clock pulses in the current byte, including that of the acknowledgement.
    pulses: u8,
    byte: u8,
    bytes_sent: u8,
    /// The start conditions (`S`), bytes, missing acknowledgements (`N`) and stop conditions (`P`) so far.
    trace: Vec<String>,
}

impl Bus {
    fn clock(&self) -> bool {
        !self.controller_holds_clock && self.micros >= self.clock_held_until
    }

    fn data(&self) -> bool {
        !(self.controller_holds_data || self.device_holds_data || self.is_data_shorted)
    }

    /// Applies a change, and lets the device react to the resulting edge.
    fn change(&mut self, change: impl FnOnce(&mut Self)) {
        let (clock, data) = (self.clock(), self.data());
        change(self);
        match (clock, self.clock()) {
            (true, true) if data != self.data() => {
                (self.mode, self.pulses) = (if data { Mode::Address } else { Mode::Idle }, 0);
                self.trace.push(if data { "S" } else { "P" }.into());
            }
            (false, true) if self.mode != Mode::Idle => self.clock_rises(),
            (true, false) if self.mode != Mode::Idle => self.clock_falls(),
            _ => {}
        }
    }

    fn clock_rises(&mut self) {
        self.pulses += 1;
        if self.mode != Mode::Sending && self.pulses <= 8 {
            self.byte = (self.byte << 1) | u8::from(self.data());
        }
        if self.pulses == 9 {
            self.trace.push(format!("{:02x}", self.byte));
            if self.data() {
                self.trace.push("N".into());
                self.mode = Mode::Idle;
            }
        }
    }

    fn clock_falls(&mut self) {
        if self.pulses == 9 {
            if self.mode == Mode::Address && self.byte & 1 == 1 {
                (self.mode, self.clock_held_until) = (Mode::Sending, self.micros + self.stretch_micros);
            } else if self.mode == Mode::Address {
                self.mode = Mode::Receiving;
            }
            if self.mode == Mode::Sending {
                (self.byte, self.bytes_sent) = (0xa0 + self.bytes_sent, self.bytes_sent + 1);
            }
            self.pulses = 0;
        }
        self.device_holds_data = match self.mode {
            Mode::Sending => self.pulses < 8 && (self.byte << self.pulses) & 0x80 == 0,
            Mode::Address => self.pulses == 8 && self.byte >> 1 == ADDRESS,
            Mode::Receiving | Mode::Idle => self.pulses == 8,
        };
    }
}

impl Lines for &RefCell<Bus> {
    fn set_clock(&mut self, is_high: bool) {
        self.borrow_mut().change(|bus| bus.controller_holds_clock = !is_high);
    }

    fn set_data(&mut self, is_high: bool) {
        self.borrow_mut().change(|bus| bus.controller_holds_data = !is_high);
    }

    fn clock(&self) -> bool {
        self.borrow().clock()
    }

    fn data(&self) -> bool {
        self.borrow().data()
    }

    fn wait(&mut self) {
        self.borrow_mut().change(|bus| bus.micros += HALF_PERIOD_MICROS);
    }
}

#[test]
fn adjacent_operations_share_a_start_condition() {
    let bus = RefCell::new(Bus { stretch_micros: 85_000, ..Bus::default() });
    let (mut one, mut two) = ([0], [0, 0]);
    let mut operations =
        [Operation::Write(&[1]), Operation::Write(&[0xfe]), Operation::Read(&mut one), Operation::Read(&mut two)];
    assert_eq!(Controller::new(&bus).transaction(ADDRESS, &mut operations), Ok(()));
    assert_eq!((one, two), ([0xa0], [0xa1, 0xa2]));
    assert_eq!(bus.borrow().trace.join(" "), "S 90 01 fe S 91 a0 a1 a2 N P");
}

#[test]
fn absent_device_does_not_acknowledge() {
    let bus = RefCell::new(Bus::default());
    let result = Controller::new(&bus).write(ADDRESS + 1, &[1]);
    assert_eq!(result, Err(ErrorKind::NoAcknowledge(NoAcknowledgeSource::Address)));
    assert_eq!(bus.borrow().trace.join(" "), "S 92 N P");
}

#[test]
fn stuck_line_fails_within_the_limit() {
    for (bus, max_micros) in [
        (Bus { clock_held_until: u32::MAX, ..Bus::default() }, 1_100),
        (Bus { is_data_shorted: true, ..Bus::default() }, 200),
        (Bus { stretch_micros: 10_000_000, ..Bus::default() }, 101_000),
    ] {
        let bus = RefCell::new(bus);
        assert_eq!(Controller::new(&bus).read(ADDRESS, &mut [0]), Err(ErrorKind::Bus));
        let bus = bus.into_inner();
        assert!(bus.micros <= max_micros, "{} µs", bus.micros);
        assert!(!bus.controller_holds_clock && !bus.controller_holds_data);
    }
}

#[test]
fn device_interrupted_in_any_bit_is_recovered() {
    for byte in 0..=u8::MAX {
        for pulses in 1..=8 {
            let device_holds_data = (byte << (pulses - 1)) & 0x80 == 0;
            let bus = RefCell::new(Bus { mode: Mode::Sending, byte, pulses, device_holds_data, ..Bus::default() });
            assert_eq!(Controller::new(&bus).write(ADDRESS, &[7]), Ok(()), "{byte:#x} after {pulses} bits");
            assert!(bus.borrow().trace.join(" ").ends_with("S 90 07 P"));
        }
    }
}
