//! The assignment of ports to nodes.
//!
//! A Node keeps reporting its port while it is offline. If another device received that port, it would also receive the
//! first one's `exec` requests. An assignment is therefore stored before it is used, and never expires.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use ring::digest::{SHA256, digest};
use tokio::net::TcpListener;

use crate::inbound::socket;
use crate::write_atomically;

/// The ports of all nodes that have ever connected, and the file with one line `PORT NODE` for each.
pub(super) struct PortTable {
    path: PathBuf,
    range: RangeInclusive<u16>,
    nodes: BTreeMap<u16, String>,
    /// Keeps a second relay from using the same directory.
    _lock: File,
}

impl PortTable {
    /// Reads the table in a directory, which is created if necessary. New nodes get ports from `range`.
    pub(super) fn open(dir: &Path, range: RangeInclusive<u16>) -> Result<Self, String> {
        let failed = |path: &Path, error: io::Error| format!("{}: {error}", path.display());
        let lock = fs::create_dir_all(dir).and_then(|()| File::create(dir.join("lock")));
        let lock = lock.map_err(|error| failed(dir, error))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => format!("{}: another relay uses this directory; stop it first", dir.display()),
            TryLockError::Error(error) => failed(dir, error),
        })?;
        let path = dir.join("ports");
        let text = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            result => result.map_err(|error| failed(&path, error))?,
        };
        let text = husk_util::text::decode(&text).map_err(|error| format!("{} {error}", path.display()))?;
        let nodes = parse(&text).map_err(|problem| format!("{}:{problem}; correct the line", path.display()))?;
        Ok(Self { path, range, nodes, _lock: lock })
    }

    /// Binds the port of a node, after assigning one if the node is new. Blocks while the table is written.
    pub(super) fn listen(&mut self, node: &str, address: IpAddr) -> Result<TcpListener, String> {
        let listen = |port| socket::listen(SocketAddr::new(address, port));
        if let Some((&port, _)) = self.nodes.iter().find(|(_, owner)| *owner == node) {
            return listen(port).map_err(|error| {
                format!("the relay cannot listen on port {port} of this node: {error}; free the port on its host")
            });
        }
        for port in candidates(node, &self.range) {
            if self.nodes.contains_key(&port) {
                continue;
            }
            let listener = match listen(port) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => continue,
                result => result.map_err(|error| format!("the relay cannot listen on port {port}: {error}"))?,
            };
            self.nodes.insert(port, node.to_owned());
            let text: String = self.nodes.iter().map(|(port, node)| format!("{port} {node}\n")).collect();
            if let Err(error) = write_atomically(&self.path, text.as_bytes()) {
                self.nodes.remove(&port);
                return Err(format!("the relay cannot write {}: {error}", self.path.display()));
            }
            return Ok(listener);
        }
        Err(format!(
            "the relay has no free port from {} to {}; widen its --ports, or remove retired nodes from {}",
            self.range.start(),
            self.range.end(),
            self.path.display()
        ))
    }
}

/// Returns the ports of a range, starting at one that depends only on the node's name. Most nodes therefore get the same
/// port again if the table is lost.
fn candidates(node: &str, range: &RangeInclusive<u16>) -> impl Iterator<Item = u16> + use<> {
    let hash = digest(&SHA256, node.as_bytes());
    let number = hash.as_ref().iter().take(4).fold(0, |number, byte| (number << 8) | usize::from(*byte));
    let offset = number % range.len().max(1);
    range.clone().skip(offset).chain(range.clone().take(offset))
}

fn parse(text: &str) -> Result<BTreeMap<u16, String>, String> {
    let (mut nodes, mut ports) = (BTreeMap::new(), BTreeMap::new());
    for (number, line) in (1..).zip(text.lines()) {
        let (port, node) = match line.split_ascii_whitespace().collect::<Vec<_>>()[..] {
            [] => continue,
            [port, node] if let Ok(port @ 1..) = port.parse::<u16>() => (port, node),
            _ => return Err(format!("{number}: expected a port and the name of a node")),
        };
        if nodes.insert(port, node.to_owned()).is_some() || ports.insert(node, port).is_some() {
            return Err(format!("{number}: port {port} or node {node} occurs twice"));
        }
    }
    Ok(nodes)
}
