//! The configured proxy, for requests to registries and update servers.

use husk_util::internal::Uplink;
#[cfg(feature = "pull")]
use hyper_util::client::proxy::matcher::Matcher;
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

/// Returns the rules of `proxy`, or else those of the environment.
#[cfg(feature = "pull")]
pub(super) fn matcher(proxy: Option<&ProxySettings>) -> Result<Matcher, url::ParseError> {
    let proxy = proxy.filter(|settings| !settings.http.is_empty() || !settings.https.is_empty());
    let Some(settings) = proxy else { return Ok(Matcher::from_env()) };

    // The matcher would silently ignore an invalid URL, or one whose password is not percent-encoded.
    let normalize = |text: &str| match text {
        "" => Ok(String::new()),
        _ if text.contains("://") => url::Url::parse(text).map(String::from),
        _ => url::Url::parse(&format!("http://{text}")).map(String::from),
    };
    let builder = Matcher::builder().http(normalize(&settings.http)?).https(normalize(&settings.https)?);
    Ok(builder.no(&*settings.no_proxy).build())
}
