//! The CAN backend for core modules.

use alloc::vec::Vec;
use core::time::Duration;

use embedded_can::Frame as _;

use super::{Handle, answer, failure};
use crate::devices::can_frame::{MAX_FD, id_from_raw};
use crate::devices::{CanError, CanFilter, CanFrame, CanFrameKind, OpenErrorKind};
use crate::sys::milliseconds;

#[link(wasm_import_module = "husk:devices")]
unsafe extern "C" {
    fn can_receive(handle: i32, frame: *mut Frame, timeout_ms: i64) -> i32;
    fn can_send(handle: i32, frame: *const Frame) -> i32;
    fn can_set_filters(handle: i32, filters: *const Filter, count: usize) -> i32;
}

/// `HUSK_CAN`
const KIND: i32 = 7;

const EXTENDED: u8 = 1;
const REMOTE: u8 = 2;
const FD: u8 = 4;
const FD_BIT_RATE_SWITCH: u8 = FD | 8;

/// `struct husk_can_frame`
#[repr(C)]
struct Frame {
    id: u32,
    length: u8,
    flags: u8,
    reserved: [u8; 2],
    data: [u8; MAX_FD],
}

const EMPTY: Frame = Frame { id: 0, length: 0, flags: 0, reserved: [0; 2], data: [0; MAX_FD] };

/// `struct husk_can_filter`
#[repr(C)]
struct Filter {
    id: u32,
    mask: u32,
    flags: u32,
}

fn can_error(code: i32) -> CanError {
    match code {
        failure::CLOSED => CanError::Closed,
        failure::BUS_OFF => CanError::BusOff,
        failure::OVERRUN => CanError::Overrun,
        failure::QUEUE_FULL => CanError::QueueFull,
        failure::NOT_ALLOWED => CanError::NotAllowed,
        failure::NO_FD => CanError::NoFd,
        _ => CanError::Other,
    }
}

#[derive(Debug)]
pub(crate) struct Bus(Handle);

impl Bus {
    pub(crate) fn open(name: &str) -> Result<Self, OpenErrorKind> {
        Handle::open(KIND, name).map(Self)
    }

    pub(crate) fn set_filters(&self, filters: &[CanFilter]) -> Result<(), CanError> {
        let convert =
            |filter: &CanFilter| Filter { id: filter.id, mask: filter.mask, flags: filter.is_extended.into() };
        let filters: Vec<Filter> = filters.iter().map(convert).collect();
        // SAFETY: the host reads `filters.len()` filters.
        answer(unsafe { can_set_filters(self.0.0, filters.as_ptr(), filters.len()) }, can_error).map(drop)
    }

    pub(crate) fn receive(&self, timeout: Option<Duration>) -> Result<Option<CanFrame>, CanError> {
        let mut frame = EMPTY;
        // SAFETY: the host writes one value of this type.
        if answer(unsafe { can_receive(self.0.0, &raw mut frame, milliseconds(timeout)) }, can_error)? == 0 {
            return Ok(None);
        }

        let kind = match frame.flags & !EXTENDED {
            REMOTE => CanFrameKind::Remote,
            FD => CanFrameKind::Fd,
            FD_BIT_RATE_SWITCH => CanFrameKind::FdBitRateSwitch,
            _ => CanFrameKind::Data,
        };
        let id = id_from_raw(frame.id, frame.flags & EXTENDED != 0).ok_or(CanError::Other)?;
        let data = frame.data.get(..frame.length.into()).ok_or(CanError::Other)?;
        CanFrame::with_kind(id, kind, data).map(Some).ok_or(CanError::Other)
    }

    pub(crate) fn send(&self, frame: &CanFrame) -> Result<(), CanError> {
        let kind = match frame.kind() {
            CanFrameKind::Data => 0,
            CanFrameKind::Remote => REMOTE,
            CanFrameKind::Fd => FD,
            CanFrameKind::FdBitRateSwitch => FD_BIT_RATE_SWITCH,
        };
        let flags = kind | if frame.is_extended() { EXTENDED } else { 0 };
        let payload = frame.payload();
        let mut raw = Frame { id: frame.raw_id(), length: payload.len() as u8, flags, ..EMPTY };
        raw.data[..payload.len()].copy_from_slice(payload);

        // SAFETY: the host reads one value of this type.
        answer(unsafe { can_send(self.0.0, &raw const raw) }, can_error).map(drop)
    }
}
