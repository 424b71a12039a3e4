//! A TCP proxy on loopback that behaves like a bad link: it delays responses and cuts every connection.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

/// Number of response bytes after which a connection is cut.
const CUT_AFTER: usize = 50_000;
/// Size of the pieces in which responses are forwarded, and the delay before each.
const PIECE: usize = 10_000;
const DELAY: Duration = Duration::from_millis(5);

pub(crate) struct BadLink {
    /// Address, such as `127.0.0.1:40123`.
    pub(crate) host: String,
    cuts: Arc<AtomicUsize>,
}

impl BadLink {
    /// Starts a proxy for the server at this address.
    pub(crate) fn to(server: &str) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let host = listener.local_addr().expect("bound").to_string();
        let (server, cuts) = (server.to_owned(), Arc::new(AtomicUsize::new(0)));
        let counter = cuts.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let (server, counter) = (server.clone(), counter.clone());
                thread::spawn(move || {
                    if forward(&client, &server).is_ok_and(|bytes| bytes == CUT_AFTER) {
                        counter.fetch_add(1, Ordering::SeqCst);
                    }
                    client.shutdown(Shutdown::Both)
                });
            }
        });
        Self { host, cuts }
    }

    /// Returns the number of connections that were cut.
    pub(crate) fn cuts(&self) -> usize {
        self.cuts.load(Ordering::SeqCst)
    }
}

/// Forwards one connection and returns the number of response bytes.
fn forward(mut client: &TcpStream, server: &str) -> io::Result<usize> {
    let mut server = TcpStream::connect(server)?;
    let (mut from, mut to) = (client.try_clone()?, server.try_clone()?);
    thread::spawn(move || io::copy(&mut from, &mut to).and_then(|_| to.shutdown(Shutdown::Write)));
    let (mut piece, mut sent) = ([0; PIECE], 0);
    while sent < CUT_AFTER {
        let read @ 1.. = server.read(&mut piece[..PIECE.min(CUT_AFTER - sent)])? else { break };
        thread::sleep(DELAY);
        client.write_all(&piece[..read])?;
        sent += read;
    }
    Ok(sent)
}
