//! Copies the cluster's Services, and fetches their Endpoints on demand, because a node may not watch those.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use husk_util::idle;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::copies::{self, CopyKind};
use crate::backoff::pause;
use crate::client::dial::STEP_TIMEOUT;
use crate::context::{Context, log_failure, publish, store_error};
use crate::json::{Name, items, name_of, object_path, pick};
use crate::{Error, WatchEvent};

/// Number of stored Services beyond which only those in the namespaces of the node's pods are added.
const MAX_SERVICES: usize = 256;
/// Maximum number of namespaces whose Services stay stored although they may no longer have a pod on the node.
const MAX_NAMESPACES: usize = 16;
/// Number of stored Services beyond which Endpoints are fetched ahead of use only in the namespaces of the node's pods.
const MAX_PREFETCHED: usize = 32;
/// Maximum number of addresses that are stored per subset of a Service's Endpoints.
const MAX_ADDRESSES: usize = 32;
/// Minimum time between two fetches of the Endpoints of a Service that is in use.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
const METERED_REFRESH_INTERVAL: Duration = Duration::from_secs(120);

/// The Services that the node stores.
#[derive(Default)]
pub(super) struct Selection {
    pub(super) kept: BTreeSet<Name>,
    /// Whether no Service has been left out since the last list.
    pub(super) is_complete: bool,
}

impl Selection {
    /// Selects from a list, which may lack Services if it is longer than the limit.
    pub(super) fn from_list(services: &[Value], namespaces: &BTreeSet<String>) -> Self {
        let mut selection = Self { kept: BTreeSet::new(), is_complete: services.len() <= MAX_SERVICES };
        for name in services.iter().map(name_of) {
            selection.add(&name, namespaces);
        }
        selection
    }

    /// Returns whether a new or changed Service is stored.
    pub(super) fn add(&mut self, name: &Name, namespaces: &BTreeSet<String>) -> bool {
        if self.kept.len() < MAX_SERVICES || namespaces.contains(&name.0) || is_api(name) {
            self.kept.insert(name.clone());
        }
        let is_kept = self.kept.contains(name);
        self.is_complete &= is_kept;
        is_kept
    }

    /// Returns whether the Endpoints of a Service are fetched before a pod uses it.
    pub(super) fn is_prefetched(&self, name: &Name, active: &BTreeSet<String>) -> bool {
        active.contains(&name.0) || (!active.is_empty() && self.kept.len() <= MAX_PREFETCHED)
    }
}

/// Adds the namespaces of the node's pods to those whose Services are all stored. Returns whether one is new.
///
/// Earlier namespaces stay, so that a CronJob does not cause a list of all Services for each run.
pub(super) fn cover(covered: &mut BTreeSet<String>, active: &BTreeSet<String>) -> bool {
    if active.is_subset(covered) {
        return false;
    }
    covered.extend(active.iter().cloned());
    if covered.len() > MAX_NAMESPACES {
        covered.clone_from(active);
    }
    true
}

fn is_api((namespace, name): &Name) -> bool {
    namespace == "default" && name == "kubernetes"
}

/// Keeps the Services stored. Never returns.
pub(super) async fn replicate(context: Arc<Context>) {
    let (covered, used) = watch::channel(BTreeSet::<String>::new());
    let is_kept = move |service: &Value, kept: usize| {
        let name = name_of(service);
        kept <= MAX_SERVICES || is_api(&name) || used.borrow().contains(&name.0)
    };
    let mut watcher = context.watcher("/api/v1/services", "").filtered(Arc::new(is_kept));
    if context.config.is_metered() {
        watcher = watcher.resuming();
    }
    let (mut changes, mut namespaces) = (context.namespaces.subscribe(), BTreeSet::new());
    let mut selection: Option<Selection> = None;
    changes.mark_changed();
    loop {
        let event = tokio::select! {
            biased;
            _ = changes.changed() => None,
            event = watcher.next() => Some(event),
        };
        match (event, &mut selection) {
            (None, current) => {
                namespaces.clone_from(&changes.borrow_and_update());
                let has_new = covered.send_if_modified(|covered| cover(covered, &namespaces));
                match current {
                    Some(selection) if selection.is_complete || !has_new => {
                        declare_stored(&context, selection, &namespaces).await;
                    }
                    // A list that is in progress may already have omitted the Services of a new namespace.
                    _ => {
                        watcher.relist();
                        *current = None;
                    }
                }
            }
            (Some(WatchEvent::Listed(services)), current) => {
                let selected = Selection::from_list(&services, &covered.borrow());
                replace_all(&context, &services, &selected).await;
                declare_stored(&context, &selected, &namespaces).await;
                *current = Some(selected);
            }
            (Some(WatchEvent::Applied(service)), Some(selection)) => {
                let name = name_of(&service);
                if selection.add(&name, &covered.borrow()) {
                    let stored = copies::get(context.objects(), CopyKind::Service, &name).await.ok().flatten();
                    let has_new_spec = stored.is_none_or(|(_, stored)| stored.spec().to_value() != service["spec"]);
                    store(&context, &name, Some(&service)).await;
                    if has_new_spec && selection.is_prefetched(&name, &namespaces) {
                        context.remote_services.send_if_modified(|wanted| wanted.insert(name));
                    }
                }
            }
            (Some(WatchEvent::Deleted(service)), Some(selection)) => {
                selection.kept.remove(&name_of(&service));
                store(&context, &name_of(&service), None).await;
            }
            (Some(WatchEvent::Failed(error)), _) => log_failure("list the Services", &error),
            (Some(_), None) => {}
        }
    }
}

async fn replace_all(context: &Context, services: &[Value], selection: &Selection) {
    let stored = copies::names(context.objects(), CopyKind::Service).await.unwrap_or_default();
    for name in stored.difference(&selection.kept) {
        store(context, name, None).await;
    }
    for service in services {
        let name = name_of(service);
        if selection.kept.contains(&name) {
            store(context, &name, Some(service)).await;
        }
        if is_api(&name)
            && let Err(error) = refresh(context, &name).await
        {
            log_failure("find the API server's address for pods", &error);
        }
    }
    if !selection.is_complete {
        tracing::warn!(
            "the cluster has more than {MAX_SERVICES} Services; outside the namespaces of this node's pods, some do not resolve"
        );
    }
}

async fn store(context: &Context, name: &Name, service: Option<&Value>) {
    if service.is_none() {
        copies::set_eventually(context.objects(), CopyKind::Endpoints, name, None).await;
    }
    copies::set_eventually(context.objects(), CopyKind::Service, name, service.map(copies::copy_of).as_ref()).await;
}

/// Lets the pods of `namespaces` start, and requests the Endpoints that were never fetched.
async fn declare_stored(context: &Context, selection: &Selection, namespaces: &BTreeSet<String>) {
    if !namespaces.is_empty() {
        let fetched = copies::names(context.objects(), CopyKind::Endpoints).await.unwrap_or_default();
        let missing = selection.kept.difference(&fetched).filter(|name| selection.is_prefetched(name, namespaces));
        context.remote_services.send_modify(|wanted| wanted.extend(missing.cloned()));
    }
    publish(&context.namespaces_with_services, namespaces.clone());
}

/// Fetches the requested Endpoints. A failure is not retried, because the next use repeats the request. Never returns.
pub(super) async fn fetch_endpoints(context: Arc<Context>) {
    let mut requests = context.remote_services.subscribe();
    let mut has_warned = false;

    while idle(requests.wait_for(|wanted| !wanted.is_empty())).await.is_ok() {
        for name in context.remote_services.send_replace(BTreeSet::new()) {
            match refresh(&context, &name).await {
                Ok(()) => {}
                // The node authorizer grants this right for a volume plug-in that no longer exists, and may withdraw it.
                Err(error) if error.is_forbidden() && !has_warned => {
                    has_warned = true;
                    tracing::warn!(
                        "pods cannot follow Services to other nodes: {error}; grant the group system:nodes `get` on endpoints"
                    );
                }
                Err(error) => {
                    tracing::debug!(namespace = name.0, service = name.1, %error, "cannot fetch the Endpoints")
                }
            }
        }
        pause(if context.config.is_metered() { METERED_REFRESH_INTERVAL } else { REFRESH_INTERVAL }).await;
    }
}

async fn refresh(context: &Context, name: &Name) -> Result<(), Error> {
    let own = if is_api(name) { api_endpoints(context).await } else { None };
    let endpoints = match own {
        Some(endpoints) => endpoints,
        None => match context.client.get(&object_path("endpoints", name)).await {
            Err(error) if error.is_not_found() => Value::Null,
            fetched => fetched?,
        },
    };
    let mut copy = copies::empty_copy(name);
    copy["subsets"] = remote_subsets(&endpoints, &context.config.node_name);
    // The Service may have been deleted during the request.
    let service = copies::get(context.objects(), CopyKind::Service, name).await.map_err(store_error)?;
    let copy = service.is_some().then_some(&copy);
    copies::set(context.objects(), CopyKind::Endpoints, name, copy).await.map_err(store_error)
}

/// Returns Endpoints with the address at which the node reaches the API server. The address that the server advertises
/// is often private to the cluster's network.
async fn api_endpoints(context: &Context) -> Option<Value> {
    let credentials = context.client.credentials().borrow().clone()?;
    let server = context.client.server().unwrap_or_else(|| credentials.server.clone());
    let host = server.host.trim_matches(['[', ']']).to_owned();
    let lookup = tokio::net::lookup_host((host, server.port));
    let addresses = tokio::time::timeout(STEP_TIMEOUT, lookup).await.ok()?.ok()?;
    let is_ipv4 = context.client.local_address().is_none_or(|address| address.is_ipv4());
    let address = addresses.min_by_key(|address| (address.is_ipv4() != is_ipv4, *address))?;
    let ports = json!([{"name": "https", "port": address.port()}]);
    Some(json!({"subsets": [{"addresses": [{"ip": address.ip().to_string()}], "ports": ports}]}))
}

/// Returns the subsets of an Endpoints object with only the ready addresses of other nodes.
pub(super) fn remote_subsets(endpoints: &Value, node_name: &str) -> Value {
    let subset = |subset: &Value| {
        let remote = items(&subset["addresses"]).iter().filter(|address| address["nodeName"] != node_name);
        let addresses: Value = remote.take(MAX_ADDRESSES).map(|address| pick(address, &["ip", "hostname"])).collect();
        (!items(&addresses).is_empty()).then(|| json!({"addresses": addresses, "ports": items(&subset["ports"])}))
    };
    items(&endpoints["subsets"]).iter().filter_map(subset).collect()
}
