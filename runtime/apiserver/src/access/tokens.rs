//! Service account tokens: JSON Web Tokens (RFC 7519) with upstream's claims, signed with HS256.
//!
//! A node's clock may be wrong or may jump. A token that expires therefore also records its deadline as an uptime,
//! which decides alone until the next reboot. Only after that are `nbf` and `exp` compared with the clock.

use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use ring::hmac;
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::access::authority::Authority;
use crate::access::user::{User, service_account_user};
use crate::access::{text, texts};
use crate::metadata::now;
use crate::objects::Objects;
use crate::resource::Resource;
use crate::resources::access::SERVICE_ACCOUNTS;
use crate::resources::{NODES, PODS, SECRETS};
use crate::storage::Object;

/// The issuer of all tokens, and the audience that the API accepts.
pub(crate) const API_AUDIENCE: &str = "https://kubernetes.default.svc.cluster.local";
/// The kinds of objects that a token can be bound to.
pub(crate) static BINDABLE: [&Resource; 3] = [&PODS, &SECRETS, &NODES];

/// The encoded header `{"alg":"HS256","typ":"JWT"}`.
const HEADER: &str = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9";
/// Name of upstream's claim with the bound objects.
const OBJECTS: &str = "kubernetes.io";
/// Name of the claim with the boot ID and the uptime at which the token expires.
const DEADLINE: &str = "husk.dev";
/// Tolerance for `nbf`, in seconds.
const LEEWAY: i64 = 60;

/// The content of a service account token.
#[derive(Debug)]
pub struct TokenClaims(Value);

impl TokenClaims {
    /// Returns the claims of a token for the API that is valid for as long as the ServiceAccount exists.
    pub fn new(namespace: &str, name: &str, uid: &str) -> Self {
        Self(json!({
            "iss": API_AUDIENCE,
            "aud": [API_AUDIENCE],
            "sub": service_account_user(namespace, name),
            OBJECTS: {"namespace": namespace, "serviceaccount": {"name": name, "uid": uid}},
        }))
    }

    /// Makes the token valid only for as long as a Pod, Secret or Node exists.
    #[must_use]
    pub fn bound_to(mut self, resource: &Resource, name: &str, uid: &str) -> Self {
        self.0[OBJECTS][resource.singular] = json!({"name": name, "uid": uid});
        self
    }

    /// Names the node of the pod that the token is bound to. `uid` is `None` if the Node does not exist.
    #[must_use]
    pub fn on_node(mut self, name: &str, uid: Option<&str>) -> Self {
        let node = &mut self.0[OBJECTS][NODES.singular];
        node["name"] = name.into();
        if let Some(uid) = uid {
            node["uid"] = uid.into();
        }
        self
    }

    /// Replaces the API as the audience, unless the list is empty.
    #[must_use]
    pub fn with_audiences(mut self, audiences: &[&str]) -> Self {
        if !audiences.is_empty() {
            self.0["aud"] = json!(audiences);
        }
        self
    }
}

impl Authority {
    /// Returns the time since the machine booted, including suspension. Lifetimes of tokens are measured with it.
    pub fn uptime() -> Duration {
        #[cfg(target_os = "linux")]
        let clock = ClockId::Boottime;
        #[cfg(not(target_os = "linux"))]
        let clock = ClockId::Monotonic;

        Duration::from_secs(u64::try_from(clock_gettime(clock).tv_sec).unwrap_or_default())
    }

    /// Issues a token. Without a lifetime it does not expire, and equal claims result in equal tokens.
    pub fn issue(&self, TokenClaims(mut claims): TokenClaims, lifetime: Option<Duration>) -> String {
        if let Some(lifetime) = lifetime {
            let now = now().as_second();
            (claims["iat"], claims["nbf"]) = (now.into(), now.into());
            claims["exp"] = now.saturating_add_unsigned(lifetime.as_secs()).into();
            claims["jti"] = uuid::Uuid::new_v4().to_string().into();
            claims[DEADLINE] = json!({"boot": self.boot, "exp": Self::uptime().saturating_add(lifetime).as_secs()});
        } else {
            let digest = Sha256::digest(claims.to_string());
            let id = uuid::Builder::from_random_bytes(std::array::from_fn(|index| digest[index])).into_uuid();
            claims["jti"] = id.to_string().into();
        }
        let signed = format!("{HEADER}.{}", BASE64_URL_SAFE_NO_PAD.encode(claims.to_string()));
        format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(hmac::sign(&self.token_key, signed.as_bytes())))
    }

    /// Returns the claims of a token that this authority has signed, whether or not it is still valid.
    pub(crate) fn verify(&self, token: &str) -> Option<TokenClaims> {
        let (signed, signature) = token.rsplit_once('.')?;
        hmac::verify(&self.token_key, signed.as_bytes(), &BASE64_URL_SAFE_NO_PAD.decode(signature).ok()?).ok()?;
        let payload = BASE64_URL_SAFE_NO_PAD.decode(signed.split_once('.')?.1).ok()?;
        serde_json::from_slice(&payload).ok().map(TokenClaims)
    }

    /// Returns the user of a verified token, and those of `audiences` for which the token is valid. The error is the
    /// reason for rejecting it.
    pub(crate) async fn authenticate<'a>(
        &self,
        objects: &Objects,
        TokenClaims(claims): &TokenClaims,
        audiences: &[&'a str],
    ) -> Result<(User, Vec<&'a str>), String> {
        check_time(claims, &self.boot, Self::uptime(), now().as_second())?;
        let own = texts(&claims["aud"]);
        let matching: Vec<&str> = audiences.iter().copied().filter(|audience| own.contains(audience)).collect();
        if matching.is_empty() {
            return Err(format!("token audiences {own:?} is invalid for the target audiences {audiences:?}"));
        }
        let (bound, account) = (&claims[OBJECTS], &claims[OBJECTS][SERVICE_ACCOUNTS.singular]);
        let namespace = text(&bound["namespace"]);
        let mut user = User::service_account(namespace, text(&account["name"]));
        user.uid = text(&account["uid"]).into();
        check_exists(objects, &SERVICE_ACCOUNTS, namespace, account).await?;
        for resource in BINDABLE {
            let Some(reference) = bound.get(resource.singular) else { continue };
            // As upstream, the token of a pod only names the node, and outlives the Node object.
            if resource.kind != NODES.kind || bound[PODS.singular].is_null() {
                check_exists(objects, resource, namespace, reference).await?;
            }
            for field in ["name", "uid"].into_iter().filter(|_| resource.kind != SECRETS.kind) {
                let Some(value) = reference[field].as_str() else { continue };
                let key = format!("authentication.kubernetes.io/{}-{field}", resource.singular);
                user.extra.insert(key, vec![value.into()]);
            }
        }
        if let Some(id) = claims["jti"].as_str() {
            user.extra.insert("authentication.kubernetes.io/credential-id".into(), vec![format!("JTI={id}")]);
        }
        Ok((user, matching))
    }
}

/// Checks that a token is valid at the given uptime of a boot, or at the Unix time `now` if it is from another boot.
fn check_time(claims: &Value, boot: &str, uptime: Duration, now: i64) -> Result<(), &'static str> {
    let Some(expires) = claims["exp"].as_i64() else { return Ok(()) };
    let has_expired = if claims[DEADLINE]["boot"] == boot {
        claims[DEADLINE]["exp"].as_u64().is_none_or(|deadline| uptime.as_secs() >= deadline)
    } else if claims["nbf"].as_i64().is_some_and(|start| now + LEEWAY < start) {
        return Err("service account token is not valid yet");
    } else {
        now >= expires
    };
    if has_expired { Err("service account token has expired") } else { Ok(()) }
}

/// Checks that the object that a token is bound to still exists, with the same uid.
async fn check_exists(objects: &Objects, resource: &Resource, namespace: &str, bound: &Value) -> Result<(), String> {
    let key = resource.key(namespace, text(&bound["name"]));
    let found = objects.storage(&key.resource).read_summary(&key).await.map_err(|error| error.to_string())?;
    // A pod needs its token while it terminates. After that, a finalizer must not keep the token valid.
    let is_live =
        |object: &Object| !object.is_terminating() || object.meta().deletion_grace_period_seconds().unwrap_or(0) > 0;
    match found {
        Some(object) if object.uid() == text(&bound["uid"]) && is_live(&object) => Ok(()),
        _ => Err("service account token has been invalidated".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_matters_only_after_a_reboot() {
        let claims = json!({"nbf": 1000, "exp": 4600, DEADLINE: {"boot": "a", "exp": 3700}});
        let is_valid = |boot, uptime, now| check_time(&claims, boot, Duration::from_secs(uptime), now).is_ok();
        assert!(is_valid("a", 200, 0) && is_valid("a", 200, 2_000_000_000) && !is_valid("a", 3700, 2000));
        assert!(is_valid("b", 9000, 2000) && !is_valid("b", 0, 0) && !is_valid("b", 0, 4600));
    }
}
