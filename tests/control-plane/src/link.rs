//! A TCP proxy on loopback that plays an unreliable uplink.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

#[derive(Clone, Copy, Default, PartialEq)]
enum Mode {
    #[default]
    Up,
    Cut,
    Silent,
    Dropped,
}

#[derive(Default)]
struct Shared {
    state: Mutex<(Mode, Vec<Weak<Pair>>)>,
    target: AtomicU16,
    bytes: AtomicU64,
    connections: AtomicU64,
    /// The rate of each direction of each connection, or 0 for no limit.
    bits_per_second: AtomicU64,
}

/// The two sockets of a forwarded connection.
struct Pair {
    sockets: [TcpStream; 2],
    is_silent: AtomicBool,
}

/// Forwards connections to a port on loopback, until it is dropped.
pub struct Link {
    port: u16,
    shared: Arc<Shared>,
}

impl Link {
    /// Starts to forward from a free port to `target`.
    pub fn to(target: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a listener");
        let link = Self { port: listener.local_addr().expect("an address").port(), shared: Arc::default() };
        link.redirect(target);
        let shared = Arc::clone(&link.shared);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                shared.connections.fetch_add(1, SeqCst);
                let mut state = shared.state.lock().expect("no panic");
                let server = match state.0 {
                    Mode::Dropped => return,
                    Mode::Cut => continue,
                    Mode::Up | Mode::Silent => TcpStream::connect(("127.0.0.1", shared.target.load(SeqCst))),
                };
                let Ok(server) = server else { continue };
                let pair = Arc::new(Pair { sockets: [client, server], is_silent: (state.0 == Mode::Silent).into() });
                state.1.retain(|pair| pair.strong_count() > 0);
                state.1.push(Arc::downgrade(&pair));
                for from in 0..2 {
                    let (pair, shared) = (Arc::clone(&pair), Arc::clone(&shared));
                    thread::spawn(move || pair.forward(from, &shared));
                }
            }
        });
        link
    }

    /// Returns the port that clients connect to.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the URL that clients connect to.
    pub fn server(&self) -> String {
        format!("https://127.0.0.1:{}", self.port)
    }

    /// Forwards new connections to another port.
    pub fn redirect(&self, target: u16) {
        self.shared.target.store(target, SeqCst);
    }

    /// Limits each direction of each connection to a rate. With 0, there is no limit.
    pub fn limit(&self, bits_per_second: u64) {
        self.shared.bits_per_second.store(bits_per_second, SeqCst);
    }

    /// Closes all connections, and new ones at once.
    pub fn cut(&self) {
        self.set(Mode::Cut);
    }

    /// Discards all data. The affected connections stay open and never recover, as after a NAT has forgotten them.
    pub fn silence(&self) {
        self.set(Mode::Silent);
    }

    /// Forwards new connections again.
    pub fn restore(&self) {
        self.set(Mode::Up);
    }

    /// Returns the number of bytes forwarded in both directions, without TCP and IP headers.
    pub fn bytes(&self) -> u64 {
        self.shared.bytes.load(SeqCst)
    }

    /// Returns the number of connections that clients have opened.
    pub fn connections(&self) -> u64 {
        self.shared.connections.load(SeqCst)
    }

    fn set(&self, mode: Mode) {
        let mut state = self.shared.state.lock().expect("no panic");
        state.0 = mode;
        for pair in state.1.iter().filter_map(Weak::upgrade) {
            match mode {
                Mode::Up => {}
                Mode::Silent => pair.is_silent.store(true, SeqCst),
                Mode::Cut | Mode::Dropped => pair.close(),
            }
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.set(Mode::Dropped);
        // Wake the accepting thread.
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

impl Pair {
    fn forward(&self, from: usize, shared: &Shared) {
        let (mut source, mut sink, mut buffer) = (&self.sockets[from], &self.sockets[1 - from], [0; 16 << 10]);
        let _ = sink.set_nodelay(true);
        let rate = || shared.bits_per_second.load(SeqCst);
        // On a slow link, data arrives packet by packet.
        let capacity = || if rate() == 0 { 16 << 10 } else { 1400 };
        while let Ok(length @ 1..) = source.read(&mut buffer[..capacity()]) {
            if let Some(micros) = (length as u64 * 8_000_000).checked_div(rate()) {
                thread::sleep(Duration::from_micros(micros));
            }
            if !self.is_silent.load(SeqCst) {
                shared.bytes.fetch_add(length as u64, SeqCst);
                if sink.write_all(&buffer[..length]).is_err() {
                    break;
                }
            }
        }
        if !self.is_silent.load(SeqCst) {
            self.close();
        }
    }

    fn close(&self) {
        self.sockets.iter().for_each(|socket| drop(socket.shutdown(Shutdown::Both)));
    }
}
