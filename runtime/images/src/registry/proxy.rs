//! The configured proxy, for requests to registries and update servers.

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
    pub(super) fn current() -> Option<Self> {
        let proxy = husk_util::internal::own_proxy()?.clone();
        Some(Self { http: proxy.http, https: proxy.https, no_proxy: proxy.no_proxy })
    }

    /// Makes a client use this proxy in place of that of the environment.
    #[cfg(feature = "pull")]
    pub(super) fn apply(&self, mut builder: ClientBuilder) -> reqwest::Result<ClientBuilder> {
        let http = (!self.http.is_empty()).then(|| Proxy::http(&self.http));
        let https = (!self.https.is_empty()).then(|| Proxy::https(&self.https));
        for proxy in http.into_iter().chain(https) {
            builder = builder.proxy(proxy?.no_proxy(NoProxy::from_string(&self.no_proxy)));
        }
        Ok(builder)
    }
}
