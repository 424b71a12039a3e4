//! A UDP peer for the tests of broadcast and multicast, on the sockets of either WASI version.
//!
//! `udp-peer VERSION LOCAL [DESTINATION]...` sends `hello` to each destination, and then prints every datagram that it
//! receives. It responds to `ping` with `pong`, and to `to ADDRESS` by sending `answer` to that address.

use std::net::{Ipv6Addr, SocketAddr, SocketAddrV6};

use wasip3::sockets::types::{IpAddressFamily, IpSocketAddress, Ipv4SocketAddress, Ipv6SocketAddress, UdpSocket};

use crate::{Error, Result, unknown};

enum Socket {
    P2(std::net::UdpSocket),
    P3(UdpSocket),
}

pub(crate) async fn run(version: &str, local: &str, destinations: &[&str]) -> Result {
    let socket = Socket::bind(version, local.parse()?)?;
    for destination in destinations {
        socket.send("hello", destination.parse()?).await;
    }
    println!("listening");

    loop {
        let (text, from) = socket.receive().await?;
        println!("{text} from {}", from.ip().to_canonical());
        match text.strip_prefix("to ") {
            Some(address) => socket.send("answer", address.parse()?).await,
            None if text == "ping" => socket.send("pong", from).await,
            None => {}
        }
    }
}

impl Socket {
    fn bind(version: &str, local: SocketAddr) -> Result<Self> {
        match version {
            "0.2" => Ok(Self::P2(std::net::UdpSocket::bind(local)?)),
            "0.3" => {
                let family = if local.is_ipv4() { IpAddressFamily::Ipv4 } else { IpAddressFamily::Ipv6 };
                let socket = UdpSocket::create(family)?;
                socket.bind(to_wasi(local))?;
                Ok(Self::P3(socket))
            }
            _ => Err(unknown()),
        }
    }

    /// Sends a datagram, and prints any error.
    async fn send(&self, text: &str, to: SocketAddr) {
        let result = match self {
            Self::P2(socket) => socket.send_to(text.as_bytes(), to).map(drop).map_err(Error::from),
            Self::P3(socket) => socket.send(text.into(), Some(to_wasi(to))).await.map_err(Error::from),
        };
        if let Err(Error(code)) = result {
            println!("cannot send to {to}: {code}");
        }
    }

    async fn receive(&self) -> Result<(String, SocketAddr)> {
        let (bytes, from) = match self {
            Self::P2(socket) => {
                let mut buffer = [0; 512];
                let (length, from) = socket.recv_from(&mut buffer)?;
                (buffer[..length].to_vec(), from)
            }
            Self::P3(socket) => socket.receive().await.map(|(bytes, from)| (bytes, from_wasi(from)))?,
        };
        Ok((String::from_utf8(bytes)?, from))
    }
}

fn to_wasi(address: SocketAddr) -> IpSocketAddress {
    let port = address.port();
    match address {
        SocketAddr::V4(v4) => IpSocketAddress::Ipv4(Ipv4SocketAddress { port, address: v4.ip().octets().into() }),
        SocketAddr::V6(v6) => {
            let address = v6.ip().segments().into();
            IpSocketAddress::Ipv6(Ipv6SocketAddress { port, flow_info: 0, address, scope_id: v6.scope_id() })
        }
    }
}

fn from_wasi(address: IpSocketAddress) -> SocketAddr {
    match address {
        IpSocketAddress::Ipv4(v4) => (<[u8; 4]>::from(v4.address), v4.port).into(),
        IpSocketAddress::Ipv6(v6) => {
            SocketAddrV6::new(Ipv6Addr::from(<[u16; 8]>::from(v6.address)), v6.port, 0, v6.scope_id).into()
        }
    }
}
