//! The commands for CAN buses. Frames and filters are written as for `cansend` and `candump` of can-utils.

use std::time::{Duration, Instant};

use embedded_can::{ExtendedId, Frame as _, Id, StandardId};
use husk_guest::devices::{Can, CanError, CanFilter, CanFrame, CanFrameKind};

use crate::args::Args;
use crate::error_text;

/// Timeout for room in the transmit queue, which stays full if no other node acknowledges the frames.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

fn open(args: &mut Args<'_>) -> Result<Can, String> {
    Can::open(args.require("a bus")?).map_err(error_text)
}

pub(crate) fn send(args: &mut Args<'_>) -> Result<(), String> {
    let mut bus = open(args)?;
    let first = parse_frame(args.require("a frame")?)?;
    let others = std::iter::from_fn(|| args.next_if(|arg| arg.contains('#'))).map(parse_frame);

    let frames: Vec<_> = std::iter::once(Ok(first)).chain(others).collect::<Result<_, _>>()?;
    frames.iter().try_for_each(|frame| bus.send_for(frame, Some(SEND_TIMEOUT))).map_err(error_text)
}

/// Sends a frame periodically, with its data as a big-endian counter. An outage of the bus does not end the command.
pub(crate) fn count(args: &mut Args<'_>) -> Result<(), String> {
    let mut bus = open(args)?;
    let mut frame = parse_frame(args.require("a frame")?)?;
    let period = args.time()?;
    if period < Duration::from_millis(1) {
        return Err("the period is too short: use 1ms or more".into());
    }

    let mut logged = None;
    loop {
        let started = Instant::now();
        match bus.send_for(&frame, Some(Duration::ZERO)) {
            Ok(()) => {
                frame = incremented(&frame);
                logged = None;
            }
            Err(error @ (CanError::Closed | CanError::BusOff | CanError::QueueFull)) => {
                if logged.replace(error) != Some(error) {
                    eprintln!("device-tool: {error}");
                }
            }
            Err(error) => return Err(error_text(error)),
        }
        std::thread::sleep(period.saturating_sub(started.elapsed()));
    }
}

fn incremented(frame: &CanFrame) -> CanFrame {
    let mut data = frame.data().to_vec();
    for byte in data.iter_mut().rev() {
        *byte = byte.wrapping_add(1);
        if *byte != 0 {
            break;
        }
    }
    CanFrame::with_kind(frame.id(), frame.kind(), &data).filter(|_| frame.is_data_frame()).unwrap_or(*frame)
}

/// Prints frames, and the errors after which the bus recovers.
pub(crate) fn receive(args: &mut Args<'_>) -> Result<(), String> {
    let mut bus = open(args)?;
    let count = args.number("a count")?;
    let timeout = args.time()?;
    let filters = std::iter::from_fn(|| args.next_if(|arg| arg.contains(':'))).map(parse_filter);
    let filters: Vec<_> = filters.collect::<Result<_, _>>()?;
    if !filters.is_empty() {
        bus.set_filters(&filters).map_err(error_text)?;
    }

    for _ in 0..count {
        println!("{}", format_frame(&next_frame(&mut bus, timeout)?));
    }
    Ok(())
}

fn next_frame(bus: &mut Can, timeout: Duration) -> Result<CanFrame, String> {
    let started = Instant::now();
    let mut logged = None;
    loop {
        match bus.receive_for(Some(timeout.saturating_sub(started.elapsed()))) {
            Ok(Some(frame)) => return Ok(frame),
            Ok(None) => {}
            Err(error @ (CanError::Closed | CanError::BusOff | CanError::Overrun)) => {
                if logged.replace(error) != Some(error) {
                    eprintln!("device-tool: {error}");
                }
                if error == CanError::Closed {
                    std::thread::sleep(Duration::from_millis(100));
                    if started.elapsed() >= timeout {
                        return Err(error_text(error));
                    }
                }
                continue;
            }
            Err(error) => return Err(error_text(error)),
        }
        if started.elapsed() >= timeout {
            return Err(format!("no frame received within {timeout:?}"));
        }
    }
}

fn parse_number(digits: &str) -> Option<u32> {
    u32::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'))
}

/// Parses 3 hexadecimal digits as a standard ID, and 8 as an extended one.
fn parse_id(digits: &str) -> Option<Id> {
    match (digits.len(), parse_number(digits)?) {
        (3, id) => StandardId::new(id.try_into().ok()?).map(Id::from),
        (8, id) => ExtendedId::new(id).map(Id::from),
        _ => None,
    }
}

fn parse_bytes(digits: &str) -> Option<Vec<u8>> {
    (0..digits.len()).step_by(2).map(|start| parse_number(digits.get(start..start + 2)?)?.try_into().ok()).collect()
}

fn parse_filter(text: &str) -> Result<CanFilter, String> {
    let filter = text.split_once(':').and_then(|(id, mask)| Some(CanFilter::new(parse_id(id)?, parse_number(mask)?)));
    filter.ok_or_else(|| format!("'{text}' is not a valid filter: write ID:MASK, such as 180:780"))
}

fn parse_frame(text: &str) -> Result<CanFrame, String> {
    let frame = text.split_once('#').and_then(|(id, rest)| {
        let id = parse_id(id)?;
        match (rest.strip_prefix('R'), rest.split_at_checked(2)) {
            (Some(""), _) => CanFrame::new_remote(id, 0),
            (Some(length), _) => CanFrame::new_remote(id, length.parse().ok()?),
            (_, Some(("#0", data))) => CanFrame::with_kind(id, CanFrameKind::Fd, &parse_bytes(data)?),
            (_, Some(("#1", data))) => CanFrame::with_kind(id, CanFrameKind::FdBitRateSwitch, &parse_bytes(data)?),
            _ => CanFrame::new(id, &parse_bytes(rest)?),
        }
    });
    frame.ok_or_else(|| {
        format!(
            "'{text}' is not a valid frame: write an ID of 3 or 8 hexadecimal digits, then #DATA (up to 8 bytes), \
             #RLENGTH, or for CAN FD ##0DATA or ##1DATA (up to 8 bytes, or 12, 16, 20, 24, 32, 48 or 64)"
        )
    })
}

fn format_frame(frame: &CanFrame) -> String {
    let marker = match frame.kind() {
        CanFrameKind::Remote => format!("R{}", frame.dlc()),
        CanFrameKind::Fd => "#0".into(),
        CanFrameKind::FdBitRateSwitch => "#1".into(),
        _ => String::new(),
    };
    let data: String = frame.data().iter().map(|byte| format!("{byte:02X}")).collect();
    format!("{:0width$X}#{marker}{data}", frame.raw_id(), width = if frame.is_extended() { 8 } else { 3 })
}
