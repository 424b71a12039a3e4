//! The rtnetlink(7) requests that read and configure a CAN interface. The attributes are in `linux/can/netlink.h`.

use rustix::io::{Errno, Result, retry_on_intr};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, recv, send, socket_with};

use crate::host::peripherals::can::Timing;

/// The sizes of `struct nlmsghdr` and of `struct ifinfomsg`, which follows it.
const HEADER_SIZE: usize = 16;
const INFO_SIZE: usize = 16;
/// The size of `struct can_bittiming`, which starts with the bit rate.
const BIT_TIMING_SIZE: usize = 32;
const MAX_RESPONSE: usize = 16 << 10;

const NLMSG_ERROR: u16 = 2;
const RTM_NEWLINK: u16 = 16;
const RTM_GETLINK: u16 = 18;

const NLM_F_REQUEST: u16 = 0x1;
const NLM_F_ACK: u16 = 0x4;
const NLM_F_EXCL: u16 = 0x200;
const NLM_F_CREATE: u16 = 0x400;
const NLA_TYPE_MASK: u16 = 0x3fff;

const ARPHRD_CAN: u16 = 280;
const IFF_UP: u32 = 0x1;
const IFF_RUNNING: u32 = 0x40;

const IFLA_IFNAME: u16 = 3;
const IFLA_LINKINFO: u16 = 18;
const IFLA_INFO_KIND: u16 = 1;
const IFLA_INFO_DATA: u16 = 2;
const IFLA_INFO_XSTATS: u16 = 3;
const IFLA_CAN_BITTIMING: u16 = 1;
const IFLA_CAN_STATE: u16 = 4;
const IFLA_CAN_CTRLMODE: u16 = 5;
const IFLA_CAN_RESTART_MS: u16 = 6;
const IFLA_CAN_DATA_BITTIMING: u16 = 9;

const CAN_CTRLMODE_FD: u32 = 0x20;
const CAN_STATE_BUS_OFF: u32 = 3;
const CONTROLLER_KIND: &[u8] = b"can\0";

/// The state of a network interface.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Link {
    pub(super) index: u32,
    pub(super) is_can: bool,
    pub(super) is_up: bool,
    /// Whether it has a carrier, which a controller loses while it is bus-off.
    pub(super) is_running: bool,
    /// The CAN controller. A virtual interface has none.
    pub(super) controller: Option<Controller>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Controller {
    pub(super) timing: Timing,
    pub(super) is_bus_off: bool,
    /// Number of times that the controller has gone bus-off.
    pub(super) bus_offs: u32,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum LinkState {
    Up,
    Down,
}

/// Returns the state of an interface. Fails with `ENODEV` if there is none of that name.
pub(super) fn get(name: &str) -> Result<Link> {
    parse_link(&request(RTM_GETLINK, 0, 0, None, &name_attribute(name))?).ok_or(Errno::BADMSG)
}

/// Creates a `vcan` interface, which carries classic and FD frames.
pub(super) fn create_virtual(name: &str) -> Result<()> {
    let attributes = [name_attribute(name), attribute(IFLA_LINKINFO, &attribute(IFLA_INFO_KIND, b"vcan\0"))];
    request(RTM_NEWLINK, NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL, 0, None, &attributes.concat()).map(drop)
}

pub(super) fn set_state(index: u32, state: LinkState) -> Result<()> {
    request(RTM_NEWLINK, NLM_F_ACK, index, Some(state), &[]).map(drop)
}

/// Sets the bit rates and the FD mode. The kernel computes the bit timing, with the sample point that CiA recommends.
pub(super) fn set_bit_rates(index: u32, old: Timing, wanted: Timing) -> Result<()> {
    let bit_timing = |kind, rate: u32| attribute(kind, &[&rate.to_ne_bytes()[..], &[0; BIT_TIMING_SIZE - 4]].concat());
    let mut data = bit_timing(IFLA_CAN_BITTIMING, wanted.bit_rate);
    data.extend(wanted.data_bit_rate.into_iter().flat_map(|rate| bit_timing(IFLA_CAN_DATA_BITTIMING, rate)));

    // Older kernels reject the FD bit in the mask of a classic controller, even to clear it.
    if old.data_bit_rate.is_some() || wanted.data_bit_rate.is_some() {
        let flags = if wanted.data_bit_rate.is_some() { CAN_CTRLMODE_FD } else { 0 };
        data.extend(attribute(IFLA_CAN_CTRLMODE, &[CAN_CTRLMODE_FD.to_ne_bytes(), flags.to_ne_bytes()].concat()));
    }
    change_controller(index, &data)
}

pub(super) fn set_restart_delay(index: u32, milliseconds: u32) -> Result<()> {
    change_controller(index, &attribute(IFLA_CAN_RESTART_MS, &milliseconds.to_ne_bytes()))
}

fn change_controller(index: u32, data: &[u8]) -> Result<()> {
    let info = [attribute(IFLA_INFO_KIND, CONTROLLER_KIND), attribute(IFLA_INFO_DATA, data)].concat();
    request(RTM_NEWLINK, NLM_F_ACK, index, None, &attribute(IFLA_LINKINFO, &info)).map(drop)
}

/// Sends a request, and returns the payload of the response. The kernel responds before `send` returns.
fn request(kind: u16, flags: u16, index: u32, state: Option<LinkState>, attributes: &[u8]) -> Result<Vec<u8>> {
    let length = u32::try_from(HEADER_SIZE + INFO_SIZE + attributes.len()).map_err(|_| Errno::MSGSIZE)?;
    let link_flags = if state == Some(LinkState::Up) { IFF_UP } else { 0 };
    let changed_flags = if state.is_some() { IFF_UP } else { 0 };
    let fields: [&[u8]; 8] = [
        &length.to_ne_bytes(),
        &kind.to_ne_bytes(),
        &(NLM_F_REQUEST | flags).to_ne_bytes(),
        // The sequence number, the port, the address family and the device type.
        &[0; 12],
        &index.to_ne_bytes(),
        &link_flags.to_ne_bytes(),
        &changed_flags.to_ne_bytes(),
        attributes,
    ];

    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    retry_on_intr(|| send(&socket, &fields.concat(), SendFlags::empty()))?;
    let mut response = vec![0; MAX_RESPONSE];
    let (length, _) = recv(&socket, &mut response[..], RecvFlags::DONTWAIT)?;

    let payload = response.get(HEADER_SIZE..length).ok_or(Errno::BADMSG)?;
    match (half_word(&response, 4), word(payload, 0).map(u32::cast_signed)) {
        (Some(NLMSG_ERROR), Some(error @ -4095..0)) => Err(Errno::from_raw_os_error(-error)),
        _ => Ok(payload.to_vec()),
    }
}

fn name_attribute(name: &str) -> Vec<u8> {
    attribute(IFLA_IFNAME, &[name.as_bytes(), b"\0"].concat())
}

/// Encodes an attribute. No payload here exceeds 200 bytes.
fn attribute(kind: u16, payload: &[u8]) -> Vec<u8> {
    let length = u16::try_from(4 + payload.len()).unwrap_or(u16::MAX);
    let mut bytes = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), payload].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

/// Returns the payload of the first attribute of this kind in a list.
fn find(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(half_word(attributes, 0)?);
        let payload = attributes.get(4..length)?;
        if half_word(attributes, 2)? & NLA_TYPE_MASK == kind {
            return Some(payload);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

fn half_word(bytes: &[u8], offset: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}

fn word(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}

fn parse_link(payload: &[u8]) -> Option<Link> {
    let flags = word(payload, 8)?;
    let info = find(payload.get(INFO_SIZE..)?, IFLA_LINKINFO);
    Some(Link {
        index: word(payload, 4)?,
        is_can: half_word(payload, 2)? == ARPHRD_CAN,
        is_up: flags & IFF_UP != 0,
        is_running: flags & IFF_RUNNING != 0,
        controller: info.filter(|info| find(info, IFLA_INFO_KIND) == Some(CONTROLLER_KIND)).map(parse_controller),
    })
}

fn parse_controller(info: &[u8]) -> Controller {
    let data = find(info, IFLA_INFO_DATA).unwrap_or_default();
    let field = |attributes, kind, offset| find(attributes, kind).and_then(|value| word(value, offset)).unwrap_or(0);

    // The data bit rate remains after the FD mode is turned off.
    let is_fd = field(data, IFLA_CAN_CTRLMODE, 4) & CAN_CTRLMODE_FD != 0;
    Controller {
        timing: Timing {
            bit_rate: field(data, IFLA_CAN_BITTIMING, 0),
            data_bit_rate: is_fd.then(|| field(data, IFLA_CAN_DATA_BITTIMING, 0)),
            restart_ms: field(data, IFLA_CAN_RESTART_MS, 0),
        },
        is_bus_off: field(data, IFLA_CAN_STATE, 0) == CAN_STATE_BUS_OFF,
        // `bus_off` is the fourth counter of `struct can_device_stats`.
        bus_offs: field(info, IFLA_INFO_XSTATS, 12),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_describes_loopback_and_rejects_unknown_name() {
        let link = get("lo").expect("every network namespace has it");
        assert_eq!((link.index, link.is_can, link.controller), (1, false, None));
        assert_eq!(get("husk-absent"), Err(Errno::NODEV));
    }

    #[test]
    fn malformed_attribute_ends_the_search() {
        let list = [attribute(1, b"a"), attribute(2, b"bc")].concat();
        assert_eq!(find(&list, 2), Some(&b"bc"[..]));
        assert_eq!(find(&list[..13], 2), None);
        assert_eq!(find(&[0; 8], 2), None);
    }
}
