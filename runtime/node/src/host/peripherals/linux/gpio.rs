//! GPIO lines, through version 2 of the kernel's character device API.

use std::fs::File;
use std::io;
use std::mem::offset_of;
use std::os::fd::OwnedFd;
use std::path::Path;

use async_trait::async_trait;
use embedded_hal::digital::{ErrorKind, ErrorType, InputPin, OutputPin};
use gpiocdev_uapi::v2::{self, LineEdgeEvent, LineEdgeEventKind, LineFlags, LineRequest, LineValues};
use husk_engine::{Change, EdgeError, Edges, Hardware, note_failure, note_warning, open_drain};
use rustix::fs::OFlags;
use rustix::io::Errno;
use tokio::io::unix::AsyncFd;

use super::{registered, with_path};
use crate::host::peripherals::config::{Direction, GpioLine, LineId};
use crate::host::peripherals::pin::{Bias, Drive, PinSettings};

/// The consumer label, which `gpioinfo` shows.
const CONSUMER: &str = "husk";
/// Size of a kernel edge event, in bytes.
const EVENT_SIZE: usize = size_of::<LineEdgeEvent>();
/// Bit mask of the first line in a request. Each request here has exactly one line.
const ONLY_LINE: u64 = 1;

// The kernel ABI has the same sizes on 32-bit and 64-bit targets. Fail the build on a target where they differ.
const _: () = assert!(EVENT_SIZE == 48 && size_of::<LineRequest>() == 592 && size_of::<v2::LineInfo>() == 256);

pub(super) fn open(configuration: &GpioLine, settings: &PinSettings) -> Result<Hardware, String> {
    let path = configuration.chip();
    let failed = with_path(&path);
    let chip = File::open(&path).map_err(|error| failed(error.to_string()))?;
    let offset = find(&chip, &configuration.line).map_err(&failed)?;
    let request_line = |flags: LineFlags, is_high: bool| {
        v2::get_line(&chip, request(offset, flags, is_high, settings)).map(Line).map_err(|error| {
            let info = v2::get_line_info(&chip, offset).ok().filter(|info| info.flags.contains(LineFlags::USED));
            let holder = info.map(|info| match info.consumer.is_empty() {
                true => " (in use by another consumer)".to_owned(),
                false => format!(" (in use by {})", String::from(&info.consumer)),
            });
            failed(format!("line {offset}: {error}{}", holder.unwrap_or_default()))
        })
    };

    let label = v2::get_chip_info(&chip).map(|info| String::from(&info.label)).unwrap_or_default();
    let pi_driver = raspberry_pi_driver(&label);
    // Linux reports the requested bias even if the chip has ignored it.
    if settings.bias.is_some() && pi_driver.is_none() {
        note_warning(&"Linux cannot confirm that this chip applies `bias`; measure the open pin, or fit a resistor");
    }

    // The engine applies `active_low`. This layer deals only with high and low levels.
    let active_low = configuration.active_low;
    match configuration.direction {
        Direction::Output => {
            let wiring = configuration.wiring();
            let is_high = wiring.safe != active_low;
            if pi_driver.is_some_and(|driver| keeps_released_outputs(Path::new("/sys/module"), driver)) {
                note_warning(
                    &"this kernel keeps driving the output if the agent crashes, so no resistor can make it safe; \
                      add dtparam=strict_gpiod to config.txt",
                );
            }

            if settings.drive == Some(Drive::OpenDrain) {
                // If the chip has no such mode, Linux makes the line an input while it is high.
                return Ok(open_drain(request_line(LineFlags::OUTPUT | LineFlags::OPEN_DRAIN, is_high)?, wiring));
            }

            // Some drivers, such as mainline Linux's for a Raspberry Pi, turn a released output into an input but keep its
            // bias. The pin then tends to its safe level when the agent exits. Other chips may reject the bias.
            let bias = if is_high { LineFlags::BIAS_PULL_UP } else { LineFlags::BIAS_PULL_DOWN };
            let line = request_line(LineFlags::OUTPUT | bias, is_high);
            Ok(Hardware::output(line.or_else(|_| request_line(LineFlags::OUTPUT, is_high))?, wiring))
        }
        Direction::Input => {
            match request_line(LineFlags::INPUT | LineFlags::EDGE_RISING | LineFlags::EDGE_FALLING, false) {
                Ok(line) => {
                    let events = line.0.try_clone().map_err(|error| failed(error.to_string()))?;
                    Ok(Hardware::input(line, active_low, Some(Box::new(Events::Unregistered(events.into())))))
                }
                // The chip may not support interrupts. Retry without edge detection.
                Err(_) => match request_line(LineFlags::INPUT, false) {
                    Ok(line) => Ok(Hardware::input(line, active_low, None)),
                    Err(error) if *settings == PinSettings::default() => Err(error),
                    Err(error) => {
                        Err(format!("{error}; check that the chip supports the configured bias and debounce"))
                    }
                },
            }
        }
    }
}

/// Returns the kernel module of a chip that is a Raspberry Pi's header. All of them have pull resistors.
fn raspberry_pi_driver(label: &str) -> Option<&'static str> {
    match label {
        "pinctrl-bcm2835" | "pinctrl-bcm2711" => Some("pinctrl_bcm2835"),
        "pinctrl-rp1" => Some("pinctrl_rp1"),
        _ => None,
    }
}

/// Returns whether a Raspberry Pi's driver is set to keep the level of a released output.
fn keeps_released_outputs(modules: &Path, driver: &str) -> bool {
    let parameter = modules.join(driver).join("parameters/persist_gpio_outputs");
    std::fs::read(parameter).is_ok_and(|value| value.starts_with(b"Y"))
}

/// Returns the offset of a line on its chip.
fn find(chip: &File, id: &LineId) -> Result<u32, String> {
    let line_count = v2::get_chip_info(chip).map_err(|error| format!("not a GPIO chip: {error}"))?.num_lines;
    match id {
        LineId::Number(number) if *number < line_count => Ok(*number),
        LineId::Number(number) => Err(format!("no line {number}: the chip has {line_count} lines, numbered from 0")),
        LineId::Name(name) => {
            let has_name =
                |offset: &u32| v2::get_line_info(chip, *offset).is_ok_and(|info| info.name.as_os_str() == &**name);
            (0..line_count).find(has_name).ok_or_else(|| format!("no line named `{name}`"))
        }
    }
}

/// Builds the request for one line. An output has its initial level from the moment it is requested.
fn request(offset: u32, flags: LineFlags, is_high: bool, settings: &PinSettings) -> LineRequest {
    let mut request = LineRequest { consumer: CONSUMER.into(), num_lines: 1, ..LineRequest::default() };
    request.offsets.set(0, offset);
    request.config.flags = flags
        | match settings.bias {
            Some(Bias::PullUp) => LineFlags::BIAS_PULL_UP,
            Some(Bias::PullDown) => LineFlags::BIAS_PULL_DOWN,
            Some(Bias::Disabled) => LineFlags::BIAS_DISABLED,
            None => LineFlags::empty(),
        };
    if let Some(period) = settings.debounce_us() {
        request.config.add_debounce(period, ONLY_LINE);
    }
    if flags.contains(LineFlags::OUTPUT) {
        request.config.add_values(&level(is_high));
    }
    request
}

fn level(is_high: bool) -> LineValues {
    LineValues { bits: is_high.into(), mask: ONLY_LINE }
}

/// A requested line, which is held for as long as the file is open.
struct Line(File);

fn to_error_kind(error: gpiocdev_uapi::Error) -> ErrorKind {
    note_failure(&error);
    ErrorKind::Other
}

impl ErrorType for Line {
    type Error = ErrorKind;
}

impl OutputPin for Line {
    fn set_low(&mut self) -> Result<(), ErrorKind> {
        v2::set_line_values(&self.0, &level(false)).map_err(to_error_kind)
    }

    fn set_high(&mut self) -> Result<(), ErrorKind> {
        v2::set_line_values(&self.0, &level(true)).map_err(to_error_kind)
    }
}

impl InputPin for Line {
    fn is_high(&mut self) -> Result<bool, ErrorKind> {
        let mut values = level(false);
        v2::get_line_values(&self.0, &mut values).map_err(to_error_kind)?;
        Ok(values.bits & ONLY_LINE != 0)
    }

    fn is_low(&mut self) -> Result<bool, ErrorKind> {
        Ok(!self.is_high()?)
    }
}

/// The edge events of a line. The descriptor is registered lazily with the first runtime that waits on it, which is the
/// guests' runtime.
enum Events {
    Unregistered(OwnedFd),
    Registered(AsyncFd<OwnedFd>),
    /// The chip has been removed. An open descriptor would keep its number in use.
    Closed,
}

impl Events {
    fn registered(&mut self) -> io::Result<&AsyncFd<OwnedFd>> {
        if let Self::Unregistered(file) = self {
            let flags = rustix::fs::fcntl_getfl(&*file)?;
            rustix::fs::fcntl_setfl(&*file, flags | OFlags::NONBLOCK)?;
            *self = Self::Registered(registered(file.try_clone()?)?);
        }
        match self {
            Self::Registered(file) => Ok(file),
            Self::Unregistered(_) | Self::Closed => Err(io::ErrorKind::NotFound.into()),
        }
    }

    async fn read(&mut self) -> io::Result<Change> {
        let file = self.registered()?;
        let mut event = [0; EVENT_SIZE];
        // Read before waiting. The runtime learns of queued events only later, and a single poll must find them.
        loop {
            match rustix::io::read(file.get_ref(), &mut event) {
                Ok(EVENT_SIZE) => break,
                Ok(_) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Err(Errno::AGAIN) => file.readable().await?.clear_ready(),
                Err(error) => return Err(error.into()),
            }
        }
        let rising = (LineEdgeEventKind::RisingEdge as u32).to_ne_bytes();
        Ok(if event[offset_of!(LineEdgeEvent, kind)..].starts_with(&rising) { Change::ToHigh } else { Change::ToLow })
    }
}

#[async_trait]
impl Edges for Events {
    async fn next(&mut self) -> Result<Change, EdgeError> {
        let change = self.read().await;
        if change.as_ref().is_err_and(|error| Errno::from_io_error(error) == Some(Errno::NODEV)) {
            *self = Self::Closed;
        }
        change.map_err(|error| EdgeError(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[test]
    fn output_request_carries_initial_level() {
        for is_high in [false, true] {
            let line_request = request(5, LineFlags::OUTPUT, is_high, &PinSettings::default());
            assert_eq!((line_request.num_lines, line_request.offsets.get(0), line_request.config.num_attrs), (1, 5, 1));
            let first = line_request.config.attr(0);
            assert_eq!((first.mask, first.attr.to_value()), (1, Some(v2::LineAttributeValue::Values(is_high.into()))));
        }
    }

    #[test]
    fn persistence_follows_the_parameter_of_the_chips_driver() {
        let modules = tempfile::tempdir().expect("a directory");
        let parameters = modules.path().join("pinctrl_bcm2835/parameters");
        std::fs::create_dir_all(&parameters).expect("created");

        for (value, expected) in [("Y\n", [true, false, false]), ("N\n", [false; 3])] {
            std::fs::write(parameters.join("persist_gpio_outputs"), value).expect("written");
            let labels = ["pinctrl-bcm2711", "pinctrl-rp1", "ftdi-cbus"];
            let keeps = |driver| keeps_released_outputs(modules.path(), driver);
            assert_eq!(labels.map(|label| raspberry_pi_driver(label).is_some_and(keeps)), expected);
        }
    }

    #[test]
    fn input_request_carries_bias_and_debounce() {
        let settings = PinSettings {
            bias: Some(Bias::PullUp),
            debounce: husk_api::parse_settings("20ms").expect("valid"),
            drive: None,
        };
        let config = request(5, LineFlags::INPUT, false, &settings).config;
        assert_eq!((config.flags, config.num_attrs), (LineFlags::INPUT | LineFlags::BIAS_PULL_UP, 1));

        let period = v2::LineAttributeValue::DebouncePeriod(20_000);
        assert_eq!((config.attr(0).mask, config.attr(0).attr.to_value()), (1, Some(period)));
    }

    #[tokio::test]
    async fn first_poll_finds_a_queued_event() {
        let (line, mut kernel) = io::pipe().expect("a pipe");
        kernel.write_all(&[0; EVENT_SIZE]).expect("written");
        let (mut events, mut context) = (Events::Unregistered(line.into()), Context::from_waker(Waker::noop()));
        assert_eq!(events.next().as_mut().poll(&mut context), Poll::Ready(Ok(Change::ToLow)));
        assert_eq!(events.next().as_mut().poll(&mut context), Poll::Pending);
    }

    #[tokio::test]
    async fn kernel_edge_events_become_changes() {
        let (line, mut kernel) = io::pipe().expect("a pipe");
        for id in [1_u32, 2, 1] {
            // `gpio_v2_line_event`: the timestamp, the event ID, and 36 more bytes.
            kernel.write_all(&[&[7; 8][..], &id.to_ne_bytes(), &[0; 36]].concat()).expect("written");
        }
        drop(kernel);
        let mut events = Events::Unregistered(line.into());
        for change in [Change::ToHigh, Change::ToLow, Change::ToHigh] {
            assert_eq!(events.read().await.expect("an event"), change);
        }
        assert!(events.read().await.is_err());
    }
}
