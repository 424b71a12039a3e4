//! An HTTP/1.1 or HTTP/2 connection to a pod's server, with or without TLS. Dropping it closes it.

use http_body_util::Empty;
use husk_util::http_client::{Body, Stream, start_http1, start_http2};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::{http1, http2};
use hyper::header::{CONNECTION, HOST, HeaderValue};
use hyper::{Request, Response, Uri};

use super::dial::{AddressMap, ConnectionError, Endpoint, dial};
use super::task_scope::TaskScope;
use super::tls;

/// An open connection on which requests can be sent.
pub(crate) struct Connection {
    sender: Sender,
    _tasks: TaskScope,
}

enum Sender {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

/// The protocol for a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    /// Plain HTTP/1.1.
    Http1,
    /// Cleartext HTTP/2 with prior knowledge.
    Http2,
    /// TLS, with the HTTP version that the server selects through ALPN.
    Tls,
}

impl Connection {
    /// Connects and performs the handshakes.
    pub(crate) async fn open(
        endpoint: &Endpoint,
        transport: Transport,
        map_address: &impl AddressMap,
    ) -> Result<Self, ConnectionError> {
        let tcp = dial(endpoint, map_address).await?;
        match transport {
            Transport::Http1 => Self::http1(Box::new(tcp)).await,
            Transport::Http2 => Self::http2(Box::new(tcp)).await,
            Transport::Tls => {
                let stream = tls::connect(tcp, &endpoint.host, tls::HTTP).await?;
                if tls::negotiated(&stream) == Some(tls::H2) {
                    Self::http2(Box::new(stream)).await
                } else {
                    Self::http1(Box::new(stream)).await
                }
            }
        }
    }

    async fn http1(stream: Box<dyn Stream>) -> Result<Self, ConnectionError> {
        let mut builder = http1::Builder::new();
        builder.preserve_header_case(true).title_case_headers(true);
        let (sender, connection) = start_http1(builder, stream).await?;
        Ok(Self { sender: Sender::Http1(sender), _tasks: TaskScope::with_connection(connection) })
    }

    async fn http2(stream: Box<dyn Stream>) -> Result<Self, ConnectionError> {
        let tasks = TaskScope::default();
        let (sender, connection) = start_http2(http2::Builder::new(tasks.spawner()), stream).await?;
        tasks.drive(connection);
        Ok(Self { sender: Sender::Http2(sender), _tasks: tasks })
    }

    /// Sends a request with an absolute URI. A `Host` header overrides the URI's authority.
    pub(crate) async fn send(&mut self, request: Request<Empty<Bytes>>) -> Result<Response<Incoming>, ConnectionError> {
        let mut request = request.map(|_| Body::default());
        let name = request.headers_mut().remove(HOST);
        match &mut self.sender {
            Sender::Http1(sender) => {
                let name = name.or_else(|| HeaderValue::from_str(request.uri().authority()?.as_str()).ok());
                request.headers_mut().extend(name.map(|name| (HOST, name)));
                request.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                let path = request.uri().path_and_query().cloned();
                *request.uri_mut() = path.map_or_else(|| Uri::from_static("/"), Uri::from);
                Ok(sender.send_request(request).await?)
            }
            Sender::Http2(sender) => {
                // HTTP/2 forbids the Connection header. Each connection carries only one request anyway.
                request.headers_mut().remove(CONNECTION);
                if let Some(authority) = name.and_then(|name| name.as_bytes().try_into().ok()) {
                    let mut parts = request.uri().clone().into_parts();
                    parts.authority = Some(authority);
                    *request.uri_mut() = Uri::from_parts(parts).unwrap_or_else(|_| request.uri().clone());
                }
                Ok(sender.send_request(request).await?)
            }
        }
    }
}
