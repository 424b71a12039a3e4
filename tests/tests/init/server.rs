//! A DHCP server on `lan` whose replies a test can alter.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

pub(crate) const SERVER: [u8; 4] = [10, 7, 0, 1];
pub(crate) const LEASED: [u8; 4] = [10, 7, 0, 7];

/// Option codes.
pub(crate) const MASK: u8 = 1;
pub(crate) const ROUTER: u8 = 3;
pub(crate) const MTU: u8 = 26;
pub(crate) const REQUESTED_ADDRESS: u8 = 50;
pub(crate) const LEASE_TIME: u8 = 51;
pub(crate) const OVERLOAD: u8 = 52;
pub(crate) const TYPE: u8 = 53;
pub(crate) const SERVER_ID: u8 = 54;
pub(crate) const RENEWAL_TIME: u8 = 58;
pub(crate) const CLIENT_ID: u8 = 61;
pub(crate) const ROUTES: u8 = 121;

/// Message types.
const DISCOVER: u8 = 1;
const OFFER: u8 = 2;
const REQUEST: u8 = 3;
const ACK: u8 = 5;
pub(crate) const NAK: u8 = 6;

/// A message, and how it is sent.
#[derive(Clone)]
pub(crate) struct Message {
    /// The fixed fields and the magic cookie.
    pub(crate) header: Vec<u8>,
    pub(crate) options: BTreeMap<u8, Vec<u8>>,
    /// The bytes after the options.
    pub(crate) trailer: Vec<u8>,
    pub(crate) destination: Ipv4Addr,
    pub(crate) delay: Duration,
}

impl Message {
    fn parse(datagram: &[u8]) -> Self {
        let (header, mut rest) = datagram.split_at(240);
        let mut options = BTreeMap::new();
        while let [code @ 1..=254, length, tail @ ..] = rest {
            let (value, tail) = tail.split_at(usize::from(*length));
            options.insert(*code, value.to_vec());
            rest = tail;
        }
        Self {
            header: header.into(),
            options,
            trailer: vec![255],
            destination: Ipv4Addr::BROADCAST,
            delay: Duration::ZERO,
        }
    }

    fn encode(&self) -> Vec<u8> {
        let options = self.options.iter().map(|(code, value)| [&[*code, value.len() as u8], &value[..]].concat());
        self.header.iter().copied().chain(options.flatten()).chain(self.trailer.iter().copied()).collect()
    }

    /// Returns the reply of a server that grants every request.
    fn reply(&self) -> Option<Self> {
        let kind = match self.options[&TYPE][0] {
            DISCOVER => OFFER,
            REQUEST => ACK,
            _ => return None,
        };
        let mut reply = Self { options: BTreeMap::new(), ..self.clone() }.with_address(LEASED).with(TYPE, &[kind]);
        reply.header[0] = 2;
        let reply = reply.with(SERVER_ID, &SERVER).with(ROUTER, &SERVER).with(MASK, &[255, 255, 255, 0]);
        Some(reply.with(LEASE_TIME, &3600_u32.to_be_bytes()))
    }

    pub(crate) fn with(mut self, code: u8, value: &[u8]) -> Self {
        self.options.insert(code, value.into());
        self
    }

    pub(crate) fn with_address(mut self, ip: [u8; 4]) -> Self {
        self.header[16..20].copy_from_slice(&ip);
        self
    }

    /// Returns whether this is a DHCPREQUEST for another address.
    pub(crate) fn requests_other_than(&self, ip: [u8; 4]) -> bool {
        let requested = self.options.get(&REQUESTED_ADDRESS).map_or(&self.header[12..16], Vec::as_slice);
        self.options[&TYPE] == [REQUEST] && requested != ip
    }
}

/// A function from a request and its usual reply to the messages that are sent.
pub(crate) trait Behaviour: FnMut(&Message, Message) -> Vec<Message> + Send + 'static {}

impl<T: FnMut(&Message, Message) -> Vec<Message> + Send + 'static> Behaviour for T {}

/// A server that runs until the test's process exits.
pub(crate) struct Server(Arc<Mutex<Box<dyn Behaviour>>>);

impl Server {
    /// Starts a server in the test's own network namespace. Returns `None` outside of that.
    pub(crate) fn start(behaviour: impl Behaviour) -> Option<Self> {
        if !husk_test_support::namespace::is_isolated() {
            return None;
        }
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 67)).expect("a port");
        socket.set_broadcast(true).expect("a socket");

        let server = Self(Arc::new(Mutex::new(Box::new(behaviour))));
        let serving = Self(server.0.clone());
        thread::spawn(move || serving.serve(&Arc::new(socket)));
        Some(server)
    }

    pub(crate) fn set(&self, behaviour: impl Behaviour) {
        *self.0.lock().expect("no panic") = Box::new(behaviour);
    }

    fn serve(&self, socket: &Arc<UdpSocket>) {
        let mut buffer = [0; 1500];
        while let Ok(length) = socket.recv(&mut buffer) {
            let request = Message::parse(&buffer[..length]);
            let Some(reply) = request.reply() else { continue };
            let messages = self.0.lock().expect("no panic")(&request, reply);

            let socket = socket.clone();
            thread::spawn(move || {
                for message in messages {
                    thread::sleep(message.delay);
                    // There is no link while the board is off.
                    let _ = socket.send_to(&message.encode(), (message.destination, 68));
                }
            });
        }
    }
}

/// The behaviour of a server that is down.
pub(crate) fn silent(_: &Message, _: Message) -> Vec<Message> {
    Vec::new()
}

/// Returns the behaviour of a server that leases one address, and refuses all others.
pub(crate) fn leasing(ip: [u8; 4]) -> impl Behaviour {
    move |request: &Message, reply: Message| {
        vec![if request.requests_other_than(ip) { reply.with(TYPE, &[NAK]) } else { reply.with_address(ip) }]
    }
}
