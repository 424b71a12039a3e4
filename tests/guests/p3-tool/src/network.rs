//! Network operations over IPv4.

use std::net::{Ipv4Addr, SocketAddrV4};

use wasip3::http::types::{Fields, Request, Response, Scheme};
use wasip3::sockets::ip_name_lookup::resolve_addresses;
use wasip3::sockets::types::IpAddressFamily::Ipv4;
use wasip3::sockets::types::{IpAddress, IpSocketAddress, Ipv4SocketAddress, TcpSocket, UdpSocket};
use wasip3::wit_future;

use crate::{Result, print, stream, unknown};

fn address(text: &str) -> Result<IpSocketAddress> {
    let address: SocketAddrV4 = text.parse()?;
    Ok(IpSocketAddress::Ipv4(Ipv4SocketAddress { port: address.port(), address: address.ip().octets().into() }))
}

pub(crate) async fn perform(words: &[&str]) -> Result {
    match words {
        ["resolve", name] => {
            for address in resolve_addresses((*name).into()).await? {
                if let IpAddress::Ipv4(octets) = address {
                    println!("{}", Ipv4Addr::from(<[u8; 4]>::from(octets)));
                }
            }
        }
        ["tcp-echo", local] => {
            let listener = TcpSocket::create(Ipv4)?;
            listener.bind(address(local)?)?;
            let mut connections = listener.listen()?;
            drop(listener);
            println!("listening");
            while let Some(socket) = connections.next().await {
                let sent = socket.send(socket.receive().0);
                wasip3::spawn_local(async move { drop(sent.await) });
            }
        }
        ["tcp", remote, text] => {
            let socket = TcpSocket::create(Ipv4)?;
            socket.connect(address(remote)?).await?;
            socket.send(stream(*text)).await?;
            print(socket.receive().0).await;
        }
        ["udp-echo", local] => {
            let socket = UdpSocket::create(Ipv4)?;
            socket.bind(address(local)?)?;
            println!("listening");
            loop {
                let (data, from) = socket.receive().await?;
                socket.send(data, Some(from)).await?;
            }
        }
        ["udp", remote, text] => {
            let socket = UdpSocket::create(Ipv4)?;
            socket.connect(address(remote)?)?;
            socket.send(text.as_bytes().into(), None).await?;
            println!("{}", String::from_utf8_lossy(&socket.receive().await?.0));
        }
        ["get", authority, path] => {
            let (request, _) = Request::new(Fields::new(), None, wit_future::new(|| Ok(None)).1, None);
            let set = request.set_scheme(Some(&Scheme::Http)).and(request.set_authority(Some(authority)));
            set.and(request.set_path_with_query(Some(path))).map_err(|()| unknown())?;
            let response = wasip3::http::client::send(request).await?;
            print(Response::consume_body(response, wit_future::new(|| Ok(())).1).0).await;
        }
        _ => return Err(unknown()),
    }
    Ok(())
}
