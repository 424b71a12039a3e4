//! A raw CAN socket. The structures and options are in `linux/can.h`, `linux/can/raw.h` and `linux/can/error.h`.

use std::ffi::c_int;
use std::io::{self, IoSliceMut};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::sync::{Mutex, PoisonError};

use husk_engine::can::{ErrorCode, Filter, Frame, FrameKind, Socket};
use husk_engine::note_failure;
use libc::{CAN_EFF_FLAG, CAN_ERR_FLAG, CAN_MTU, CAN_RTR_FLAG, CANFD_MTU, SOL_CAN_RAW};
use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg};
use rustix::io::Errno;
use rustix::net::{AddressFamily, Protocol, SocketFlags, SocketType, socket_with, sockopt};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::host::peripherals::linux::registered;

const CAN_RAW: Protocol = Protocol::from_raw(std::num::NonZeroU32::MIN);

/// The offsets in `struct can_frame` and `struct canfd_frame`, which start with the ID.
const LENGTH_OFFSET: usize = 4;
const FLAGS_OFFSET: usize = 5;
const DATA_OFFSET: usize = 8;
const CANFD_BRS: u8 = 0x01;

/// The classes of error frames that reach the guest, and the detail of the first in the second data byte.
const CAN_ERR_CRTL: u32 = 0x04;
const CAN_ERR_BUSOFF: u32 = 0x40;
const CAN_ERR_CRTL_RX_OVERFLOW: u8 = 0x01;

/// Size of the receive queue. The kernel doubles it, and charges several hundred bytes for each frame.
const RECEIVE_BUFFER: usize = 128 << 10;

pub(super) struct RawSocket {
    file: AsyncFd<OwnedFd>,
    interface: String,
    receiver: Mutex<Receiver>,
}

#[derive(Default)]
struct Receiver {
    /// The kernel's count of frames that did not fit in the queue.
    dropped: u32,
    /// The first result after a gap, which is returned after the `Overrun` error.
    after_gap: Option<Result<Frame, ErrorCode>>,
}

/// Creates a socket that is not bound to an interface.
pub(super) fn create() -> io::Result<OwnedFd> {
    Ok(socket_with(AddressFamily::CAN, SocketType::RAW, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, Some(CAN_RAW))?)
}

impl RawSocket {
    /// Opens a socket that receives the matching frames of an interface. Must be called within a Tokio runtime.
    pub(super) fn open(interface: &str, index: u32, filters: &[Filter]) -> io::Result<Self> {
        let file = create()?;
        sockopt::set_socket_recv_buffer_size(&file, RECEIVE_BUFFER)?;
        set_option(&file, libc::SOL_SOCKET, libc::SO_RXQ_OVFL, &[1])?;
        set_option(&file, SOL_CAN_RAW, libc::CAN_RAW_FD_FRAMES, &[1])?;
        set_option(&file, SOL_CAN_RAW, libc::CAN_RAW_ERR_FILTER, &[CAN_ERR_CRTL | CAN_ERR_BUSOFF])?;
        set_option(&file, SOL_CAN_RAW, libc::CAN_RAW_FILTER, &encode_filters(filters))?;

        // SAFETY: the structure consists of integers, for which zero is valid.
        let mut address: libc::sockaddr_can = unsafe { std::mem::zeroed() };
        address.can_family = AddressFamily::CAN.as_raw();
        address.can_ifindex = index.cast_signed();
        let length = size_of_val(&address) as libc::socklen_t;
        // SAFETY: the pointer and the length describe `address`, which the call only reads.
        check(unsafe { libc::bind(file.as_raw_fd(), (&raw const address).cast(), length) })?;

        Ok(Self { file: registered(file)?, interface: interface.to_owned(), receiver: Mutex::default() })
    }

    /// Reads one frame into `bytes`, and returns its size and the count of the frames that were dropped before it.
    fn read(&self, bytes: &mut [u8]) -> io::Result<(usize, u32)> {
        let mut control = nix::cmsg_space!(u32);
        let mut buffers = [IoSliceMut::new(bytes)];
        let message = recvmsg::<()>(self.file.as_raw_fd(), &mut buffers, Some(&mut control), MsgFlags::empty())?;

        let dropped = message.cmsgs()?.find_map(|control| match control {
            ControlMessageOwned::RxqOvfl(count) => Some(count),
            _ => None,
        });
        Ok((message.bytes, dropped.unwrap_or(0)))
    }

    /// Returns the flags of the interface, such as `IFF_UP`.
    fn interface_flags(&self) -> io::Result<c_int> {
        // SAFETY: the structure consists of integers and pointers, for which zero is valid.
        let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
        for (place, byte) in request.ifr_name[..libc::IFNAMSIZ - 1].iter_mut().zip(self.interface.bytes()) {
            *place = libc::c_char::from_ne_bytes([byte]);
        }

        // SAFETY: the request reads the name in one `struct ifreq`, and writes its flags.
        check(unsafe { libc::ioctl(self.file.as_raw_fd(), libc::SIOCGIFFLAGS as _, &raw mut request) })?;
        // SAFETY: the call has set this member of the union.
        Ok(unsafe { request.ifr_ifru.ifru_flags }.into())
    }
}

#[async_trait::async_trait]
impl Socket for RawSocket {
    fn try_receive(&self) -> Result<Option<Frame>, ErrorCode> {
        let mut receiver = self.receiver.lock().unwrap_or_else(PoisonError::into_inner);
        while receiver.after_gap.is_none() {
            let mut bytes = [0; CANFD_MTU];
            let (size, dropped) = match self.read(&mut bytes) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(None),
                read => read.map_err(to_error_code)?,
            };

            let decoded = decode(&bytes[..size]);
            if std::mem::replace(&mut receiver.dropped, dropped) != dropped {
                receiver.after_gap = decoded;
                return Err(ErrorCode::Overrun);
            }
            if decoded.is_some() {
                return decoded.transpose();
            }
        }
        receiver.after_gap.take().transpose()
    }

    async fn changed(&self) {
        // An interface that goes down or disappears sets the socket's error.
        match self.file.ready(Interest::READABLE | Interest::ERROR).await {
            Ok(mut ready) => ready.clear_ready(),
            // The runtime is shutting down.
            Err(_) => std::future::pending().await,
        }
    }

    fn try_send(&self, frame: &Frame) -> Result<(), ErrorCode> {
        // Without a carrier, the kernel would accept the frame and discard it.
        if self.interface_flags().map_err(to_error_code)? & (libc::IFF_UP | libc::IFF_RUNNING) == libc::IFF_UP {
            return Err(ErrorCode::BusOff);
        }

        let bytes = encode(frame);
        match rustix::io::write(&self.file, &bytes) {
            Ok(_) => Ok(()),
            Err(Errno::NOBUFS | Errno::AGAIN) => Err(ErrorCode::QueueFull),
            Err(Errno::INVAL | Errno::MSGSIZE) if bytes.len() == CANFD_MTU => Err(ErrorCode::NoFd),
            Err(errno) => Err(to_error_code(errno.into())),
        }
    }

    fn set_filters(&self, filters: &[Filter]) -> Result<(), ErrorCode> {
        let words = encode_filters(filters);
        set_option(self.file.get_ref(), SOL_CAN_RAW, libc::CAN_RAW_FILTER, &words).map_err(to_error_code)
    }
}

fn set_option(file: &OwnedFd, level: c_int, name: c_int, words: &[u32]) -> io::Result<()> {
    let length = libc::socklen_t::try_from(size_of_val(words)).map_err(io::Error::other)?;
    // SAFETY: the pointer and the length describe `words`, which the call only reads.
    check(unsafe { libc::setsockopt(file.as_raw_fd(), level, name, words.as_ptr().cast(), length) })
}

fn check(result: c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn to_error_code(error: io::Error) -> ErrorCode {
    match Errno::from_io_error(&error) {
        Some(Errno::NETDOWN | Errno::NODEV | Errno::NXIO) => ErrorCode::Closed,
        _ => {
            note_failure(&error);
            ErrorCode::Other
        }
    }
}

/// Returns the words of an array of `struct can_filter`. Each filter matches data frames and remote frames.
fn encode_filters(filters: &[Filter]) -> Vec<u32> {
    let words =
        |filter: &Filter| [filter.id | if filter.extended { CAN_EFF_FLAG } else { 0 }, filter.mask | CAN_EFF_FLAG];
    filters.iter().flat_map(words).collect()
}

fn encode(frame: &Frame) -> Vec<u8> {
    let (size, id_flags, flags) = match frame.kind {
        FrameKind::Data => (CAN_MTU, 0, 0),
        FrameKind::Remote => (CAN_MTU, CAN_RTR_FLAG, 0),
        FrameKind::Fd => (CANFD_MTU, 0, 0),
        FrameKind::FdBitRateSwitch => (CANFD_MTU, 0, CANFD_BRS),
    };
    let id = frame.id | id_flags | if frame.extended { CAN_EFF_FLAG } else { 0 };

    let mut bytes = id.to_ne_bytes().to_vec();
    bytes.extend([u8::try_from(frame.data.len()).unwrap_or(u8::MAX), flags, 0, 0]);
    if frame.kind != FrameKind::Remote {
        bytes.extend(&frame.data);
    }
    bytes.resize(size, 0);
    bytes
}

/// Decodes a frame or an error frame. Returns `None` for an error frame that does not concern the guest.
fn decode(bytes: &[u8]) -> Option<Result<Frame, ErrorCode>> {
    let id = u32::from_ne_bytes(*bytes.first_chunk()?);
    let data = bytes.get(DATA_OFFSET..)?;
    if id & CAN_ERR_FLAG != 0 {
        return if id & CAN_ERR_BUSOFF != 0 {
            Some(Err(ErrorCode::BusOff))
        } else {
            (id & CAN_ERR_CRTL != 0 && data.get(1)? & CAN_ERR_CRTL_RX_OVERFLOW != 0).then_some(Err(ErrorCode::Overrun))
        };
    }

    let kind = match bytes.len() {
        CANFD_MTU if bytes[FLAGS_OFFSET] & CANFD_BRS != 0 => FrameKind::FdBitRateSwitch,
        CANFD_MTU => FrameKind::Fd,
        _ if id & CAN_RTR_FLAG != 0 => FrameKind::Remote,
        _ => FrameKind::Data,
    };
    let extended = id & CAN_EFF_FLAG != 0;
    let data = data.get(..bytes[LENGTH_OFFSET].into())?.to_vec();
    Some(Ok(Frame { id: id & Filter::max_id(extended), extended, kind, data }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_frames_become_errors_or_are_skipped() {
        let decoded = |class: u32, detail: u8| {
            let bytes = [&(CAN_ERR_FLAG | class).to_ne_bytes()[..], &[8, 0, 0, 0], &[0, detail], &[0; 6]].concat();
            decode(&bytes).map(|result| result.expect_err("an error frame"))
        };
        assert_eq!(decoded(CAN_ERR_BUSOFF, 0), Some(ErrorCode::BusOff));
        assert_eq!(decoded(CAN_ERR_CRTL, CAN_ERR_CRTL_RX_OVERFLOW), Some(ErrorCode::Overrun));
        // `CAN_ERR_CRTL_TX_WARNING`
        assert_eq!(decoded(CAN_ERR_CRTL, 0x08), None);
    }
}
