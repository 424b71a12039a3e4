//! Follows the servers of k3s and RKE2, so that a node does not depend on the one through which it has joined.

use std::time::Duration;

use husk_util::idle;
use tokio::time::timeout;

use super::JoinConfig;
use super::state::SERVERS;
use super::timing::LogOnce;
use crate::files::{self, read_file};
use crate::{Backoff, Client, Credentials, Error, supervisor};

/// Interval at which the list is requested. Each request costs a TLS handshake.
const INTERVAL: Duration = Duration::from_secs(6 * 3600);
/// Maximum number of addresses that are kept.
const MAX_SERVERS: usize = 8;

/// Keeps the fallback addresses of the node's clients equal to the supervisor's list. Never returns.
pub(super) async fn follow(config: &JoinConfig, client: &Client) {
    let mut changes = client.credentials();
    let mut backoff = Backoff::new(Duration::from_secs(2), INTERVAL);
    let log = LogOnce::default();

    loop {
        let credentials = changes.borrow_and_update().clone().filter(|it| it.supervisor.is_some());
        let Some(credentials) = credentials else {
            config.uplink.addresses.set_fallbacks(Vec::new());
            // The sender lives as long as the client.
            drop(idle(changes.changed()).await);
            continue;
        };

        let delay = match Box::pin(update(config, &credentials)).await {
            Ok(()) => {
                backoff.reset();
                INTERVAL
            }
            Err(error) => {
                log.info(&format!("cannot update the list of the cluster's servers: {error}"));
                backoff.next_delay()
            }
        };
        drop(idle(timeout(delay, changes.changed())).await);
    }
}

async fn update(config: &JoinConfig, credentials: &Credentials) -> Result<(), Error> {
    // The server in the kubeconfig may be gone by now.
    let path = config.dir.join(SERVERS);
    let stored = String::from_utf8_lossy(&read_file(&path).unwrap_or_default()).into_owned();
    if !stored.is_empty() {
        config.uplink.addresses.set_fallbacks(parse(&stored));
    }

    let servers = supervisor::api_servers(credentials).await?;
    let servers: Vec<String> = servers.iter().take(MAX_SERVERS).map(ToString::to_string).collect();
    if servers.is_empty() {
        return Err(Error::unreachable("the supervisor lists none yet".into()));
    }

    let text = servers.join("\n") + "\n";
    config.uplink.addresses.set_fallbacks(servers);
    if text == stored { Ok(()) } else { files::write(&path, text.as_bytes()) }
}

fn parse(stored: &str) -> Vec<String> {
    stored.lines().take(MAX_SERVERS).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn list_of_format_1_opens() {
        assert_eq!(super::parse(include_str!("servers-1.txt")), ["https://10.0.0.1:6443", "https://[fd00::2]:6443"]);
    }
}
