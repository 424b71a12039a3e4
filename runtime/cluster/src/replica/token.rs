//! Requests and renews the service account tokens of the cluster's pods.
//!
//! A stored token has two values. `token` is on the disk, so that a pod has one after a reboot without a connection,
//! even if it has expired. `status.token` is newer and only in memory, so that renewals do not wear the flash.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use husk_api::view;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::copies::{self, CopyKind};
use super::dependencies::Progress;
use crate::backoff::pause;
use crate::context::Context;
use crate::json::{Name, name_in, object_path, text};
use crate::{Backoff, Error, jitter};

/// Lifetime of a token whose projection specifies none.
const DEFAULT_SECONDS: i64 = 3600;
/// Age at which a token is renewed at the latest, as upstream. The token on the disk is replaced at the same age.
const MAX_AGE_SECONDS: u64 = 24 * 3600;
/// Age before which no token is renewed, whatever the server has returned.
const MIN_AGE_SECONDS: u64 = 60;

/// A token that a pod's projected volume needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TokenRequest {
    pod: Name,
    pod_uid: String,
    account: String,
    audience: String,
    seconds: Option<i64>,
}

/// Returns the name under which a pod's token is stored, in the pod's namespace. `audience` and `seconds` are those of
/// the projection.
pub fn token_name(pod_uid: &str, audience: &str, seconds: Option<i64>) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, audience.as_bytes());
    format!("{pod_uid}.{}.{}", seconds.unwrap_or(DEFAULT_SECONDS), URL_SAFE_NO_PAD.encode(&digest.as_ref()[..12]))
}

/// Returns the newest token in a stored object of the kind [`CopyKind::Token`].
pub fn stored_token(copy: &Value) -> Option<&str> {
    copy["status"]["token"].as_str().or(copy["token"].as_str())
}

impl TokenRequest {
    pub(crate) fn new(
        pod: view::ObjectMeta<'_>,
        account: &str,
        projection: view::ServiceAccountTokenProjection<'_>,
    ) -> Self {
        Self {
            pod: name_in(pod),
            pod_uid: pod.uid().to_owned(),
            account: if account.is_empty() { "default" } else { account }.to_owned(),
            audience: projection.audience().to_owned(),
            seconds: projection.expiration_seconds(),
        }
    }

    pub(crate) fn copy_name(&self) -> Name {
        (self.pod.0.clone(), token_name(&self.pod_uid, &self.audience, self.seconds))
    }

    async fn send(&self, context: &Context) -> Result<Value, Error> {
        let audiences: Vec<&String> = [&self.audience].into_iter().filter(|audience| !audience.is_empty()).collect();
        let request = json!({
            "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
            "spec": {
                "audiences": audiences,
                "expirationSeconds": self.seconds.unwrap_or(DEFAULT_SECONDS),
                "boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": self.pod.1, "uid": self.pod_uid},
            },
        });
        let account = object_path("serviceaccounts", &(self.pod.0.clone(), self.account.clone()));
        let response = context.client.create(&format!("{account}/token"), &request).await?;
        if text(&response["status"]["token"]).is_empty() {
            return Err(Error::Invalid("the response has no token".into()));
        }
        Ok(response)
    }
}

/// Keeps a token stored and valid. Never returns.
pub(crate) async fn maintain(context: Arc<Context>, request: TokenRequest, mut progress: Progress) {
    let (name, mut backoff) = (request.copy_name(), Backoff::new(Duration::from_millis(400), Duration::from_secs(60)));
    loop {
        let delay = match request.send(&context).await {
            Ok(response) => {
                let stored = copies::get(context.objects(), CopyKind::Token, &name).await.ok().flatten();
                let stored = stored.map(|(_, copy)| copy.to_value());
                let stored = stored.as_ref();
                let copy = renewed(&name, stored, text(&response["status"]["token"]), Timestamp::now().as_second());
                if copies::set(context.objects(), CopyKind::Token, &name, Some(&copy)).await.is_err() {
                    // The status needs no disk, so a pod's token does not expire while the disk fails.
                    let mut volatile = stored.unwrap_or(&copy).clone();
                    volatile["status"] = copy["status"].clone();
                    copies::set_eventually(context.objects(), CopyKind::Token, &name, Some(&volatile)).await;
                }
                progress.ready();
                backoff.reset();
                jitter(renewal_age(&response, context.config.is_metered()), 0.02)
            }
            Err(error) => {
                progress.failed(&format!("get a token of serviceaccount {}/{}", name.0, request.account), &error);
                backoff.delay_after(&error)
            }
        };
        pause(delay).await;
    }
}

/// Returns the object to store for a new token. `now` is a Unix time.
fn renewed(name: &Name, stored: Option<&Value>, token: &str, now: i64) -> Value {
    let is_recent = |stored: &&Value| stored["storedAt"].as_i64().is_some_and(|at| at.abs_diff(now) < MAX_AGE_SECONDS);
    let mut copy = copies::empty_copy(name);
    (copy["token"], copy["storedAt"]) = match stored.filter(is_recent) {
        Some(stored) => (stored["token"].clone(), stored["storedAt"].clone()),
        None => (token.into(), now.into()),
    };
    copy["status"] = json!({"token": token});
    copy
}

/// Returns the age at which a token is renewed: 80 % of its lifetime. It does not depend on the node's clock.
///
/// The API server makes the default token valid for much longer than it reports, which a metered link makes use of.
fn renewal_age(response: &Value, metered: bool) -> Duration {
    let actual = || {
        let payload = URL_SAFE_NO_PAD.decode(text(&response["status"]["token"]).split('.').nth(1)?).ok()?;
        let claims: Value = serde_json::from_slice(&payload).ok()?;
        claims["exp"].as_u64()?.checked_sub(claims["iat"].as_u64()?)
    };
    let lifetime = metered.then(actual).flatten().or(response["spec"]["expirationSeconds"].as_u64());
    Duration::from_secs((lifetime.unwrap_or_default() / 5 * 4).clamp(MIN_AGE_SECONDS, MAX_AGE_SECONDS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_copy_changes_once_a_day() {
        let name = ("default".to_owned(), "t".to_owned());
        let first = renewed(&name, None, "a", 1000);
        let second = renewed(&name, Some(&first), "b", 4000);
        assert_eq!((&second["token"], stored_token(&second)), (&json!("a"), Some("b")));
        assert_eq!(renewed(&name, Some(&second), "c", 90_000)["token"], "c");
        assert_eq!(stored_token(&json!({"token": "a"})), Some("a"));
    }

    #[test]
    fn metered_link_uses_the_actual_lifetime() {
        let token = format!("h.{}.s", URL_SAFE_NO_PAD.encode(r#"{"iat":10,"exp":31536010}"#));
        let response = json!({"spec": {"expirationSeconds": 3600}, "status": {"token": token}});
        assert_eq!(renewal_age(&response, false).as_secs(), 2880);
        assert_eq!(renewal_age(&response, true).as_secs(), MAX_AGE_SECONDS);
        assert_eq!(renewal_age(&json!({"status": {"token": "x"}}), true).as_secs(), MIN_AGE_SECONDS);
    }
}
