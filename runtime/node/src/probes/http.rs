//! HTTP GET for probes and hooks, with upstream's behaviour: default headers, no certificate verification, and
//! redirects only on the same host.

use http_body_util::{BodyExt, Empty};
use hyper::body::{Bytes, Incoming};
use hyper::header::{ACCEPT, HOST, HeaderMap, HeaderName, HeaderValue, LOCATION, USER_AGENT};
use hyper::{Request, Response, Uri};
use k8s_openapi::api::core::v1::HTTPGetAction;

use super::connection::{Connection, Transport};
use super::dial::{AddressMap, ConnectionError, Endpoint};
use super::url::{join, parse};

/// Maximum number of bytes of a response body that are read.
const MAX_BODY: usize = 10 * 1024;
/// Maximum number of redirects to follow.
const MAX_REDIRECTS: usize = 10;
/// The statuses that are redirects if the response has a `Location` header.
const REDIRECTS: [u16; 5] = [301, 302, 303, 307, 308];

/// The origin of a request, which determines the `User-Agent` as it does upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    /// A probe.
    Probe,
    /// A lifecycle hook.
    Hook,
}

impl Caller {
    pub(crate) fn user_agent(self) -> HeaderValue {
        let product = match self {
            Self::Probe => "kube-probe",
            Self::Hook => "kube-lifecycle",
        };
        let text = format!("{product}/1.{} husk/{}", husk_api::KUBERNETES_MINOR, env!("CARGO_PKG_VERSION"));
        HeaderValue::try_from(text).expect("versions are ASCII")
    }
}

/// The final response, after following redirects.
pub(crate) struct HttpResponse {
    response: Response<Incoming>,
    /// Keeps the connection open until the body has been read.
    _connection: Connection,
}

impl HttpResponse {
    pub(crate) fn status(&self) -> u16 {
        self.response.status().as_u16()
    }

    /// Reads the body up to the size limit and ignores errors. As in the kubelet, a body that declares a larger size is
    /// not read.
    pub(crate) async fn discard_body(self) {
        if hyper::body::Body::size_hint(self.response.body()).lower() <= MAX_BODY as u64 {
            let _ = self.body().await;
        }
    }

    /// Reads the body up to the size limit and discards the rest.
    pub(crate) async fn body(self) -> Result<String, ConnectionError> {
        let mut read = Vec::new();
        let mut body = self.response.into_body();
        while let Some(frame) = body.frame().await {
            if let Ok(data) = frame?.into_data() {
                read.extend_from_slice(&data);
            }
            if read.len() >= MAX_BODY {
                read.truncate(MAX_BODY);
                break;
            }
        }
        Ok(String::from_utf8_lossy(&read).into_owned())
    }
}

/// The reason that a request got no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GetError {
    /// The action is not a valid request. The message names the field.
    #[error("{0}")]
    Unsendable(String),
    /// The connection or the request failed.
    #[error("Get \"{url}\": {error}")]
    NoAnswer {
        /// The requested URL.
        url: String,
        /// The cause.
        error: ConnectionError,
    },
}

/// Performs the GET request that the action describes.
pub(crate) async fn get(
    action: &HTTPGetAction,
    endpoint: &Endpoint,
    caller: Caller,
    map_address: &impl AddressMap,
) -> Result<HttpResponse, GetError> {
    let mut url = url(action, endpoint)?;
    let mut headers = headers(action, caller)?;
    let cleartext = if action.protocol.as_deref() == Some("HTTP2") { Transport::Http2 } else { Transport::Http1 };
    let mut redirects = 0;
    loop {
        let answer = send_request(&url, cleartext, &headers, map_address).await?;
        let followed = redirect(&answer.response, &url).filter(|_| redirects < MAX_REDIRECTS);
        let Some((next, keeps_host)) = followed else { return Ok(answer) };
        // A redirect to an absolute URL drops the custom Host header.
        if !keeps_host {
            headers.remove(HOST);
        }
        url = next;
        redirects += 1;
    }
}

/// Returns the URL that an action requests.
pub(crate) fn url(action: &HTTPGetAction, endpoint: &Endpoint) -> Result<Uri, GetError> {
    let (scheme, path) = (if is_https(action) { "https" } else { "http" }, action.path.as_deref().unwrap_or_default());
    let url = parse(scheme, &endpoint.to_string(), path);
    url.ok_or_else(|| GetError::Unsendable(format!("httpGet: `{path}` on `{endpoint}` is not a valid URL")))
}

pub(crate) fn is_https(action: &HTTPGetAction) -> bool {
    action.scheme.as_deref().is_some_and(|scheme| scheme.eq_ignore_ascii_case("https"))
}

async fn send_request(
    url: &Uri,
    cleartext: Transport,
    headers: &HeaderMap,
    map_address: &impl AddressMap,
) -> Result<HttpResponse, GetError> {
    let (transport, port) = if url.scheme_str() == Some("https") { (Transport::Tls, 443) } else { (cleartext, 80) };
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
    let endpoint = Endpoint { host, port: url.port_u16().unwrap_or(port) };
    let answer = async {
        let mut request = Request::new(Empty::<Bytes>::new());
        *request.uri_mut() = url.clone();
        *request.headers_mut() = headers.clone();
        let mut connection = Connection::open(&endpoint, transport, map_address).await?;
        let response = connection.send(request).await?;
        Ok(HttpResponse { response, _connection: connection })
    };
    answer.await.map_err(|error| GetError::NoAnswer { url: url.to_string(), error })
}

/// Returns the headers to send. `Host` is included only if the action sets it.
fn headers(action: &HTTPGetAction, caller: Caller) -> Result<HeaderMap, GetError> {
    let mut headers = HeaderMap::new();
    for header in action.http_headers.iter().flatten() {
        let bad = |_| GetError::Unsendable(format!("httpHeaders: `{}` can't be sent", header.name));
        let name = HeaderName::from_bytes(header.name.as_bytes()).map_err(|error| bad(error.to_string()))?;
        let value = HeaderValue::from_str(&header.value).map_err(|error| bad(error.to_string()))?;
        headers.append(name, value);
    }
    // An empty value suppresses the default header.
    for (name, value) in [(USER_AGENT, caller.user_agent()), (ACCEPT, HeaderValue::from_static("*/*"))] {
        match headers.get(&name) {
            None => {
                headers.insert(name, value);
            }
            Some(value) if value.is_empty() => {
                headers.remove(name);
            }
            Some(_) => {}
        }
    }
    if headers.get(HOST).is_some_and(HeaderValue::is_empty) {
        headers.remove(HOST);
    }
    Ok(headers)
}

/// Returns the target of a redirect on the same host, and whether the `Host` header is kept.
fn redirect(response: &Response<Incoming>, from: &Uri) -> Option<(Uri, bool)> {
    if !REDIRECTS.contains(&response.status().as_u16()) {
        return None;
    }
    let location = response.headers().get(LOCATION)?.to_str().ok()?;
    let (next, is_absolute) = join(from, location)?;
    (next.host() == from.host()).then_some((next, !is_absolute))
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use k8s_openapi::api::core::v1::HTTPHeader;
    use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    fn action(path: &str, headers: &[(&str, &str)]) -> HTTPGetAction {
        let header = |(name, value): &(&str, &str)| HTTPHeader { name: (*name).into(), value: (*value).into() };
        HTTPGetAction {
            path: Some(path.into()),
            port: IntOrString::Int(0),
            http_headers: Some(headers.iter().map(header).collect()),
            ..HTTPGetAction::default()
        }
    }

    /// Starts a server that sends these responses, one per connection, and then returns the requests that it received.
    async fn server(answers: Vec<String>) -> (SocketAddr, tokio::task::JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("bound");
        let requests = tokio::spawn(async move {
            let mut seen = Vec::new();
            for answer in answers {
                let (mut stream, _) = listener.accept().await.expect("a connection");
                let mut request = String::new();
                let mut buffer = [0; 2048];
                while !request.contains("\r\n\r\n") {
                    let read = stream.read(&mut buffer).await.expect("read");
                    request.push_str(&String::from_utf8_lossy(&buffer[..read]));
                }
                seen.push(request);
                stream.write_all(answer.as_bytes()).await.expect("written");
            }
            seen
        });
        (address, requests)
    }

    fn answer(status: &str, headers: &str) -> String {
        format!("HTTP/1.1 {status}\r\n{headers}Content-Length: 2\r\nConnection: close\r\n\r\nno")
    }

    /// Returns the status of the response, and its body if it could be read.
    async fn fetch(action: &HTTPGetAction, address: SocketAddr) -> (u16, Option<String>) {
        let endpoint = Endpoint { host: address.ip().to_string(), port: address.port() };
        let answer =
            get(action, &endpoint, Caller::Probe, &std::io::Result::<SocketAddr>::Ok).await.expect("an answer");
        (answer.status(), answer.body().await.ok())
    }

    #[tokio::test]
    async fn returns_response_and_sends_requested_headers() {
        let (address, requests) = server(vec![answer("204 x", ""), answer("503 x", ""), answer("200 x", "")]).await;
        let plain = action("healthz", &[]);
        assert_eq!(fetch(&plain, address).await.0, 204);
        assert_eq!(fetch(&plain, address).await, (503, Some("no".into())));
        let own =
            action("/x", &[("User-Agent", ""), ("Accept", "text/plain"), ("X-A", "1"), ("X-A", "2"), ("Host", "me")]);
        assert_eq!(fetch(&own, address).await.0, 200);
        let requests = requests.await.expect("served");
        assert!(requests[0].starts_with("GET /healthz HTTP/1.1\r\n"), "{}", requests[0]);
        assert!(requests[0].contains("User-Agent: kube-probe/1.36") && requests[0].contains("Accept: */*\r\n"));
        assert!(requests[0].contains(&format!("Host: {address}\r\n")), "{}", requests[0]);
        let own = requests[2].to_lowercase();
        assert!(!own.contains("user-agent") && own.contains("accept: text/plain") && own.contains("host: me"));
        assert_eq!(own.matches("x-a: ").count(), 2);
    }

    #[tokio::test]
    async fn redirects_are_followed_on_the_same_host_only() {
        let to = |location: &str| answer("302 x", &format!("Location: {location}\r\n"));
        let (other_port, there) = server(vec![answer("200 x", "")]).await;
        let hops = vec![to("/b"), to("c"), to(&format!("http://{other_port}/d"))];
        let (address, requests) = server(hops).await;
        assert_eq!(fetch(&action("/a", &[("Host", "me")]), address).await.0, 200);
        assert!(requests.await.expect("served")[2].starts_with("GET /c "));
        // An absolute URL sets the Host header. A different port still counts as the same host.
        let there = &there.await.expect("served")[0];
        assert!(there.starts_with("GET /d ") && there.contains(&format!("Host: {other_port}")), "{there}");
        let (address, _) = server(vec![to("http://elsewhere.example/")]).await;
        assert_eq!(fetch(&action("/", &[]), address).await.0, 302);
        let (address, _) = server(vec![answer("302 x", "")]).await;
        assert_eq!(fetch(&action("/", &[]), address).await.0, 302);
        let (address, requests) = server(vec![to("/again"); 11]).await;
        assert_eq!(fetch(&action("/", &[]), address).await.0, 302);
        assert_eq!(requests.await.expect("served").len(), 11);
    }

    #[tokio::test]
    async fn body_is_read_up_to_the_limit() {
        let long = format!("HTTP/1.1 200 x\r\nContent-Length: 99999999\r\n\r\n{}", "x".repeat(20_000));
        let (address, _) = server(vec![long, "HTTP/1.1 200 x\r\nContent-Length: 9\r\n\r\nbroken".into()]).await;
        assert_eq!(fetch(&action("/", &[]), address).await.1.map(|body| body.len()), Some(MAX_BODY));
        assert_eq!(fetch(&action("/", &[]), address).await, (200, None));
    }
}
