//! `nc`. Where busybox and OpenBSD differ, it follows busybox.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsRawFd, RawFd};
use std::time::{Duration, Instant};

use guest_support::net::{self, Interest};

use super::telnet::Negotiation;
use super::{Context, Failure, Status, strerror};
use crate::cmdline::{self, Parsed};
use crate::shell::scheduler;
use crate::shell::stream::Stream;
use crate::shell::watch::{Stop, Watch, seconds};

const USAGE: &str =
    "usage: nc [-46Nntuvz] [-w SECONDS] [-q SECONDS] [-s ADDRESS] [-p PORT] HOST PORT, or nc -l [-k] [-p] PORT";
/// Size of one read from the input.
const INPUT_BYTES: usize = 8 * 1024;
/// Size of one read from the network, which holds the largest datagram.
const RECEIVE_BYTES: usize = 64 * 1024;
/// Time that `-uz` waits for a rejection, unless `-w` is given.
const UDP_PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// A non-blocking socket that exchanges data with a peer.
enum Link {
    Tcp(TcpStream),
    /// A connected UDP socket.
    Udp(UdpSocket),
    /// Unconnected UDP sockets, with the index of the socket and the address of the last datagram received.
    UdpServer(Vec<UdpSocket>, Option<(usize, SocketAddr)>),
}

struct Netcat<'a> {
    context: &'a Context<'a>,
    options: Parsed<'a>,
    /// Timeout for connecting, accepting and inactivity.
    timeout: Option<Duration>,
    /// Time between the end of the input and the exit.
    quit_delay: Option<Duration>,
    /// Whether the listener serves one peer after another.
    keeps_listening: bool,
}

/// `nc [OPTION]… HOST PORT` or `nc -l [OPTION]… [HOST] PORT`.
pub(super) async fn run(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "46Nntuvzlkdw:q:s:p:e:", &[])?;
    if options.has("e") {
        return Err(Failure::from("-e: a guest cannot start processes; use a pipeline".to_owned()));
    }
    let time = |letter: &str| match options.value(letter) {
        None | Some("-1") => Ok(None),
        Some(text) => seconds(text).map(Some).ok_or_else(|| format!("invalid number '{text}'")),
    };
    let (timeout, quit_delay) = (time("w")?.filter(|timeout| !timeout.is_zero()), time("q")?);
    let keeps_listening = options.has("k") || options.count("l") > 1;
    let netcat = Netcat { context, options, timeout, quit_delay, keeps_listening };
    let (source, local_port) = (netcat.options.value("s"), netcat.options.value("p"));
    match (netcat.options.has("l"), &netcat.options.operands[..], local_port) {
        (false, [host, ports @ ..], _) if !ports.is_empty() => netcat.connect_all(host, ports).await,
        (true, [], _) => netcat.listen(source, port(local_port.unwrap_or("0"))?).await,
        (true, [number], None) => netcat.listen(source, port(number)?).await,
        (true, &[host], Some(number)) | (true, &[host, number], None) => netcat.listen(Some(host), port(number)?).await,
        _ => Err(Failure::from(USAGE.to_owned())),
    }
}

fn port(text: &str) -> Result<u16, String> {
    text.parse().map_err(|_| format!("bad port '{text}'"))
}

/// Returns the time until the next timeout, or `None` if one has expired. Fails if a signal is pending.
fn time_left(watch: &Watch<'_>) -> Result<Option<Duration>, Failure> {
    match watch.check() {
        Err(Stop::Signal(status)) => Err(Failure::Interrupted(status)),
        result => Ok(result.ok()),
    }
}

impl Netcat<'_> {
    fn watch(&self) -> Watch<'_> {
        let mut watch = Watch::new(self.context.shell);
        watch.idle = self.timeout;
        watch
    }

    fn log(&self, message: std::fmt::Arguments<'_>) {
        if self.options.has("v") {
            let _ = writeln!(self.context.shell.fds.stream(2), "{message}");
        }
    }

    fn is_wanted(&self, address: &IpAddr) -> bool {
        !self.options.has(if address.is_ipv4() { "6" } else { "4" })
    }

    fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, Failure> {
        let watch = self.watch();
        let resolved = net::resolve(host, &mut || watch.check().is_ok());
        time_left(&watch)?;
        let mut addresses = resolved.map_err(|error| match error {
            net::Error::Cancelled => format!("bad address '{host}': {}", net::Error::TEMPORARY_FAILURE),
            error => format!("bad address '{host}': {error}"),
        })?;
        addresses.retain(|address| self.is_wanted(address));
        if addresses.is_empty() {
            return Err(Failure::from(format!("bad address '{host}': No address of this family")));
        }
        Ok(addresses)
    }

    /// Connects to each port or range of ports in turn. Succeeds if any connection does.
    async fn connect_all(&self, host: &str, ports: &[&str]) -> Status {
        let addresses = self.resolve(host)?;
        let source = match (self.options.value("s"), self.options.value("p")) {
            (None, None) => None,
            (address, number) => {
                let address =
                    address.map_or(Ok(Ipv4Addr::UNSPECIFIED.into()), |name| self.resolve(name).map(|all| all[0]));
                Some(SocketAddr::new(address?, port(number.unwrap_or("0"))?))
            }
        };
        let mut status = 1;
        for range in ports {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            for port in port(first)?..=port(last)? {
                let watch = Watch::new(self.context.shell);
                let connected = self.connect(&addresses, port, source, &watch);
                time_left(&watch)?;
                match connected {
                    Ok((link, peer)) => {
                        self.log(format_args!("{host} ({peer}) open"));
                        if !self.options.has("z") {
                            self.relay(link).await?;
                        }
                        status = 0;
                    }
                    Err(_) if self.options.has("z") && !self.options.has("v") => {}
                    Err(error) => {
                        self.context
                            .print_error(format_args!("{host} ({}): {error}", SocketAddr::new(addresses[0], port)));
                    }
                }
            }
        }
        Ok(status)
    }

    fn connect(
        &self,
        addresses: &[IpAddr],
        port: u16,
        source: Option<SocketAddr>,
        watch: &Watch<'_>,
    ) -> Result<(Link, SocketAddr), net::Error> {
        if !self.options.has("u") {
            let stream = net::connect(addresses, port, source, self.timeout, &mut || watch.check().is_ok())?;
            // A peer that has already reset the connection has no address.
            let peer = stream.peer_addr().unwrap_or((addresses[0], port).into());
            return Ok((Link::Tcp(stream), peer));
        }
        // UDP has no handshake that would reveal a server without IPv6, so IPv4 is tried first.
        let ordered = [true, false].into_iter().flat_map(|v4| addresses.iter().filter(move |ip| ip.is_ipv4() == v4));
        let mut result = Err(net::Error::NameNotFound);
        for peer in ordered.map(|address| SocketAddr::new(*address, port)) {
            result = self.connect_udp(peer, source).map(|socket| (Link::Udp(socket), peer)).map_err(net::Error::Io);
            if result.is_ok() {
                break;
            }
        }
        result
    }

    fn connect_udp(&self, peer: SocketAddr, source: Option<SocketAddr>) -> io::Result<UdpSocket> {
        let socket = UdpSocket::bind(net::source_for(source.unwrap_or((Ipv4Addr::UNSPECIFIED, 0).into()), peer.ip()))?;
        socket.connect(peer)?;
        if self.options.has("z") {
            socket.send(&[0])?;
        }
        socket.set_nonblocking(true)?;
        let mut watch = self.watch();
        watch.idle = watch.idle.or(Some(UDP_PROBE_TIMEOUT));
        // The port counts as open unless the probe is rejected.
        while self.options.has("z")
            && net::ready(socket.recv(&mut [0]))?.is_none()
            && let Ok(left) = watch.check()
        {
            net::wait(&[(socket.as_raw_fd(), Interest::Read)], left)?;
        }
        Ok(socket)
    }

    async fn listen(&self, host: Option<&str>, port: u16) -> Status {
        let mut addresses = match host {
            Some(host) => self.resolve(host)?,
            None => vec![Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()],
        };
        addresses.retain(|address| self.is_wanted(address));
        if self.options.has("u") {
            let sockets = self.bind_all(&addresses, port, |address| {
                let socket = UdpSocket::bind(address)?;
                socket.set_nonblocking(true)?;
                Ok((socket.local_addr()?, socket))
            })?;
            return self.relay(Link::UdpServer(sockets, None)).await.map(|()| 0);
        }
        let listeners = self.bind_all(&addresses, port, |address| {
            let listener = TcpListener::bind(address)?;
            listener.set_nonblocking(true)?;
            Ok((listener.local_addr()?, listener))
        })?;
        loop {
            let link = self.accept(&listeners).await?;
            if !self.keeps_listening {
                drop(listeners);
                return self.relay(link).await.map(|()| 0);
            }
            match self.relay(link).await {
                Err(Failure::Message(_, message)) => self.context.print_error(message),
                result => result?,
            }
        }
    }

    /// Binds the same port on each address. Fails if the port is in use or no address can be bound.
    fn bind_all<T>(
        &self,
        addresses: &[IpAddr],
        mut port: u16,
        bind: fn(SocketAddr) -> io::Result<(SocketAddr, T)>,
    ) -> Result<Vec<T>, String> {
        let (mut sockets, mut message) = (Vec::new(), USAGE.to_owned());
        for address in addresses {
            match bind((*address, port).into()) {
                Ok((local, socket)) => {
                    if sockets.is_empty() {
                        self.log(format_args!("listening on {local} ..."));
                    }
                    port = local.port();
                    sockets.push(socket);
                }
                Err(error) => {
                    message = format!("bind: {}", strerror(&error));
                    if sockets.is_empty() && error.kind() != io::ErrorKind::AddrNotAvailable {
                        break;
                    }
                }
            }
        }
        if sockets.is_empty() { Err(message) } else { Ok(sockets) }
    }

    async fn accept(&self, listeners: &[TcpListener]) -> Result<Link, Failure> {
        let mut watch = self.watch();
        watch.idle = watch.idle.filter(|_| !self.keeps_listening);
        let interests: Vec<_> = listeners.iter().map(|listener| (listener.as_raw_fd(), Interest::Read)).collect();
        while let Some(left) = time_left(&watch)? {
            self.wait(&interests, None, left).await?;
            for listener in listeners {
                if let Some((stream, peer)) = net::ready(listener.accept())? {
                    self.log_peer(stream.local_addr()?, peer);
                    stream.set_nonblocking(true)?;
                    return Ok(Link::Tcp(stream));
                }
            }
        }
        Err(Failure::from("timeout".to_owned()))
    }

    fn log_peer(&self, local: SocketAddr, peer: SocketAddr) {
        self.log(format_args!("connect to {local} from {peer} ({peer})"));
    }

    /// Copies the input to the link and the link to the output, until both have ended or a timeout expires.
    async fn relay(&self, mut link: Link) -> Result<(), Failure> {
        let mut input = if self.options.has("d") { Stream::Null } else { self.context.input.clone() };
        let mut output = self.context.output.clone();
        let failed = |error| Failure::from(strerror(&error));
        let (mut watch, mut buffer, mut unsent) = (self.watch(), vec![0; RECEIVE_BYTES], Vec::new());
        let (mut input_ended_at, mut is_receiving) = (None::<Instant>, true);
        let mut negotiation = self.options.has("t").then(Negotiation::default);
        while let Some(mut left) = time_left(&watch)? {
            let mut is_busy = false;
            let wants_input = unsent.is_empty() && input_ended_at.is_none() && link.sender().is_some();
            if wants_input && input.is_readable() {
                let count = input.read(&mut buffer[..INPUT_BYTES])?;
                unsent.extend(&buffer[..count]);
                is_busy = true;
                if count == 0 {
                    input_ended_at = Some(Instant::now());
                    if let (Link::Tcp(stream), false) = (&link, self.options.has("d")) {
                        // This fails only if the connection is already closed, which the next read reports.
                        let _ = stream.shutdown(Shutdown::Write);
                    }
                }
            }
            if !unsent.is_empty()
                && let Some(count @ 1..) = net::ready(link.send(&unsent)).map_err(failed)?
            {
                unsent.drain(..count);
                is_busy = true;
            }
            if is_receiving && let Some(count) = net::ready(self.receive(&mut link, &mut buffer)).map_err(failed)? {
                // Nothing can be sent once the input has ended, and a peer that does not read gets no further replies.
                let can_reply = (input_ended_at.is_none() || self.options.has("d")) && unsent.len() < RECEIVE_BYTES;
                if let Some(negotiation) = negotiation.as_mut().filter(|_| can_reply) {
                    negotiation.refuse(&buffer[..count], &mut unsent);
                }
                output.write_all(&buffer[..count])?;
                output.flush()?;
                is_receiving = count > 0 || !matches!(link, Link::Tcp(_));
                is_busy = true;
            }
            if let Some((ended_at, delay)) = input_ended_at.zip(self.quit_delay) {
                left = left.min(delay.saturating_sub(ended_at.elapsed()));
            }
            // A listener does not wait for more input once its client has finished.
            let is_sent = input_ended_at.is_some() || self.options.has("l") && unsent.is_empty() && !is_busy;
            if left.is_zero() || is_sent && !is_receiving {
                break;
            }
            if is_busy {
                watch.progress();
                scheduler::yield_now().await;
                continue;
            }
            let mut interests = if is_receiving { link.receivers() } else { Vec::new() };
            interests.extend(link.sender().filter(|_| !unsent.is_empty()).map(|fd| (fd, Interest::Write)));
            self.wait(&interests, wants_input.then_some(&input), left).await?;
        }
        Ok(())
    }

    /// Lets other tasks run until a socket or the input is ready, or the time is over.
    async fn wait(&self, sockets: &[(RawFd, Interest)], input: Option<&Stream>, time: Duration) -> Result<(), Failure> {
        let end = Instant::now().checked_add(time);
        let is_ready = &mut || {
            scheduler::is_any_ready(sockets) || input.is_some_and(Stream::is_readable) || scheduler::has_passed(end)
        };
        self.context.shell.wait_for_io(is_ready).await.map_err(Failure::Interrupted)
    }

    fn receive(&self, link: &mut Link, buffer: &mut [u8]) -> io::Result<usize> {
        let (sockets, peer) = match link {
            Link::Tcp(stream) => return stream.read(buffer),
            Link::Udp(socket) => return socket.recv(buffer),
            Link::UdpServer(sockets, peer) => (sockets, peer),
        };
        for (index, socket) in sockets.iter().enumerate() {
            let Some((count, sender)) = net::ready(socket.recv_from(buffer))? else { continue };
            if *peer != Some((index, sender)) {
                if peer.is_some() && !self.keeps_listening {
                    continue;
                }
                self.log_peer(socket.local_addr()?, sender);
                *peer = Some((index, sender));
            }
            return Ok(count);
        }
        Err(io::ErrorKind::WouldBlock.into())
    }
}

impl Link {
    fn send(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Link::Tcp(stream) => stream.write(bytes),
            Link::Udp(socket) => socket.send(bytes),
            Link::UdpServer(sockets, Some((index, peer))) => sockets[*index].send_to(bytes, *peer),
            Link::UdpServer(_, None) => Err(io::ErrorKind::NotConnected.into()),
        }
    }

    /// Returns the socket that sends, or `None` while there is no peer.
    fn sender(&self) -> Option<RawFd> {
        match self {
            Link::Tcp(stream) => Some(stream.as_raw_fd()),
            Link::Udp(socket) => Some(socket.as_raw_fd()),
            Link::UdpServer(sockets, peer) => peer.map(|(index, _)| sockets[index].as_raw_fd()),
        }
    }

    fn receivers(&self) -> Vec<(RawFd, Interest)> {
        match self {
            Link::UdpServer(sockets, _) => sockets.iter().map(|socket| (socket.as_raw_fd(), Interest::Read)).collect(),
            _ => self.sender().map(|fd| (fd, Interest::Read)).into_iter().collect(),
        }
    }
}
