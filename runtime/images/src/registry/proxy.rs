//! The configured proxy, for requests to registries and update servers.

use husk_util::internal::Uplink;
#[cfg(feature = "pull")]
use reqwest::{ClientBuilder, NoProxy, Proxy};
use serde::{Deserialize, Serialize};

/// A copy of [`husk_util::internal::OwnProxy`] that can be passed to a puller.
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

/// Starts a client that uses `proxy`, or else the proxy of the environment.
#[cfg(feature = "pull")]
pub(super) fn client_builder(
    tls: tokio_rustls::rustls::ClientConfig,
    proxy: Option<&ProxySettings>,
) -> reqwest::Result<ClientBuilder> {
    let mut builder = ClientBuilder::new().tls_backend_preconfigured(tls);
    let Some(settings) = proxy else { return Ok(builder) };

    let http = (!settings.http.is_empty()).then(|| Proxy::http(&settings.http));
    let https = (!settings.https.is_empty()).then(|| Proxy::https(&settings.https));
    for proxy in http.into_iter().chain(https) {
        builder = builder.proxy(proxy?.no_proxy(NoProxy::from_string(&settings.no_proxy)));
    }
    Ok(builder)
}
