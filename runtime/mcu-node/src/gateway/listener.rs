//! Accepts the connections of boards with Ethernet, and passes each to the node whose ID it proves.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use ed25519_dalek::SigningKey;
use husk_mcu_wire::node::channel;
use husk_util::{SmallMap, hex};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::random;
use super::transport::{Connection, Incoming, Messages, Transport};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);
/// Number of handshakes in progress beyond which the oldest is dropped, so that idle connections lock no board out.
const MAX_HANDSHAKES: usize = 32;
/// Delay after a failure to listen or to accept.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Minimum interval between warnings about strangers.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The port for boards.
pub struct Listener {
    address: SocketAddr,
    key: SigningKey,
    boards: SmallMap<[u8; 16], mpsc::Sender<Transport>>,
}

impl Listener {
    /// Creates a listener with the seed of the gateway's key.
    pub fn new(address: SocketAddr, key: &[u8; 32]) -> Self {
        Self { address, key: SigningKey::from_bytes(key), boards: SmallMap::default() }
    }

    /// Admits the device with this ID.
    pub fn expect(&mut self, id: [u8; 16]) -> Connection {
        let (sender, incoming) = mpsc::channel(1);
        self.boards.insert(id, sender);
        Connection::Ethernet(Incoming(incoming))
    }

    /// Serves the port. Never returns.
    pub async fn run(self) {
        let listener = self.bind().await;
        let mut handshakes = JoinSet::new();
        let mut order = VecDeque::new();
        let mut next_warning = Instant::now();

        loop {
            let (peer, result) = tokio::select! {
                accepted = listener.accept() => {
                    let Ok((stream, peer)) = accepted else {
                        sleep(RETRY_DELAY).await;
                        continue;
                    };
                    let handshake = timeout(HANDSHAKE_TIMEOUT, greet(stream, self.key.clone()));
                    order.push_back(handshakes.spawn(async move { (peer, handshake.await.ok().flatten()) }));
                    order.drain(..order.len().saturating_sub(MAX_HANDSHAKES)).for_each(|oldest| oldest.abort());
                    continue;
                }
                Some(joined) = handshakes.join_next() => match joined {
                    Ok(done) => done,
                    Err(_) => continue,
                },
            };

            let cause = match result {
                None => "it does not know the gateway's key".to_owned(),
                Some((id, transport)) => match self.boards.get(&id) {
                    // If an earlier connection is still waiting, the board will open another.
                    Some(board) => {
                        drop(board.try_send(transport));
                        continue;
                    }
                    None => format!("its ID {} is not in husk.microcontrollers.nodes", hex(&id)),
                },
            };
            if Instant::now() >= next_warning {
                next_warning = Instant::now() + WARNING_INTERVAL;
                tracing::warn!(%peer, "refused a board, because {cause}");
            }
        }
    }

    /// Binds the address, which may belong to an interface that is not up yet.
    async fn bind(&self) -> TcpListener {
        let mut is_reported = false;
        loop {
            match TcpListener::bind(self.address).await {
                Ok(listener) => return listener,
                Err(_) if std::mem::replace(&mut is_reported, true) => {}
                Err(error) => tracing::warn!(%error, "cannot listen for boards on {}; retrying", self.address),
            }
            sleep(RETRY_DELAY).await;
        }
    }
}

async fn greet(stream: TcpStream, key: SigningKey) -> Option<([u8; 16], Transport)> {
    let mut messages = Messages::new(stream).ok()?;
    let mut greeting = messages.receive().await.ok()?;
    if greeting.is_empty() {
        let challenge: [u8; channel::CHALLENGE] = random().ok()?;
        messages.send(&challenge).await.ok()?;
        greeting = messages.receive().await.ok()?;
    }

    let (id, reply, mut session) = channel::accept(&key, random().ok()?, &greeting)?;
    messages.send(&reply).await.ok()?;

    // A replayed greeting gets no further.
    session.open(&messages.receive().await.ok()?, &mut [0; _])?;
    Some((id, Transport::Secure(messages, session)))
}
