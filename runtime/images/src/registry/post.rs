//! Posts documents to one URL, with the proxy and the CAs that pulls use.

use std::time::Duration;

use bytes::Bytes;
use husk_util::Uplink;
use hyper::Method;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use tokio::time::Instant;
use url::Url;

use super::http::{Client, Error, take_credentials};
use super::proxy::ProxySettings;
use super::rejection::retry_after;
use super::tls::{self, Trust};

/// Maximum time for one request.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of bytes of a response that are read.
const MAX_RESPONSE: usize = 64 << 10;

/// The response to a post.
#[derive(Debug)]
pub struct Reply {
    /// The status code.
    pub status: u16,
    /// The delay that the server requests, up to an hour.
    pub retry_after: Option<Duration>,
    /// The start of the body.
    pub body: Vec<u8>,
    /// The end of an error message, which names the proxy. It is empty for a direct connection.
    pub proxy_note: String,
}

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

    /// Posts to `path` below the URL. A redirect is not followed, because it could take
    /// the headers to another server.
    pub async fn post(&self, path: &str, body: &[u8]) -> Result<Reply, String> {
        let mut url = self.base.clone();
        url.set_path(&format!("{}/{path}", self.base.path().trim_end_matches('/')));

        let mut first_failure = None;
        for client in &self.routes {
            match self.post_through(client, &url, body).await {
                Ok(reply) if url.scheme() == "https" || !reply.may_be_from_proxy() => return Ok(reply),
                // The first route is the one that the configuration asks for.
                failure => drop(first_failure.get_or_insert(failure)),
            }
        }
        first_failure.unwrap_or_else(|| Err(String::new()))
    }

    async fn post_through(&self, client: &Client, url: &Url, body: &[u8]) -> Result<Reply, String> {
        let deadline = Instant::now() + TIMEOUT;
        let proxy_note = client.proxy_note(url);
        let sent = client.send(Method::POST, url, self.headers.clone(), Bytes::copy_from_slice(body), TIMEOUT).await;
        let mut response = sent.map_err(|error| describe(error) + &proxy_note)?;

        let mut body = Vec::new();
        while body.len() < MAX_RESPONSE
            && let Ok(Some(chunk)) = response.chunk(deadline - Instant::now()).await
        {
            body.extend_from_slice(&chunk);
        }
        Ok(Reply { status: response.status().as_u16(), retry_after: retry_after(response.headers()), body, proxy_note })
    }
}

impl Reply {
    /// Returns whether a proxy that forwards plain HTTP may have refused the request, or failed to reach the server.
    fn may_be_from_proxy(&self) -> bool {
        !self.proxy_note.is_empty() && self.retry_after.is_none() && matches!(self.status, 403 | 407 | 502..=504)
    }
}

fn describe(error: Error) -> String {
    super::file::describe(error).to_string()
}
