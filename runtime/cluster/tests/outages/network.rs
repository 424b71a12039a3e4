//! Connections in memory. As with TCP, data is delayed or cut off, but has no gaps.

use std::future::pending;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use husk_apiserver::BoxFuture;
use husk_cluster::{Simulation, Transport};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::time::sleep;

use crate::outages::schedule::Fault;
use crate::outages::server;
use crate::outages::world::World;

const BUFFER_BYTES: usize = 16 << 10;
const LATENCY: Duration = Duration::from_millis(40);
/// The faults that stop data on its way to the server.
pub(crate) const BLOCKS_UPLINK: &[Fault] = &[Fault::BlackHole, Fault::NoRoute];
/// The faults that stop data on its way to the node.
const BLOCKS_DOWNLINK: &[Fault] = &[Fault::BlackHole, Fault::NoRoute, Fault::OneWay];

impl Simulation for World {
    fn connect(self: Arc<Self>) -> BoxFuture<io::Result<Transport>> {
        Box::pin(async move {
            if self.has(Fault::NoRoute) {
                return Err(io::ErrorKind::NetworkUnreachable.into());
            }
            let address = self.address();
            self.outlast(BLOCKS_DOWNLINK).await;

            let (stream, node_end) = duplex(BUFFER_BYTES);
            let link = tokio::spawn(link(self, address, node_end));
            Ok(Transport::new(stream, address, move || link.abort()))
        })
    }

    fn random(&self) -> u32 {
        self.rng().u32(..)
    }
}

/// Carries one connection until either side closes it.
async fn link(world: Arc<World>, address: IpAddr, node_end: DuplexStream) {
    if world.has(Fault::HangingHandshakes) {
        return pending().await;
    }
    let (stream, server_end) = duplex(BUFFER_BYTES);
    tokio::spawn(server::serve(world.clone(), stream));

    let (from_node, to_node) = split(node_end);
    let (from_server, to_server) = split(server_end);
    tokio::select! {
        biased;
        _ = forward(&world, address, BLOCKS_UPLINK, from_node, to_server) => {}
        _ = forward(&world, address, BLOCKS_DOWNLINK, from_server, to_node) => {}
    }
}

async fn forward(
    world: &World,
    address: IpAddr,
    blocked_by: &[Fault],
    mut from: ReadHalf<DuplexStream>,
    mut to: WriteHalf<DuplexStream>,
) -> io::Result<()> {
    let mut buffer = vec![0; 4096];
    loop {
        let length = from.read(&mut buffer).await?;
        sleep(transit_time(world, length)).await;
        world.outlast(blocked_by).await;
        if world.address() != address {
            return pending().await;
        }

        let is_reset = world.has(Fault::HangingHandshakes) || (world.has(Fault::Resets) && world.rng().u8(..4) == 0);
        if length == 0 || is_reset {
            return Ok(());
        }
        to.write_all(&buffer[..length]).await?;
    }
}

fn transit_time(world: &World, bytes: usize) -> Duration {
    let delays = world.faults().map(|(fault, _)| match fault {
        Fault::Slow { bytes_per_second } => Duration::from_secs(bytes as u64) / bytes_per_second,
        Fault::FullQueue => Duration::from_secs(9),
        _ => Duration::ZERO,
    });
    LATENCY + delays.max().unwrap_or_default()
}
