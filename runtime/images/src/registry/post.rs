//! Posts documents to one URL, with the proxy and the CAs that pulls use.

use std::time::Duration;

use bytes::Bytes;
use husk_util::internal::Uplink;
use hyper::Method;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use tokio::time::Instant;
use url::Url;

use super::http::{Client, Error, take_credentials};
use super::proxy::ProxySettings;
use super::tls::{self, Trust};

/// Maximum time for one request.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of bytes of a response that are read, so that its connection can be used again.
const MAX_RESPONSE: usize = 64 << 10;

/// A client for one server. Its errors never contain the URL or a header, which may be secret.
pub struct Poster {
    /// The client that uses the proxy, if there is one, and then one that does not.
    routes: Vec<Client>,
    base: Url,
    headers: HeaderMap,
}

impl Poster {
    /// Creates a client that sends `headers` with each request. It trusts the uplink's roots and the system's.
    pub fn new<'a>(
        base: &str,
        headers: impl Iterator<Item = (&'a str, &'a str)>,
        uplink: &Uplink,
    ) -> Result<Self, String> {
        let mut base = Url::parse(base).map_err(|error| format!("the URL is not valid: {error}"))?;

        let mut map = HeaderMap::new();
        for (name, value) in headers {
            let parsed = HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok());
            let (name, value) = parsed.ok_or_else(|| format!("the header {name:?} is not valid"))?;
            map.insert(name, value);
        }
        if let Some(credentials) = take_credentials(&mut base) {
            map.insert(AUTHORIZATION, credentials);
        }

        let roots = uplink.read_roots().map_err(|error| format!("husk.otlp.caFile: {error}"))?;
        let tls = tls::client_config(Trust::CaFileAndSystem, roots.as_deref(), None)?;

        let build = |proxy: Option<ProxySettings>| Client::new(tls.clone(), proxy.as_ref());
        let routes = ProxySettings::from_uplink(uplink).map(Some).into_iter().chain([None]).map(build);
        Ok(Self { routes: routes.collect::<Result<_, _>>().map_err(describe)?, base, headers: map })
    }

    /// Posts to `path` below the URL, and returns the status code. A redirect is not followed, because it could take
    /// the headers to another server.
    pub async fn post(&self, path: &str, body: &[u8]) -> Result<u16, String> {
        let mut url = self.base.clone();
        url.set_path(&format!("{}/{path}", self.base.path().trim_end_matches('/')));

        let mut failure = String::new();
        for client in &self.routes {
            let deadline = Instant::now() + TIMEOUT;
            let body = Bytes::copy_from_slice(body);
            let mut response = match client.send(Method::POST, &url, self.headers.clone(), body, TIMEOUT).await {
                Ok(response) => response,
                Err(error) => {
                    failure = describe(error);
                    continue;
                }
            };

            let mut received = 0;
            while received < MAX_RESPONSE
                && let Ok(Some(chunk)) = response.chunk(deadline - Instant::now()).await
            {
                received += chunk.len();
            }
            return Ok(response.status().as_u16());
        }
        Err(failure)
    }
}

fn describe(error: Error) -> String {
    super::file::describe(error).to_string()
}
