//! The CAN backend for components.

use std::time::Duration;

use embedded_can::Frame as _;
use wasip2::io::poll::Pollable;

use super::bindings::husk::devices::can::{CanBus, ErrorCode, Filter, Frame, FrameKind};
use crate::devices::can_frame::id_from_raw;
use crate::devices::{CanError, CanFilter, CanFrame, CanFrameKind, OpenErrorKind};

impl From<ErrorCode> for CanError {
    fn from(error: ErrorCode) -> Self {
        match error {
            ErrorCode::Closed => Self::Closed,
            ErrorCode::BusOff => Self::BusOff,
            ErrorCode::Overrun => Self::Overrun,
            ErrorCode::QueueFull => Self::QueueFull,
            ErrorCode::NotAllowed => Self::NotAllowed,
            ErrorCode::NoFd => Self::NoFd,
            ErrorCode::Invalid | ErrorCode::Other => Self::Other,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Bus(CanBus);

impl Bus {
    pub(crate) fn open(name: &str) -> Result<Self, OpenErrorKind> {
        Ok(Self(CanBus::open(name)?))
    }

    pub(crate) fn subscribe(&self) -> Pollable {
        self.0.subscribe()
    }

    pub(crate) fn set_filters(&self, filters: &[CanFilter]) -> Result<(), CanError> {
        let convert = |filter: &CanFilter| Filter { id: filter.id, mask: filter.mask, extended: filter.is_extended };
        Ok(self.0.set_filters(&filters.iter().map(convert).collect::<Vec<_>>())?)
    }

    pub(crate) fn receive(&self, timeout: Option<Duration>) -> Result<Option<CanFrame>, CanError> {
        let mut received = self.0.receive()?;
        if received.is_none() && timeout != Some(Duration::ZERO) {
            super::wait(&self.subscribe(), timeout);
            received = self.0.receive()?;
        }
        let Some(frame) = received else { return Ok(None) };

        let kind = match frame.kind {
            FrameKind::Data => CanFrameKind::Data,
            FrameKind::Remote => CanFrameKind::Remote,
            FrameKind::Fd => CanFrameKind::Fd,
            FrameKind::FdBitRateSwitch => CanFrameKind::FdBitRateSwitch,
        };
        let id = id_from_raw(frame.id, frame.extended).ok_or(CanError::Other)?;
        CanFrame::with_kind(id, kind, &frame.data).map(Some).ok_or(CanError::Other)
    }

    pub(crate) fn send(&self, frame: &CanFrame) -> Result<(), CanError> {
        let kind = match frame.kind() {
            CanFrameKind::Data => FrameKind::Data,
            CanFrameKind::Remote => FrameKind::Remote,
            CanFrameKind::Fd => FrameKind::Fd,
            CanFrameKind::FdBitRateSwitch => FrameKind::FdBitRateSwitch,
        };
        let data = frame.payload().to_vec();
        Ok(self.0.send(&Frame { id: frame.raw_id(), extended: frame.is_extended(), kind, data })?)
    }
}
