//! The configured proxy, for requests to registries and update servers.

use husk_util::Uplink;
#[cfg(feature = "pull")]
use husk_util::proxy::{Proxy, ProxyRules, ProxySource};
use serde::{Deserialize, Serialize};

/// A copy of [`husk_util::OwnProxy`] that can be passed to a puller.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ProxySettings {
    http: String,
    https: String,
    no_proxy: String,
}

impl ProxySettings {
    pub(super) fn from_uplink(uplink: &Uplink) -> Option<Self> {
        let proxy = uplink.proxy.clone()?;
        Some(Self { http: proxy.http, https: proxy.https, no_proxy: proxy.no_proxy })
    }
}

/// Returns the rules of `proxy`, or else those of the environment.
#[cfg(feature = "pull")]
pub(super) fn rules(proxy: Option<&ProxySettings>) -> Result<ProxyRules, &'static str> {
    let proxy = proxy.filter(|settings| !settings.http.is_empty() || !settings.https.is_empty());
    let Some(ProxySettings { http, https, no_proxy }) = proxy else { return Ok(ProxyRules::from_env()) };

    // The rules would silently ignore an invalid URL.
    if [http, https].iter().any(|url| !url.is_empty() && Proxy::parse(url).is_none()) {
        return Err("the proxy in husk.network is not a valid URL; write it like http://proxy.example:3128");
    }
    Ok(ProxyRules::new(http, https, no_proxy, ProxySource::Configuration))
}
