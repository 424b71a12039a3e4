//! The uplink of a board with Ethernet: DHCP, and one TCP connection that carries the [channel] to the gateway.

mod lan9118;

use husk_mcu::Uplink;
use husk_mcu_wire::frame::MAX_FRAME;
use husk_mcu_wire::node::Identity;
use husk_mcu_wire::node::channel::{self, Initiator, MAX_MESSAGE, Nonces, Session};
use smoltcp::iface::{Config, Interface, SocketHandle, SocketSet, SocketStorage};
use smoltcp::phy::{self, DeviceCapabilities, Medium};
use smoltcp::socket::{dhcpv4, tcp};
use smoltcp::time::Instant;
use smoltcp::wire::{EthernetAddress, IpCidr, Ipv4Address};

pub use self::lan9118::Lan9118;

/// Maximum size of an Ethernet frame in bytes, with its checksum, in whole words.
const MAX_PACKET: usize = 1520;
const MTU: usize = 1514;
/// Size of each buffer of the connection in bytes. Only one request is outstanding.
const TCP_BUFFER: usize = 1024;
/// Maximum number of packets in one iteration of the agent's loop, so that a flood cannot starve the guests.
const MAX_PACKETS: usize = 4;
/// Delay between connections, and the silence after which one is given up, in milliseconds.
const RETRY_MS: u64 = 2000;
const SILENCE_MS: u64 = 15_000;
const FIRST_DYNAMIC_PORT: u16 = 49_152;

/// An Ethernet controller.
pub trait Nic {
    /// Sets the MAC address, and enables the controller.
    fn start(&mut self, address: [u8; 6]);

    /// Stores the next frame, and returns its length.
    fn receive(&mut self, packet: &mut [u8]) -> Option<usize>;

    /// Sends a frame, or drops it.
    fn send(&mut self, packet: &[u8]);
}

/// The memory of an [`Ethernet`].
pub struct Buffers<'a> {
    sockets: [SocketStorage<'a>; 2],
    packets: [[u8; MAX_PACKET]; 2],
    tcp: [[u8; TCP_BUFFER]; 2],
}

impl Buffers<'_> {
    /// The initial value.
    pub const EMPTY: Self = Self { sockets: [SocketStorage::EMPTY; _], packets: [[0; _]; _], tcp: [[0; _]; _] };
}

/// The uplink.
pub struct Ethernet<'a, N> {
    device: Device<'a, N>,
    sockets: SocketSet<'a>,
    dhcp: SocketHandle,
    tcp: SocketHandle,
    /// `None` until the agent has started the uplink.
    started: Option<(Interface, Identity)>,
    /// The gateway's address, while the board has a lease.
    gateway: Option<(Ipv4Address, u16)>,
    /// A counter for the local port.
    port: u16,
    nonces: Nonces,
    stage: Stage,
    /// The time at which the stage is given up.
    deadline: u64,
}

#[expect(clippy::large_enum_variant, reason = "there is one, and no heap for it")]
enum Stage {
    Closed,
    Connecting,
    AwaitingChallenge,
    Greeting(Initiator),
    Open(Session),
}

impl<'a, N: Nic> Ethernet<'a, N> {
    /// Creates an uplink that does nothing until it is started.
    pub fn new(nic: N, buffers: &'a mut Buffers<'a>) -> Self {
        let Buffers { sockets, packets, tcp: [received, sent] } = buffers;
        let mut connection =
            tcp::Socket::new(tcp::SocketBuffer::new(&mut received[..]), tcp::SocketBuffer::new(&mut sent[..]));
        connection.set_nagle_enabled(false);

        let mut sockets = SocketSet::new(&mut sockets[..]);
        let dhcp = sockets.add(dhcpv4::Socket::new());
        let tcp = sockets.add(connection);
        let device = Device { nic, packets };
        Self {
            device,
            sockets,
            dhcp,
            tcp,
            started: None,
            gateway: None,
            port: 0,
            nonces: Nonces::default(),
            stage: Stage::Closed,
            deadline: 0,
        }
    }

    /// Exchanges packets, and follows the lease.
    fn poll(&mut self, now: u64) -> Option<()> {
        let (interface, identity) = self.started.as_mut()?;
        let time = Instant::from_millis(now as i64);
        interface.poll_maintenance(time);
        for _ in 0..MAX_PACKETS {
            interface.poll_ingress_single(time, &mut self.device, &mut self.sockets);
        }
        interface.poll_egress(time, &mut self.device, &mut self.sockets);

        let lease = match self.sockets.get_mut::<dhcpv4::Socket<'_>>(self.dhcp).poll()? {
            dhcpv4::Event::Configured(lease) => Some((lease.address, lease.router)),
            dhcpv4::Event::Deconfigured => None,
        };
        interface.update_ip_addrs(|all| *all = lease.iter().map(|(address, _)| IpCidr::Ipv4(*address)).collect());
        interface.routes_mut().remove_default_ipv4_route();
        self.gateway = None;

        let (_, router) = lease?;
        if let Some(router) = router {
            // The table is empty.
            let _ = interface.routes_mut().add_default_ipv4_route(router);
        }
        let (address, port) = identity.gateway_address?;
        self.gateway = Some((Some(Ipv4Address::from(address)).filter(|it| !it.is_unspecified()).or(router)?, port));
        Some(())
    }

    /// Advances the connection. Returns the length of a received frame, or `Err` if the connection has failed.
    #[inline(never)]
    fn advance(&mut self, now: u64, frame: &mut [u8; MAX_FRAME]) -> Result<Option<usize>, Broken> {
        let (Some((interface, identity)), Some(gateway)) = (&mut self.started, self.gateway) else { return Ok(None) };
        let socket = self.sockets.get_mut::<tcp::Socket<'_>>(self.tcp);
        let mut buffer = [0; MAX_MESSAGE + 2];

        let mut received = None;
        match &mut self.stage {
            Stage::Closed if now < self.deadline => return Ok(None),
            Stage::Closed => {
                self.port = self.port.wrapping_add(1);
                socket.connect(interface.context(), gateway, FIRST_DYNAMIC_PORT | self.port).map_err(|_| Broken)?;
                self.stage = Stage::Connecting;
            }
            _ if now >= self.deadline || !socket.is_open() => return Err(Broken),
            Stage::Connecting if !socket.may_send() => return Ok(None),
            Stage::Connecting if self.nonces.needs_challenge() => {
                write(socket, &[])?;
                self.stage = Stage::AwaitingChallenge;
            }
            Stage::Connecting | Stage::AwaitingChallenge => {
                let challenge = if self.nonces.needs_challenge() { read(socket, &mut buffer)? } else { Some(&[][..]) };
                let Some(challenge) = challenge else { return Ok(None) };

                let nonce = self.nonces.generate(challenge).ok_or(Broken)?;
                let (initiator, greeting) = Initiator::new(identity, &nonce).ok_or(Broken)?;
                write(socket, &greeting)?;
                self.stage = Stage::Greeting(initiator);
            }
            Stage::Greeting(initiator) => {
                let Some(reply) = read(socket, &mut buffer)? else { return Ok(None) };
                let mut session = initiator.finish(reply).ok_or(Broken)?;
                write(socket, session.seal(&[], &mut [0; _]).ok_or(Broken)?)?;
                self.stage = Stage::Open(session);
            }
            Stage::Open(session) => {
                let Some(message) = read(socket, &mut buffer)? else { return Ok(None) };
                received = Some(session.open(message, frame).ok_or(Broken)?.len());
            }
        }
        self.deadline = now + SILENCE_MS;
        Ok(received)
    }

    fn close(&mut self, now: u64) {
        self.sockets.get_mut::<tcp::Socket<'_>>(self.tcp).abort();
        self.stage = Stage::Closed;
        self.deadline = now + RETRY_MS;
    }
}

impl<N: Nic> Uplink for Ethernet<'_, N> {
    fn start(&mut self, identity: &Identity, boot: u32, seed: Option<[u8; 32]>) {
        if identity.gateway_address.is_none() {
            return;
        }

        // The first byte marks a locally administered unicast address.
        let [a, b, c, d, e, ..] = identity.id;
        let address = [0x02, a, b, c, d, e];
        self.device.nic.start(address);

        let mut config = Config::new(EthernetAddress(address).into());
        config.random_seed = u64::from(boot) << 32 | u64::from(u32::from_le_bytes([a, b, c, d]));
        self.started = Some((Interface::new(config, &mut self.device, Instant::ZERO), *identity));
        self.nonces = Nonces::new(boot, seed);
        // The gateway may remember the connections of earlier boots.
        self.port = boot.wrapping_mul(251) as u16;
    }

    fn receive(&mut self, now: u64, frame: &mut [u8; MAX_FRAME]) -> Option<usize> {
        self.poll(now);
        self.advance(now, frame).inspect_err(|Broken| self.close(now)).ok()?
    }

    fn send(&mut self, now: u64, frame: &[u8]) {
        let Stage::Open(session) = &mut self.stage else { return };
        let socket = self.sockets.get_mut::<tcp::Socket<'_>>(self.tcp);

        match session.seal(frame, &mut [0; _]).ok_or(Broken).and_then(|message| write(socket, message)) {
            Ok(()) => self.deadline = now + SILENCE_MS,
            Err(Broken) => self.close(now),
        }
        self.poll(now);
    }
}

/// The connection must be closed.
struct Broken;

/// Returns the next message, once all of it has arrived.
fn read<'a>(socket: &mut tcp::Socket<'_>, buffer: &'a mut [u8]) -> Result<Option<&'a [u8]>, Broken> {
    let mut prefix = [0; 2];
    let has_prefix = socket.peek_slice(&mut prefix).map_err(|_| Broken)? == prefix.len();
    let whole = buffer.get_mut(..2 + usize::from(u16::from_be_bytes(prefix))).ok_or(Broken)?;
    if !has_prefix || socket.recv_queue() < whole.len() {
        return Ok(None);
    }

    socket.recv_slice(whole).map_err(|_| Broken)?;
    Ok(Some(&whole[2..]))
}

fn write(socket: &mut tcp::Socket<'_>, message: &[u8]) -> Result<(), Broken> {
    const _: () = assert!(channel::GREETING <= MAX_MESSAGE && MAX_MESSAGE + 2 <= TCP_BUFFER);
    let parts = [&(message.len() as u16).to_be_bytes()[..], message];
    parts.into_iter().all(|part| socket.send_slice(part) == Ok(part.len())).then_some(()).ok_or(Broken)
}

/// A [`Nic`] in the form that smoltcp needs.
struct Device<'a, N> {
    nic: N,
    packets: &'a mut [[u8; MAX_PACKET]; 2],
}

struct Received<'a>(&'a [u8]);

struct Sending<'a, N>(&'a mut N, &'a mut [u8]);

impl<N: Nic> phy::Device for Device<'_, N> {
    type RxToken<'a>
        = Received<'a>
    where
        Self: 'a;
    type TxToken<'a>
        = Sending<'a, N>
    where
        Self: 'a;

    fn receive(&mut self, _: Instant) -> Option<(Received<'_>, Sending<'_, N>)> {
        let [received, sent] = &mut *self.packets;
        let length = self.nic.receive(received)?;
        Some((Received(&received[..length]), Sending(&mut self.nic, sent)))
    }

    fn transmit(&mut self, _: Instant) -> Option<Sending<'_, N>> {
        Some(Sending(&mut self.nic, &mut self.packets[1]))
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        capabilities.medium = Medium::Ethernet;
        capabilities.max_transmission_unit = MTU;
        capabilities
    }
}

impl phy::RxToken for Received<'_> {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, parse: F) -> R {
        parse(self.0)
    }
}

impl<N: Nic> phy::TxToken for Sending<'_, N> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, length: usize, fill: F) -> R {
        let result = fill(&mut self.1[..length]);
        self.0.send(&self.1[..length]);
        result
    }
}
