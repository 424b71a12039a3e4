//! Listeners and connections: a Unix socket for the current user, loopback TCP for tools that require TCP, and TLS with
//! bearer tokens for the network.

mod caller;
mod http2;
pub(super) mod limits;
mod local_access;
mod outgoing;
mod parts;
mod refusals;

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use husk_util::payer::{Callers, Payer, paid_by};
use husk_util::{idle, inherit, monitor};
use hyper::body::Incoming;
use hyper::header::{HOST, ORIGIN};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};
use tokio::task::JoinSet;

use self::limits::{Client, Limits, Sizes};
pub(super) use self::local_access::LocalAccess;
pub(super) use self::outgoing::Completion;
use self::outgoing::Outgoing;
pub(super) use self::parts::Parts;
use crate::access::authority::Authority;
use crate::backend::BoxFuture;
use crate::http::api::Api;
use crate::http::auth::session::Session;
use crate::http::bind::bind;
use crate::http::body::Body;
use crate::http::credentials::{Credentials, HTTP2};
use crate::http::kubelet::{self, KubeletAccess};
use crate::http::respond::{self, Payload};
use crate::status::ApiError;

/// Timeout for the TLS handshake. It allows for a poor network and a slow CPU.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// Idle timeout of a connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum size of the request line and headers.
const MAX_HEAD: usize = 64 << 10;
/// Time that running requests get to finish on shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// Size of the kernel's send buffer for a container, in bytes. Linux would let it grow to megabytes that no account shows.
const CONTAINER_SEND_BUFFER: usize = 128 << 10;
/// Delay before retrying after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A socket on which the server listens.
#[derive(Debug)]
pub enum Listener {
    /// A Unix socket.
    Unix(UnixListener),
    /// TCP, on a loopback address.
    Tcp(TcpListener),
    /// TLS on any address, with bearer token authentication.
    Tls(TcpListener, Arc<Credentials>),
}

impl Listener {
    /// Binds a Unix socket that only the current user can connect to. A stale socket is replaced, but one that is in
    /// use is an error.
    pub fn unix(path: &Path) -> io::Result<Self> {
        if std::os::unix::net::UnixStream::connect(path).is_ok() {
            let message = format!("{} is served by another process", path.display());
            return Err(io::Error::new(io::ErrorKind::AddrInUse, message));
        }
        // Bind under a temporary name until the permissions are restricted.
        let mut new = path.as_os_str().to_owned();
        new.push(".new");
        match std::fs::remove_file(&new) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let listener = match UnixListener::bind(&new) {
            // The stale socket may hold the last inode.
            Err(error) if error.kind() == io::ErrorKind::StorageFull && std::fs::remove_file(path).is_ok() => {
                UnixListener::bind(&new)?
            }
            bound => bound?,
        };
        std::fs::set_permissions(&new, std::fs::Permissions::from_mode(0o600))?;
        std::fs::rename(&new, path)?;
        Ok(Self::Unix(listener))
    }

    /// Binds a TCP socket. Only loopback addresses are allowed, because there is no authentication.
    pub async fn tcp(address: SocketAddr) -> io::Result<Self> {
        if !address.ip().is_loopback() {
            let message = format!("{address} is not a loopback address, and the API has no authentication there");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        TcpListener::bind(address).await.map(Self::Tcp)
    }

    /// Binds a TLS listener on any address, with the [`Credentials`] in a directory. The address may be one that the
    /// machine gets later.
    pub async fn tls(address: SocketAddr, credentials: &Path) -> io::Result<Self> {
        let credentials = Arc::new(Credentials::read(credentials)?);
        Ok(Self::Tls(bind(address)?, credentials))
    }

    /// Binds the TLS listener behind the Service `kubernetes` to a free loopback port. Its certificate is valid for the
    /// names of that Service and for `cluster_ips`.
    ///
    /// It accepts service account tokens, and the tokens of a TLS listener among `others`.
    pub async fn for_pods(authority: &Authority, cluster_ips: &[IpAddr], others: &[Self]) -> io::Result<Self> {
        let remote = others.iter().find_map(Self::credentials).map(|credentials| &**credentials);
        let credentials = Arc::new(Credentials::for_pods(authority, cluster_ips, remote)?);
        Ok(Self::Tls(TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await?, credentials))
    }

    fn credentials(&self) -> Option<&Arc<Credentials>> {
        match self {
            Self::Unix(_) | Self::Tcp(_) => None,
            Self::Tls(_, credentials) => Some(credentials),
        }
    }

    /// Returns the local address of a TCP or TLS listener.
    pub fn address(&self) -> Option<SocketAddr> {
        match self {
            Self::Unix(_) => None,
            Self::Tcp(listener) | Self::Tls(listener, _) => listener.local_addr().ok(),
        }
    }
}

/// Serves requests until [`Api::end`] is called.
///
/// A complete server also needs [`Registry::create_default_namespaces`](crate::Registry::create_default_namespaces) and
/// [`controllers::run`](crate::controllers::run).
pub async fn serve_connections(api: Api, listeners: Vec<Listener>) {
    let mut tasks = JoinSet::new();
    let local = Limits::new(Sizes::LOCAL);
    let _ = api.parts().credentials.set(listeners.iter().filter_map(Listener::credentials).cloned().collect());
    for listener in listeners {
        let limits = match &listener {
            Listener::Unix(_) | Listener::Tcp(_) => local.clone(),
            Listener::Tls(_, credentials) if credentials.is_for_pods => Limits::new(Sizes::PODS),
            Listener::Tls(..) => Limits::new(Sizes::REMOTE),
        };
        tasks.spawn(inherit(monitor("api-listener", accept(api.clone(), listener, limits))));
    }
    api.ended().await;
    while tasks.join_next().await.is_some() {}
    api.parts().local_access.join().await;
}

/// Serves one connection from within this process.
pub async fn serve_one(api: Api, stream: tokio::net::UnixStream) {
    connection(api, Box::new(stream), Peer::ThisUser).await;
}

/// Serves the paths of a kubelet on one connection: `/containerLogs`, `/exec`, `/attach`, `/portForward`, `/pods`,
/// `/metrics`, `/metrics/resource` and `/healthz`.
///
/// After an upgrade, the function returns and a separate task owns `stream` until the session ends.
pub async fn serve_kubelet(
    api: Api,
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    access: Arc<dyn KubeletAccess>,
) {
    connection(api, Box::new(stream), Peer::Cluster(access)).await;
}

async fn accept(api: Api, listener: Listener, limits: Arc<Limits>) {
    let mut connections = JoinSet::new();
    let mut clients = Vec::<Weak<Client>>::new();
    let is_for_pods = listener.credentials().is_some_and(|credentials| credentials.is_for_pods);
    let callers = listener.address().filter(|_| is_for_pods).map(Callers::new);
    let mut is_failing = false;
    loop {
        let accepting = async { (limits.connection().await, accept_one(&listener, callers.as_ref()).await) };
        let (permit, accepted) = tokio::select! {
            accepted = idle(accepting) => accepted,
            () = api.ended() => break,
        };
        while connections.try_join_next().is_some() {}
        let api = api.clone();
        let was_failing = std::mem::replace(&mut is_failing, accepted.is_err());
        match accepted {
            Ok(Accepted { stream, address, payer }) => {
                // A container's connections do not count against the listener's limit.
                let permit = permit.filter(|_| payer.is_none());
                let (peer, client_permit, charge) = match (listener.credentials(), address) {
                    (Some(credentials), Some(address)) => {
                        let client = find_client(&mut clients, address, payer.as_ref(), &limits);
                        let Some(permit) = client.connection() else { continue };
                        let charge = client.caller.as_ref().map(|caller| caller.charge_connection());
                        (Peer::Remote(client, credentials.clone()), Some(permit), charge)
                    }
                    (None, Some(_)) => (Peer::ThisMachine, None, None),
                    (_, None) => (Peer::ThisUser, None, None),
                };
                connections.spawn(async move {
                    paid_by(payer, connection(api, stream, peer)).await;
                    drop((permit, client_permit, charge));
                });
            }
            Err(error) => {
                // The most likely cause is running out of file descriptors.
                if !was_failing {
                    tracing::warn!(%error, "failed to accept a connection");
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
    let all_ended = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(SHUTDOWN_TIMEOUT, all_ended).await.is_err() {
        connections.abort_all();
    }
}

/// Returns the client of a connection, which lasts as long as it has any.
fn find_client(
    clients: &mut Vec<Weak<Client>>,
    address: IpAddr,
    payer: Option<&Arc<dyn Payer>>,
    limits: &Arc<Limits>,
) -> Arc<Client> {
    clients.retain(|client| client.strong_count() > 0);
    if let Some(known) = clients.iter().filter_map(Weak::upgrade).find(|client| client.is(address, payer)) {
        return known;
    }

    let client = Client::new(address, payer.cloned(), limits);
    clients.push(Arc::downgrade(&client));
    client
}

/// A type-erased connection, so that the HTTP code is instantiated only once.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// The origin of a connection, which determines how it is authenticated.
#[derive(Clone)]
enum Peer {
    /// A Unix socket, which file permissions restrict to the current user.
    ThisUser,
    /// Loopback TCP, which has no authentication.
    ThisMachine,
    /// TLS, which requires a bearer token.
    Remote(Arc<Client>, Arc<Credentials>),
    /// A client of the kubelet's paths, on a connection that the caller has secured.
    Cluster(Arc<dyn KubeletAccess>),
}

/// A new connection.
struct Accepted {
    stream: Box<dyn Stream>,
    /// The client's address, unless the listener is a Unix socket.
    address: Option<IpAddr>,
    /// The container that has opened the connection.
    payer: Option<Arc<dyn Payer>>,
}

async fn accept_one(listener: &Listener, callers: Option<&Callers>) -> io::Result<Accepted> {
    let listener = match listener {
        Listener::Unix(listener) => {
            return Ok(Accepted { stream: Box::new(listener.accept().await?.0), address: None, payer: None });
        }
        Listener::Tcp(listener) | Listener::Tls(listener, _) => listener,
    };
    let (stream, from) = listener.accept().await?;
    let payer = callers.and_then(|callers| callers.take(from));
    if payer.is_some() {
        sockopt::set_socket_send_buffer_size(&stream, CONTAINER_SEND_BUFFER)?;
    }

    // Enable keepalive, because a client that follows a quiet log may disappear without closing the connection.
    sockopt::set_socket_keepalive(&stream, true).and_then(|()| sockopt::set_tcp_keepidle(&stream, IDLE_TIMEOUT))?;
    stream.set_nodelay(true)?;
    Ok(Accepted { stream: Box::new(stream), address: Some(from.ip()), payer })
}

/// Serves a connection. The future's type is erased, so that the crates that await it do not compile the server again.
#[inline(never)]
fn connection(api: Api, stream: Box<dyn Stream>, peer: Peer) -> BoxFuture<()> {
    Box::pin(serve_stream(api, stream, peer))
}

async fn serve_stream(api: Api, mut stream: Box<dyn Stream>, peer: Peer) {
    let session = Session::default();
    if let Peer::Remote(client, credentials) = &peer {
        let Ok(Ok(secured)) = tokio::time::timeout(HANDSHAKE_TIMEOUT, credentials.tls.accept(stream)).await else {
            return;
        };
        if secured.get_ref().1.alpn_protocol() == Some(HTTP2) {
            // Boxed, so that other connections do not reserve its memory.
            return Box::pin(http2::serve(api, Box::new(secured), credentials.clone(), client.clone())).await;
        }
        stream = Box::new(session.guard(secured));
    }
    let service = service_fn(|mut request: Request<Incoming>| {
        let (api, peer, session) = (api.clone(), peer.clone(), session.clone());
        async move {
            if matches!(peer, Peer::ThisUser | Peer::ThisMachine) {
                request.extensions_mut().insert(super::compression::Disabled);
            }

            let mut charge = None;
            let mut response: Response<Payload> = match &peer {
                Peer::ThisMachine if let Some(refusal) = reject_foreign_origin(&request) => respond::error(&refusal),
                Peer::ThisUser if let Some(response) = local_access::handle(&api, &request) => response,
                Peer::ThisUser | Peer::ThisMachine => api.handle_guarded(None, &mut request).await,
                Peer::Remote(client, credentials) => match client.admit(&mut request).await {
                    Ok(admitted) => {
                        charge = admitted;
                        api.handle_guarded(Some((client, credentials)), &mut request).await
                    }
                    Err(refusal) => respond::error(&refusal),
                },
                Peer::Cluster(access) => Box::pin(kubelet::handle(&api, &**access, &mut request)).await,
            };
            if matches!(peer, Peer::Remote(..) | Peer::Cluster(_)) {
                super::compression::compress(request.headers(), &mut response);
            }
            session.follow(&mut response);
            let response = Outgoing::wrap(response, None, charge);

            Body::drain(request.body_mut()).await;
            Ok::<_, std::convert::Infallible>(response)
        }
    });
    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .max_buf_size(MAX_HEAD)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    let mut served = pin!(served);
    let result = tokio::select! {
        result = served.as_mut() => result,
        () = api.ended() => {
            served.as_mut().graceful_shutdown();
            served.await
        }
    };
    if let Err(error) = result {
        tracing::debug!(%error, "connection ended with an error");
    }
}

/// Rejects requests from web pages, which could reach a loopback address by DNS rebinding or with a cross-origin
/// request.
fn reject_foreign_origin(request: &Request<Incoming>) -> Option<ApiError> {
    let header = |name| request.headers().get(name).map(|value| value.to_str().unwrap_or("?"));
    let host = header(HOST).unwrap_or_default();
    let name = host.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).map_or(host, |(name, _)| name);
    let bare = name.trim_start_matches('[').trim_end_matches(']');
    let is_local = bare == "localhost" || bare.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    let is_same_origin =
        header(ORIGIN).is_none_or(|origin| origin.split_once("://").is_some_and(|(_, rest)| rest == host));
    let message = "requests must be for a loopback address, and not from pages of other origins";
    (!is_local || !is_same_origin).then(|| ApiError::new(403, "Forbidden", message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::tests::Empty;
    use crate::objects::Objects;
    use crate::resource::NodeInfo;
    use crate::storage::memory::Memory;

    #[tokio::test]
    async fn shuts_down_at_connection_limit() {
        let api = Api::new(Objects::new(Arc::new(Memory::default())), Arc::new(Empty), NodeInfo::default());
        let listener = Listener::tcp("127.0.0.1:0".parse().expect("an address")).await.expect("a port");
        let limits = Limits::new(Sizes::LOCAL);
        limits.connections.forget_permits(usize::MAX);
        let accepting = tokio::spawn(accept(api.clone(), listener, limits));
        tokio::task::yield_now().await;
        api.end();
        tokio::time::timeout(Duration::from_secs(60), accepting)
            .await
            .expect("the server shuts down")
            .expect("without a panic");
    }
}
