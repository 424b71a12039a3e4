//! Follows a rotation of the cluster's CA.
//!
//! The controller manager publishes the CAs in the ConfigMap `kube-root-ca.crt`. The node trusts a new one at once. It
//! gives up an old one only after the rest have verified the API server, so no order of steps can lock it out.
//!
//! The result is a file of its own, because a configured kubeconfig may not be writable.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use husk_util::pem::encode as pem;
use husk_util::{idle, supervise};
use serde_json::{Value, json};
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::state::AUTHORITIES;
use super::timing::LogOnce;
use super::{JoinConfig, servers};
use crate::backoff::{pause, sleep_until};
use crate::discovery::ca_hash;
use crate::identity::digest;
use crate::inbound::tls::verify_client;
use crate::json::text;
use crate::kubeconfig::parse_authorities;
use crate::refusals::Refusals;
use crate::{Backoff, CertificateInfo, Client, Credentials, WatchEvent, Watcher, files};

/// The ConfigMaps of a namespace that only the cluster's administrators can change.
const PATH: &str = "/api/v1/namespaces/kube-public/configmaps";
/// Time after the arrival of a CA for which the node tries to get a certificate from it, and the maximum interval.
const RENEWAL_PERIOD: Duration = Duration::from_secs(30 * 86_400);
const MAX_RENEWAL_INTERVAL: Duration = Duration::from_secs(6 * 3600);
/// Time by which the cluster's signer backdates a certificate.
const BACKDATE: Duration = Duration::from_secs(300);

type Authority = CertificateDer<'static>;

/// The CAs that the node has learned from its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Followed {
    /// The trusted CAs, in the order of their arrival.
    current: Vec<Authority>,
    /// The digests of those that they have replaced.
    replaced: Vec<String>,
    /// The digests of those that the cluster is known to have used. Any other one is the owner's, and stays.
    seen: Vec<String>,
    /// The time at which the last one arrived.
    added: SystemTime,
}

impl Followed {
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let file: Value = serde_json::from_slice(bytes).ok()?;
        Some(Self {
            current: parse_authorities(text(&file["current"]).as_bytes()).ok()?,
            replaced: serde_json::from_value(file["replaced"].clone()).ok()?,
            seen: serde_json::from_value(file["seen"].clone()).ok()?,
            added: UNIX_EPOCH.checked_add(Duration::from_secs(file["added"].as_u64()?))?,
        })
    }

    fn to_text(&self) -> String {
        let current: String = self.current.iter().map(|der| pem("CERTIFICATE", der)).collect();
        let added = self.added.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        json!({"current": current, "replaced": self.replaced, "seen": self.seen, "added": added}).to_string()
    }

    /// Brings the CAs of credentials up to date, if they are for this cluster.
    pub(super) fn apply(&self, credentials: &mut Credentials) {
        let is_known = |ca: &Authority| self.current.contains(ca) || self.replaced.contains(&digest(ca));
        if credentials.authorities.iter().any(is_known) {
            credentials.authorities.retain(|ca| !is_known(ca));
            credentials.authorities.extend(self.current.iter().cloned());
        }
    }

    /// Returns the time to replace a certificate that an earlier CA has issued.
    ///
    /// The node cannot see when the cluster starts to sign with the new CA, so it asks at growing intervals.
    pub(super) fn renewal_time(&self, credentials: &Credentials, now: SystemTime) -> Option<SystemTime> {
        issuer(credentials).filter(|issuer| self.current.contains(issuer) && self.current.last() != Some(issuer))?;

        let issued = (credentials.identity.as_ref()?.info().not_before + BACKDATE).min(now);
        let due = issued + (issued.duration_since(self.added).unwrap_or_default() / 2).min(MAX_RENEWAL_INTERVAL);
        (now < self.added + RENEWAL_PERIOD).then_some(due)
    }
}

/// Returns the trusted CA that has issued the node's certificate.
fn issuer(credentials: &Credentials) -> Option<&Authority> {
    let identity = credentials.identity.as_ref()?;
    let has_issued =
        |ca: &&Authority| verify_client(identity.chain(), vec![(*ca).clone()], identity.info().not_before).is_ok();
    credentials.authorities.iter().rfind(has_issued)
}

/// Returns the hashes of the trusted CAs, as kubeadm prints them, and that of the one that has issued the certificate.
pub fn describe_authorities(credentials: &Credentials) -> (Vec<String>, Option<String>) {
    // k3s has a separate CA for clients, which it appends to their certificates.
    let issuer = issuer(credentials).or_else(|| credentials.identity.as_ref()?.chain().get(1));
    (credentials.authorities.iter().map(ca_hash).collect(), issuer.map(ca_hash))
}

/// Keeps the node's CAs and servers equal to those that the cluster publishes. Never returns.
pub async fn follow_authorities(config: JoinConfig, client: Client) {
    let authorities = supervise("cluster-authorities", || async {
        // The future is boxed so that a node outside any cluster does not hold its memory.
        client.ready().await;
        Box::pin(follow(&config, &client)).await;
    });
    tokio::join!(authorities, supervise("cluster-servers", || servers::follow(&config, &client)));
}

async fn follow(config: &JoinConfig, client: &Client) {
    let mut watcher =
        Watcher::new(client.clone(), PATH, "metadata.name=kube-root-ca.crt").metered(config.uplink.metered);
    let mut connections = client.connections();
    let mut backoff = Backoff::new(Duration::from_secs(10), MAX_RENEWAL_INTERVAL);
    let mut refusals = Refusals::default();
    let mut published = Vec::new();
    let mut publisher = None;
    let mut retry = None;
    let log = LogOnce::default();

    loop {
        let event = tokio::select! {
            event = watcher.next() => Some(event),
            () = sleep_until(retry) => None,
        };
        let is_listed = matches!(event, Some(WatchEvent::Listed(_)));
        let object = match event {
            Some(WatchEvent::Listed(mut objects)) => {
                refusals.record_success();
                objects.pop()
            }
            Some(WatchEvent::Applied(object)) => Some(object),
            Some(WatchEvent::Failed(error)) if error.is_forbidden() => {
                let delay = refusals.record(client);
                if refusals.should_report() {
                    log.info("the node cannot follow a rotation of the cluster's CA; apply `husk manifests`");
                }

                connections.mark_unchanged();
                drop(idle(tokio::time::timeout(delay, connections.changed())).await);
                continue;
            }
            Some(WatchEvent::Deleted(_) | WatchEvent::Failed(_)) => continue,
            None => None,
        };

        let bundle = object.and_then(|object| parse_authorities(text(&object["data"]["ca.crt"]).as_bytes()).ok());
        match bundle {
            Some(bundle) if is_listed || bundle != published => {
                published = bundle;
                publisher = client.credentials().borrow().clone();
                backoff.reset();
            }
            _ if retry.is_some_and(|time| time <= tokio::time::Instant::now()) => {}
            _ => continue,
        }

        // The node may have joined another cluster before a retry.
        let credentials = client.credentials().borrow().clone();
        let credentials = credentials.filter(|own| publisher.as_ref().is_some_and(|it| it.is_same_cluster(own)));
        let is_complete = match credentials {
            Some(credentials) => adopt(config, &credentials, &published, client.now(), &log).await,
            None => true,
        };
        retry = (!is_complete).then(|| tokio::time::Instant::now() + backoff.next_delay());
        pause(Duration::from_secs(1)).await;
    }
}

/// Stores the CAs that follow from the `published` ones. Returns whether no outdated one is left.
async fn adopt(
    config: &JoinConfig,
    credentials: &Credentials,
    published: &[Authority],
    now: SystemTime,
    log: &LogOnce,
) -> bool {
    let trusted = &credentials.authorities;
    let issuer = issuer(credentials);
    if let Err(error) = files::check_readable(&config.dir.join(AUTHORITIES)) {
        log.warn(&format!("cannot follow the cluster's CAs: {error}"));
        return false;
    }
    let earlier = config.load().followed;

    // While the issuer is known, the node keeps asking for a certificate from the new CA.
    let awaits_certificate = config.rotate && issuer.is_some_and(|issuer| !published.contains(issuer));
    let suffices = trusted.iter().all(|ca| published.contains(ca))
        || (!awaits_certificate
            && Credentials { authorities: published.to_vec(), ..credentials.clone() }.connect_http1().await.is_ok());
    let view = View { trusted, published, issuer, suffices };
    let Some(followed) = next(earlier.as_ref(), &view, now) else { return suffices };

    // The node may have left, or joined another cluster, during the handshake.
    if config.credentials().is_none_or(|stored| !stored.is_same_cluster(credentials)) {
        return false;
    }
    if let Err(error) = files::write(&config.dir.join(AUTHORITIES), followed.to_text().as_bytes()) {
        log.warn(&format!("cannot store the cluster's new CAs: {error}"));
        return false;
    }
    tracing::info!(trusted = followed.current.len(), "the cluster's CAs have changed");
    suffices
}

/// The CAs as the node sees them at one time.
struct View<'a> {
    trusted: &'a [Authority],
    published: &'a [Authority],
    issuer: Option<&'a Authority>,
    /// Whether the published CAs are all that the node needs.
    suffices: bool,
}

/// Returns the new state, if it differs.
fn next(earlier: Option<&Followed>, view: &View<'_>, now: SystemTime) -> Option<Followed> {
    let View { trusted, published, issuer, suffices } = *view;
    let mut seen: BTreeSet<String> = earlier.iter().flat_map(|earlier| earlier.seen.clone()).collect();
    seen.extend(published.iter().chain(issuer).map(|ca| digest(ca)));

    let is_outdated = |ca: &Authority| suffices && !published.contains(ca) && seen.contains(&digest(ca));
    let (removed, mut current): (Vec<_>, Vec<_>) = trusted.iter().cloned().partition(is_outdated);
    let kept = current.len();
    for ca in published {
        if !current.contains(ca) {
            current.push(ca.clone());
        }
    }

    // A node that joins during a rotation has both CAs from the start, and must tell which one is new.
    let is_first = earlier.is_none() && published.len() > 1;
    if current == trusted && !is_first {
        return None;
    }
    if is_first {
        current[..kept].sort_by_key(|ca| (published.contains(ca), CertificateInfo::parse(ca).map(|it| it.not_before)));
    }

    let mut replaced = earlier.map(|earlier| earlier.replaced.clone()).unwrap_or_default();
    replaced.extend(removed.iter().map(|ca| digest(ca)));
    replaced.retain(|old| current.iter().all(|ca| digest(ca) != *old));
    let added = earlier.filter(|_| current.len() == kept).map_or(now, |earlier| earlier.added);
    Some(Followed { current, replaced, seen: seen.into_iter().collect(), added })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(
        earlier: Option<&Followed>,
        trusted: &[Authority],
        published: &[Authority],
        suffices: bool,
    ) -> Option<Followed> {
        next(earlier, &View { trusted, published, issuer: None, suffices }, UNIX_EPOCH)
    }

    #[test]
    fn old_authority_goes_only_when_the_rest_verify_the_server() {
        let [old, new, foreign] = [1, 2, 3].map(|byte| Authority::from(vec![byte]));
        let both = [old.clone(), new.clone()];

        assert_eq!(step(None, &both[..1], &both[..1], true), None);
        let added = step(None, &both[..1], &[new.clone(), old.clone()], true).expect("a change");
        assert_eq!(added.current, both);
        assert_eq!(step(Some(&added), &both, &both[1..], false), None);

        let completed = step(Some(&added), &both, &both[1..], true).expect("a change");
        for (own, expected) in [(old, &both[1..]), (foreign.clone(), &[foreign][..])] {
            let mut credentials = Credentials::new(crate::Server::parse("a").expect("valid"), vec![own]);
            completed.apply(&mut credentials);
            assert_eq!(credentials.authorities, expected);
        }
    }

    #[test]
    fn authority_that_the_cluster_never_published_stays() {
        let [old, new, own] = [1, 2, 3].map(|byte| Authority::from(vec![byte]));
        assert_eq!(step(None, &[own.clone(), old.clone()], std::slice::from_ref(&old), true), None);

        let all = [own.clone(), old, new.clone()];
        let joined = step(None, &all, &all[1..], true).expect("a rotation in progress");
        assert_eq!(step(Some(&joined), &all, &all[2..], true).expect("a change").current, [own, new]);
    }
}
