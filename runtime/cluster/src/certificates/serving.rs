//! The certificate that the node presents to the API server, for clusters that verify it.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use husk_util::{idle, supervise};
use tokio::sync::watch;

use super::request::Request;
use super::state::{SERVING, SERVING_KEY};
use super::timing::{LogOnce, until_due};
use crate::backoff::pause;
use crate::files::read_file;
use crate::identity::digest;
use crate::{Backoff, Client, Error, Identity, files};

/// Number of attempts to read a stored certificate from a failing disk, before another one is requested.
const MAX_REREADS: usize = 30;

/// Keeps a certificate from the signer `kubernetes.io/kubelet-serving` in `dir`, and publishes it in `current`.
///
/// A new certificate is requested when the old one is due for rotation, or when the DNS names and addresses in `names`
/// or the cluster change. The future never completes.
pub async fn maintain_serving_certificate(
    client: Client,
    dir: PathBuf,
    node_name: String,
    mut names: watch::Receiver<Vec<String>>,
    current: watch::Sender<Option<Identity>>,
) {
    let mut credentials = client.credentials();
    loop {
        // The first line of the file identifies the cluster, whose serving CA the node may not know.
        let cluster = credentials.borrow_and_update().as_ref().and_then(|all| Some(digest(all.authorities.first()?)));
        let canonical = |name: &String| name.parse::<IpAddr>().map_or_else(|_| name.clone(), |ip| ip.to_string());
        let mut wanted: Vec<String> = names.borrow_and_update().iter().map(canonical).collect();
        wanted.sort();
        wanted.dedup();
        let start = || rotate(&client, &dir, &node_name, cluster.clone(), &wanted, &current);
        tokio::select! {
            () = supervise("cluster-serving-certificate", start) => {}
            Ok(()) = credentials.changed() => {}
            Ok(()) = names.changed() => {}
        }
    }
}

async fn rotate(
    client: &Client,
    dir: &Path,
    node_name: &str,
    cluster: Option<String>,
    names: &[String],
    current: &watch::Sender<Option<Identity>>,
) {
    let (file, key_file, log) = (dir.join(SERVING), dir.join(SERVING_KEY), LogOnce::default());
    let header = cluster.map(|cluster| format!("# cluster {cluster}\n"));

    // A replacement may need an administrator's approval, so it is the last resort.
    let mut rereads = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
    for _ in 0..MAX_REREADS {
        let Err(error) = files::check_readable(&file) else { break };
        log.warn(&error.to_string());
        pause(rereads.next_delay()).await;
    }

    let stored = read_file(&file).ok().filter(|text| header.as_ref().is_some_and(|h| text.starts_with(h.as_bytes())));
    let stored = stored.and_then(|text| Identity::from_pem(&text, &text).ok());
    // The certificates of k3s have the bare name.
    let mut identity = stored.filter(|it| it.info().node_name().unwrap_or(&it.info().common_name) == node_name);
    let mut backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(300));
    loop {
        current.send_if_modified(|current| std::mem::replace(current, identity.clone()) != identity);
        let Some(header) = header.as_ref().filter(|_| !names.is_empty()) else {
            return idle(std::future::pending()).await;
        };
        if let Some(valid) = identity.as_ref().filter(|it| names.iter().all(|name| it.info().names.contains(name))) {
            until_due(client, valid).await;
        }
        // Also after a success, in case the signer issues certificates that are due at once.
        pause(backoff.next_delay()).await;
        let request = Request { node_name, names, key_file: &key_file, replaces: identity.as_ref() };
        let issued = request.obtain(client, &|message| log.info(message)).await.and_then(|issued| {
            files::write(&file, format!("{header}{}", issued.to_pem()).as_bytes())?;
            files::remove(&key_file).map(|()| issued)
        });
        match issued {
            Ok(issued) => {
                tracing::info!("received a serving certificate");
                identity = Some(issued);
            }
            Err(Error::Unreachable { .. }) => {}
            Err(error) => log.warn(&format!("cannot obtain a serving certificate: {error}")),
        }
    }
}
