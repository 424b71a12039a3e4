//! The netlink sockets through which interfaces are configured and observed.

use std::os::fd::OwnedFd;
use std::sync::mpsc::SyncSender;
use std::time::Duration;
use std::{io, thread};

use rustix::io::{Errno, retry_on_intr};
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, bind, recv, send, socket_with};

use super::{Event, messages};
use crate::journal::log;

/// `RTMGRP_LINK`, `RTMGRP_IPV6_IFADDR`, and the bit of `RTNLGRP_ND_USEROPT`.
const GROUPS: u32 = 0x1 | 0x100 | (1 << 19);
/// Interval at which interfaces are polled if there are no notifications.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

fn open(groups: u32) -> io::Result<OwnedFd> {
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    bind(&socket, &SocketAddrNetlink::new(0, groups))?;
    Ok(socket)
}

/// Sends a request to the kernel. Adding an address or a route that exists is not an error.
pub(super) fn request(message: &[u8]) -> io::Result<()> {
    let (socket, mut reply) = (open(0)?, [0_u8; 256]);
    send(&socket, message, SendFlags::empty())?;
    let (length, _) = retry_on_intr(|| recv(&socket, &mut reply[..], RecvFlags::empty()))?;
    match messages::errno(&reply[..length]) {
        Some(0 | libc::EEXIST) => Ok(()),
        Some(errno) => Err(io::Error::from_raw_os_error(errno)),
        None => Err(io::Error::other("the kernel sent no acknowledgement")),
    }
}

/// Starts a thread that sends an event for each later change of a link or an IPv6 address, and for advertised DNS
/// settings.
pub(super) fn watch(events: SyncSender<Event>) {
    let socket = open(GROUPS);
    thread::spawn(move || {
        let error = match socket {
            Ok(socket) => forward(&socket, &events),
            Err(error) => error,
        };
        log(format_args!("cannot watch the network interfaces: {error}; polling them"));
        while events.send(Event::Changed).is_ok() {
            thread::sleep(POLL_INTERVAL);
        }
    });
}

fn forward(socket: &OwnedFd, events: &SyncSender<Event>) -> io::Error {
    let mut buffer = [0_u8; 4096];
    loop {
        let event = match recv(socket, &mut buffer[..], RecvFlags::empty()) {
            Ok((length, _)) => messages::advertisement(&buffer[..length]).map_or(Event::Changed, Event::Advertised),
            // `ENOBUFS` means that notifications were lost.
            Err(Errno::INTR | Errno::NOBUFS) => Event::Changed,
            Err(error) => return error.into(),
        };
        // The receiver lives as long as this process.
        let _ = events.send(event);
    }
}
