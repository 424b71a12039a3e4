//! Opens the connection for an outgoing request: name lookup, policy, proxy and TLS.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use husk_util::http_client::Stream;
use husk_util::proxy::{Proxy, ProxyRules};
use husk_util::{Tunnel, open_tunnel};
use hyper::Uri;
use hyper::header::HeaderValue;
use hyper::http::uri::Scheme;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{self, ClientConfig};
use wasmtime_wasi_http::Error;

use super::io::Metered;
use crate::host::net::tls::TlsDestination;
use crate::host::net::{HttpClient, Interface, LookupError, Protocol, ProxyUse, Refused, Resolution};

/// Time after which the next address of a host is tried, if there is one.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens connections for one container.
#[derive(Debug)]
pub(super) struct Connector {
    pub(super) client: HttpClient,
    pub(super) interface: Arc<Interface>,
    /// The proxies in the container's environment. They are reached under the pod's policies, like any server.
    pub(super) own_proxies: ProxyRules,
}

/// An open connection.
pub(super) struct Connected {
    pub(super) stream: Box<dyn Stream>,
    /// Whether the peer is a proxy that expects an absolute URI.
    pub(super) is_proxy: bool,
    /// The `Proxy-Authorization` header for that proxy.
    pub(super) authorization: Option<HeaderValue>,
}

/// Selects the name resolution and the policies that apply to a connection.
#[derive(Clone, Copy)]
enum Origin {
    Pod,
    Node,
}

impl Connector {
    pub(super) async fn connect(&self, uri: &Uri) -> Result<Connected, Error> {
        let (host, port) = host_and_port(uri)?;
        let declared = self.declaration(uri)?;

        // A proxy must get a tunnel to a TLS destination, whatever the request's scheme is.
        let uri = &match declared {
            Some(_) => format!("https://{host}:{port}").parse().map_err(|_| Error::HttpRequestUriInvalid)?,
            None => uri.clone(),
        };
        let proxy = match self.own_proxies.select(uri) {
            Some(proxy) => Some((proxy, Origin::Pod)),
            None if self.own_proxies.is_exempt(uri) => None,
            None => match self.client.proxies().select(uri) {
                Some(proxy) => self.may_use_node_proxy(host, port).await?.then_some((proxy, Origin::Node)),
                None => None,
            },
        };
        let Some((proxy, origin)) = proxy else {
            let stream = self.secure(uri, declared, self.dial(host, port, Origin::Pod).await?).await?;
            return Ok(Connected { stream, is_proxy: false, authorization: None });
        };
        if !matches!(proxy.uri().scheme_str(), Some("http" | "https")) {
            self.warn("ProxyFailed", format_args!("proxy {proxy} is not supported; use an http:// or https:// proxy"));
            return Err(Error::ConfigurationError);
        }
        let (proxy_host, proxy_port) = host_and_port(proxy.uri())?;
        let dialled = self.dial(proxy_host, proxy_port, origin).await.inspect_err(|error| {
            self.warn("ProxyFailed", format_args!("cannot connect to proxy {proxy}: {error}; check its address"));
        });
        let mut stream = self.secure(proxy.uri(), None, dialled?).await?;
        if uri.scheme() != Some(&Scheme::HTTPS) {
            return Ok(Connected { stream, is_proxy: true, authorization: proxy.authorization().cloned() });
        }
        self.open_tunnel(&mut *stream, proxy, host, port).await?;
        Ok(Connected { stream: self.secure(uri, declared, stream).await?, is_proxy: false, authorization: None })
    }

    /// Returns the pod's TLS declaration for a request, if one applies.
    fn declaration(&self, uri: &Uri) -> Result<Option<Arc<TlsDestination>>, Error> {
        let Some(tls) = &self.interface.tls else { return Ok(None) };
        let (host, port) = host_and_port(uri)?;

        match uri.scheme() == Some(&Scheme::HTTPS) {
            true => Ok(tls.select_exact(unbracketed(host), port)),
            false => tls.select(unbracketed(host), port).map_err(|_| Error::HttpRequestDenied),
        }
    }

    /// Returns whether the request goes through the node's proxy. Fails if the pod may not reach the host.
    async fn may_use_node_proxy(&self, host: &str, port: u16) -> Result<bool, Error> {
        match self.interface.network.proxy_use(host, port) {
            ProxyUse::Never => Ok(false),
            ProxyUse::Always => Ok(true),
            ProxyUse::IfRoutable => {
                let mut is_external = true;
                for address in self.resolve(host, port).await? {
                    match self.interface.route(Protocol::Tcp, 0, address) {
                        Ok(destination) => is_external &= !destination.real.ip().is_loopback(),
                        Err(Refused::Denied) => return Err(Error::DestinationIpProhibited),
                        Err(Refused::NoListener) => is_external = false,
                    }
                }
                Ok(is_external)
            }
        }
    }

    async fn resolve(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, Error> {
        let addresses = match self.interface.resolve(host) {
            Resolution::Ready(addresses) => addresses,
            Resolution::Pending(query) => query.await,
        };
        match addresses {
            Ok(addresses) => Ok(addresses.into_iter().map(|ip| SocketAddr::new(ip, port)).collect()),
            Err(LookupError::Unavailable) => Err(Error::DnsTimeout),
            Err(LookupError::Invalid) => Err(Error::HttpRequestUriInvalid),
            Err(LookupError::NotFound) => Err(Error::DnsError { rcode: Some("NXDOMAIN".into()), info_code: None }),
        }
    }

    /// Connects to the first of a host's addresses that accepts. Returns the first error if none does.
    async fn dial(&self, host: &str, port: u16, origin: Origin) -> Result<Box<dyn Stream>, Error> {
        let addresses = match origin {
            Origin::Pod => self.resolve(host, port).await?,
            Origin::Node => match tokio::net::lookup_host((unbracketed(host), port)).await {
                Ok(addresses) => addresses.collect(),
                Err(_) => return Err(Error::DestinationNotFound),
            },
        };
        let mut first_error = None;
        for (index, &peer) in addresses.iter().enumerate() {
            let attempt = self.dial_address(peer, origin);
            let result = match index + 1 < addresses.len() {
                true => tokio::time::timeout(ADDRESS_TIMEOUT, attempt).await.unwrap_or_else(|e| Err(e.into())),
                false => attempt.await,
            };
            match result {
                Ok(stream) => return Ok(Box::new(Metered::new(stream, peer, self.interface.clone()))),
                Err(error) => drop(first_error.get_or_insert(error)),
            }
        }
        Err(match first_error.map(|error| error.kind()) {
            Some(io::ErrorKind::PermissionDenied) => Error::DestinationIpProhibited,
            Some(io::ErrorKind::ConnectionRefused) => Error::ConnectionRefused,
            Some(io::ErrorKind::TimedOut) => Error::ConnectionTimeout,
            Some(io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable) => Error::DestinationIpUnroutable,
            _ => Error::DestinationUnavailable,
        })
    }

    async fn dial_address(&self, peer: SocketAddr, origin: Origin) -> io::Result<TcpStream> {
        let options = self.interface.options();
        let stream = match origin {
            Origin::Pod => self.interface.connect(peer, None, &options)?,
            Origin::Node => {
                let socket = std::net::TcpStream::from(options.socket(Protocol::Tcp, peer.is_ipv6())?);
                return tokio::net::TcpSocket::from_std_stream(socket).connect(peer).await;
            }
        };
        stream.writable().await?;
        stream.take_error()?.map_or(Ok(stream), Err)
    }

    /// Asks a proxy for a tunnel (RFC 9110, section 9.3.6).
    async fn open_tunnel(&self, stream: &mut dyn Stream, proxy: &Proxy, host: &str, port: u16) -> Result<(), Error> {
        let tunnel =
            open_tunnel(stream, &format!("{host}:{port}"), proxy.authorization().map(HeaderValue::as_bytes)).await;
        let (line, error) = match tunnel {
            Ok(Tunnel::Open) => return Ok(()),
            Ok(Tunnel::Refused(line)) => (line, Error::DestinationUnavailable),
            Err(_) => (String::new(), Error::ConnectionTerminated),
        };

        let status = line.split(' ').nth(1).filter(|status| status.len() == 3).unwrap_or("none").escape_default();
        let message = format_args!(
            "proxy {proxy} refused the tunnel to {host}:{port} (status {status}); check its credentials and rules"
        );
        self.warn("ProxyFailed", message);
        Err(error)
    }

    /// Performs the TLS handshake if the pod declares it, or if the URI's scheme is `https`.
    async fn secure(
        &self,
        uri: &Uri,
        declared: Option<Arc<TlsDestination>>,
        stream: Box<dyn Stream>,
    ) -> Result<Box<dyn Stream>, Error> {
        if let Some((tls, destination)) = self.interface.tls.as_ref().zip(declared) {
            let secured = Box::pin(tls.secure(&destination, stream, &tls.memory)).await;
            return Ok(Box::new(secured.map_err(|_| Error::TlsProtocolError)?));
        }

        if uri.scheme() != Some(&Scheme::HTTPS) {
            return Ok(stream);
        }
        let host = unbracketed(host_and_port(uri)?.0);
        let name = ServerName::try_from(host.to_owned()).map_err(|_| Error::HttpRequestUriInvalid)?;
        let error = match TlsConnector::from(self.tls_config().await?).connect(name, stream).await {
            Ok(stream) => return Ok(Box::new(stream)),
            Err(error) => error,
        };
        Err(match error.get_ref().and_then(|error| error.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(cause)) => {
                let message = format_args!(
                    "the certificate of {host} is not accepted: {cause}; check the node's clock, and add a private CA \
                     to husk.network.caFiles"
                );
                self.warn("CertificateRejected", message);
                Error::TlsCertificateError
            }
            Some(rustls::Error::AlertReceived(alert)) => {
                Error::TlsAlertReceived { alert_id: Some((*alert).into()), alert_message: Some(format!("{alert:?}")) }
            }
            Some(_) => Error::TlsProtocolError,
            None => Error::ConnectionTerminated,
        })
    }

    async fn tls_config(&self) -> Result<Arc<ClientConfig>, Error> {
        self.client.tls_config().await.map_err(|message| {
            self.warn("CertificateRejected", format_args!("{message}"));
            Error::TlsCertificateError
        })
    }

    fn warn(&self, reason: &'static str, message: std::fmt::Arguments<'_>) {
        self.interface.network.warn(reason, message);
    }
}

fn host_and_port(uri: &Uri) -> Result<(&str, u16), Error> {
    let authority = uri.authority().ok_or(Error::HttpRequestUriInvalid)?;
    let has_port = !authority.as_str().ends_with(authority.host());
    let default = if uri.scheme() == Some(&Scheme::HTTPS) { 443 } else { 80 };
    let port = if has_port { authority.port_u16() } else { Some(default) };
    Ok((authority.host(), port.ok_or(Error::HttpRequestUriInvalid)?))
}

fn unbracketed(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}
