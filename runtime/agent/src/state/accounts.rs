//! Provides the API's ServiceAccounts to the kubelet, and issues and renews the tokens of pods.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use husk_api::view;
use husk_apiserver::{Authority, NODES, Objects, PODS, SERVICE_ACCOUNTS, TokenClaims};
use husk_node::ServiceAccounts;
use husk_store::{ObjectKey, Store};
use husk_util::{idle, supervise};
use k8s_openapi::api::core::v1::{Pod, ServiceAccountTokenProjection};
use tokio::sync::{Notify, watch};

/// Lifetime of a projected token that specifies none.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(3600);
/// Age at which a projected token is replaced at the latest, as upstream.
const MAX_AGE: Duration = Duration::from_secs(24 * 3600);
/// Maximum time between checks while projected tokens exist. Tokens age during a suspension, but timers do not.
const MAX_SLEEP: Duration = Duration::from_secs(60);

/// Resolves ServiceAccounts from the store.
pub(crate) struct StoredAccounts {
    store: Arc<Store>,
    authority: Arc<Authority>,
    node_name: String,
    version: AtomicU64,
    /// Makes the kubelet update the volumes of its pods.
    changes: watch::Sender<u64>,
    projected: Mutex<ProjectedTokens>,
    has_issued: Notify,
}

/// Each token and the uptime at which it is replaced, by pod, account, audience and lifetime.
type ProjectedTokens = BTreeMap<String, (String, Duration)>;

impl StoredAccounts {
    pub(super) fn new(
        store: Arc<Store>,
        authority: Arc<Authority>,
        node_name: &str,
        changes: watch::Sender<u64>,
    ) -> Self {
        let (version, projected, has_issued) = Default::default();
        Self { store, authority, node_name: node_name.into(), version, changes, projected, has_issued }
    }

    /// Notifies the kubelet of changed accounts and of tokens that are due, for the lifetime of the agent.
    pub(crate) async fn follow(self: Arc<Self>, objects: Objects) {
        tokio::join!(
            supervise("service-accounts", || self.follow_accounts(&objects)),
            supervise("token-expiry", || self.expire_tokens())
        );
    }

    async fn follow_accounts(&self, objects: &Objects) {
        let notify = || {
            self.version.fetch_add(1, Ordering::Release);
            self.changes.send_modify(|count| *count += 1);
        };
        loop {
            let watch = objects.watch_from_now(SERVICE_ACCOUNTS.scope(None));
            notify();
            if let Ok(mut watch) = watch {
                while idle(watch.next_key()).await.is_ok() {
                    notify();
                }
            }
            idle(tokio::time::sleep(super::references::REWATCH_DELAY)).await;
        }
    }

    /// Forgets tokens when they are due. The kubelet then requests new ones for the pods that still exist.
    async fn expire_tokens(&self) {
        loop {
            let Some(due) = self.projected().values().map(|(_, due)| *due).min() else {
                idle(self.has_issued.notified()).await;
                continue;
            };
            let now = Authority::uptime();
            if due > now {
                idle(tokio::time::sleep((due - now).min(MAX_SLEEP))).await;
            } else {
                // Tokens that are due soon are included, so that many pods cause few updates.
                self.projected().retain(|_, (_, due)| *due > now + MAX_SLEEP);
                self.changes.send_modify(|count| *count += 1);
            }
        }
    }

    fn projected(&self) -> MutexGuard<'_, ProjectedTokens> {
        self.projected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the pod's account, which is unset if it does not exist.
    fn account(&self, pod: &Pod) -> view::Encoded<'static> {
        let name = pod.spec.as_ref().and_then(|spec| spec.service_account_name.as_deref());
        let name = name.filter(|name| !name.is_empty()).unwrap_or("default");
        let key = ObjectKey::new(SERVICE_ACCOUNTS.plural, pod.metadata.namespace.as_deref().unwrap_or_default(), name);
        view::Encoded::shared(self.store.object(&key).map(|object| object.body.clone()).unwrap_or_default())
    }
}

impl ServiceAccounts for StoredAccounts {
    fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    fn ca_certificate(&self) -> &str {
        self.authority.certificate()
    }

    fn disables_automount(&self, pod: &Pod) -> bool {
        self.account(pod).view::<view::ServiceAccount>().automount_service_account_token() == Some(false)
    }

    fn pull_secrets(&self, pod: &Pod) -> Vec<String> {
        let account = self.account(pod);
        let secrets = account.view::<view::ServiceAccount>().image_pull_secrets();
        secrets.map(|secret| secret.name().to_owned()).filter(|name| !name.is_empty()).collect()
    }

    fn token(&self, pod: &Pod, projection: Option<&ServiceAccountTokenProjection>) -> Option<String> {
        let account = self.account(pod);
        let meta = account.view::<view::ServiceAccount>().meta();
        let uid = Some(meta.uid()).filter(|uid| !uid.is_empty())?;
        let pod_uid = pod.metadata.uid.as_deref()?;
        let claims = TokenClaims::new(meta.namespace(), meta.name(), uid);
        let claims = claims.bound_to(&PODS, pod.metadata.name.as_deref()?, pod_uid);
        let node = self.store.object(&ObjectKey::new(NODES.plural, "", &self.node_name));
        let claims = claims.on_node(&self.node_name, node.as_ref().map(|node| &*node.uid));
        let Some(projection) = projection else { return Some(self.authority.issue(claims, None)) };
        let audience = projection.audience.as_deref().filter(|audience| !audience.is_empty());
        let seconds = projection.expiration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        let lifetime = seconds.map_or(DEFAULT_LIFETIME, Duration::from_secs);
        let issue = || {
            self.has_issued.notify_one();
            let token = self.authority.issue(claims.with_audiences(audience.as_slice()), Some(lifetime));
            (token, Authority::uptime() + (lifetime / 5 * 4).clamp(MAX_SLEEP * 2, MAX_AGE))
        };
        let key = format!("{pod_uid} {uid} {lifetime:?} {audience:?}");
        Some(self.projected().entry(key).or_insert_with(issue).0.clone())
    }
}
