//! Posts documents to one URL, with the proxy and the CAs that pulls use.

use std::time::Duration;

use husk_util::internal::Uplink;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use reqwest::{Client, Url};

use super::proxy::{ProxySettings, client_builder};
use super::tls::{self, Trust};

/// Maximum time for one request.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Time for which a connection stays open. A TLS handshake costs more than most documents.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum number of bytes of a response that are read, so that its connection can be used again.
const MAX_RESPONSE: usize = 64 << 10;

/// A client for one server. Its errors never contain the URL or a header, which may be secret.
pub struct Poster {
    /// The client that uses the proxy, if there is one, and then one that does not.
    routes: Vec<Client>,
    base: Url,
}

impl Poster {
    /// Creates a client that sends `headers` with each request. It trusts the uplink's roots and the system's.
    pub fn new<'a>(
        base: &str,
        headers: impl Iterator<Item = (&'a str, &'a str)>,
        uplink: &Uplink,
    ) -> Result<Self, String> {
        let base = Url::parse(base).map_err(|error| format!("the URL is not valid: {error}"))?;
        let header = |(name, value): (&str, &str)| {
            let parsed = HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok());
            parsed.ok_or_else(|| format!("the header {name:?} is not valid"))
        };
        let headers: HeaderMap = headers.map(header).collect::<Result<_, _>>()?;
        let roots = uplink.read_roots().map_err(|error| format!("husk.otlp.caFile: {error}"))?;
        let tls = tls::client_config(Trust::CaFileAndSystem, roots.as_deref(), None)?;

        let build = |proxy: Option<ProxySettings>| {
            // A redirect could take the headers to another server.
            let builder = client_builder(tls.clone(), proxy.as_ref())?.redirect(reqwest::redirect::Policy::none());
            builder.default_headers(headers.clone()).timeout(TIMEOUT).pool_idle_timeout(IDLE_TIMEOUT).build()
        };
        let routes = ProxySettings::from_uplink(uplink).map(Some).into_iter().chain([None]).map(build);
        Ok(Self { routes: routes.collect::<Result<_, _>>().map_err(describe)?, base })
    }

    /// Posts to `path` below the URL, and returns the status code.
    pub async fn post(&self, path: &str, body: &[u8]) -> Result<u16, String> {
        let mut url = self.base.clone();
        url.set_path(&format!("{}/{path}", self.base.path().trim_end_matches('/')));

        let mut failure = String::new();
        for client in &self.routes {
            let mut response = match client.post(url.clone()).body(body.to_vec()).send().await {
                Ok(response) => response,
                Err(error) => {
                    failure = describe(error);
                    continue;
                }
            };

            let mut received = 0;
            while received < MAX_RESPONSE
                && let Ok(Some(chunk)) = response.chunk().await
            {
                received += chunk.len();
            }
            return Ok(response.status().as_u16());
        }
        Err(failure)
    }
}

fn describe(error: reqwest::Error) -> String {
    super::file::describe(error).to_string()
}
