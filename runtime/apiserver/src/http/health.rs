//! `/livez`, `/readyz` and `/healthz`: named checks in the format of kube-apiserver.
//!
//! An agent that is not live should be restarted, and one that is not ready may still recover. As in the kubelet,
//! `/healthz` is equivalent to `/livez`, because watchdogs poll it. Failure reasons are included, because every client
//! has full access.

use std::fmt::Write;

use crate::http::api::{Api, Check};
use crate::http::query::Query;
use crate::http::respond::{self, Response};

const TEXT: &str = "text/plain; charset=utf-8";

/// A health endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HealthEndpoint {
    /// `/livez`
    Live,
    /// `/readyz`
    Ready,
    /// `/healthz`
    Healthy,
}

impl HealthEndpoint {
    /// Parses the endpoint's path segment.
    pub(crate) fn parse(segment: &str) -> Option<Self> {
        [Self::Live, Self::Ready, Self::Healthy].into_iter().find(|endpoint| endpoint.as_str() == segment)
    }

    const fn as_str(self) -> &'static str {
        match self {
            Self::Live => "livez",
            Self::Ready => "readyz",
            Self::Healthy => "healthz",
        }
    }

    fn includes(self, check: &Check) -> bool {
        self == Self::Ready || check.is_vital
    }
}

/// Serves a health endpoint or one of its checks. Returns `None` if the named check does not exist.
pub(crate) async fn serve(api: &Api, endpoint: HealthEndpoint, name: Option<&str>, query: &Query) -> Option<Response> {
    let ping = ping();
    let all = || std::iter::once(&ping).chain(api.checks()).filter(|check| endpoint.includes(check));
    if let Some(name) = name {
        let check = all().find(|check| check.name == name)?;
        return Some(match (check.look)().await {
            Ok(()) => respond::bytes(200, TEXT, "ok".into()),
            Err(reason) => respond::bytes(500, TEXT, format!("internal server error: {reason}\n").into()),
        });
    }
    let mut excluded: Vec<&str> = query.all("exclude").filter(|name| !name.is_empty()).collect();
    let (mut text, mut is_healthy) = (String::new(), true);
    for check in all() {
        // Writing to a `String` cannot fail.
        let _ = if excluded.contains(&check.name) {
            writeln!(text, "[+]{} excluded: ok", check.name)
        } else {
            match (check.look)().await {
                Ok(()) => writeln!(text, "[+]{} ok", check.name),
                Err(reason) => {
                    is_healthy = false;
                    writeln!(text, "[-]{} failed: {}", check.name, reason.replace(char::is_control, " "))
                }
            }
        };
    }
    excluded.retain(|name| all().all(|check| check.name != *name));
    if !excluded.is_empty() {
        let names: Vec<String> = excluded.iter().map(|name| format!("{name:?}")).collect();
        let _ = writeln!(text, "warn: some health checks cannot be excluded: no matches for {}", names.join(", "));
    }
    let segment = endpoint.as_str();
    Some(match is_healthy {
        true if !query.flag("verbose") => respond::bytes(200, TEXT, "ok".into()),
        true => respond::bytes(200, TEXT, format!("{text}{segment} check passed\n").into()),
        false => respond::bytes(500, TEXT, format!("{text}{segment} check failed\n").into()),
    })
}

/// Returns the `ping` check, which always passes.
fn ping() -> Check {
    Check::readiness("ping", || async { Ok(()) }).also_for_liveness()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use http_body_util::BodyExt;

    use super::*;
    use crate::backend::tests::Empty;
    use crate::objects::Objects;
    use crate::resource::NodeInfo;
    use crate::storage::memory::Memory;

    fn api() -> Api {
        let check = |name, is_vital, fails: Option<&'static str>| Check {
            name,
            is_vital,
            look: Box::new(move || Box::pin(async move { fails.map_or(Ok(()), |reason| Err(reason.to_owned())) })),
        };
        let checks = vec![check("syncloop", true, None), check("store", false, Some("no space left\non the disk"))];
        Api::new(Objects::new(Arc::new(Memory::default())), Arc::new(Empty), NodeInfo::default()).with_checks(checks)
    }

    async fn get(endpoint: HealthEndpoint, name: Option<&str>, query: &str) -> Option<(u16, String)> {
        let response = serve(&api(), endpoint, name, &Query::parse(query)).await?;
        let code = response.status().as_u16();
        let body = response.into_body().collect().await.expect("a body").to_bytes();
        Some((code, String::from_utf8_lossy(&body).into_owned()))
    }

    #[tokio::test]
    async fn output_matches_upstream_format() {
        let live = (200, "ok".to_owned());
        assert_eq!(get(HealthEndpoint::Live, None, "").await, Some(live));
        let verbose = "[+]ping ok\n[+]syncloop ok\nlivez check passed\n";
        assert_eq!(get(HealthEndpoint::Live, None, "verbose").await, Some((200, verbose.into())));
        // Failures are listed even without `verbose`, each on one line.
        let failed = "[+]ping ok\n[+]syncloop ok\n[-]store failed: no space left on the disk\nreadyz check failed\n";
        assert_eq!(get(HealthEndpoint::Ready, None, "").await, Some((500, failed.into())));
        let healthz = verbose.replace("livez", "healthz");
        assert_eq!(get(HealthEndpoint::Healthy, None, "verbose=true").await, Some((200, healthz)));
        let without = "[+]ping ok\n[+]syncloop ok\n[+]store excluded: ok\nreadyz check passed\n";
        assert_eq!(get(HealthEndpoint::Ready, None, "verbose&exclude=store").await, Some((200, without.into())));
        let unknown =
            get(HealthEndpoint::Ready, None, "verbose&exclude=store&exclude=etcd").await.expect("an answer").1;
        assert!(
            unknown.contains("warn: some health checks cannot be excluded: no matches for \"etcd\"\n"),
            "{unknown}"
        );
        assert_eq!(get(HealthEndpoint::Ready, Some("syncloop"), "").await, Some((200, "ok".into())));
        assert_eq!(get(HealthEndpoint::Ready, Some("store"), "").await.expect("an answer").0, 500);
        assert_eq!(get(HealthEndpoint::Live, Some("store"), "").await, None);
    }
}
