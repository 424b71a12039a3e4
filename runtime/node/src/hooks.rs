//! Execution of lifecycle hooks: exec in the container, and HTTP GET.

use std::time::Duration;

use husk_util::Shortage;
use k8s_openapi::api::core::v1::{HTTPGetAction, LifecycleHandler};

use crate::container::instance::{ExecFailure, exec};
use crate::probes::http::{self, Caller, GetError};
use crate::probes::{AddressMap, ConnectionError, Endpoint, Target};

/// The reason of the event with the cause of a hook's failure, which upstream's own event omits.
pub const HOOK_FAILED: &str = "HookFailed";
/// Delay before a hook that lacked resources is started again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The result of a hook that ran, with an optional warning.
pub(crate) type HookOutcome = Option<HookWarning>;

/// A warning about a hook, to be recorded as an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HookWarning {
    /// The event's reason.
    pub(crate) reason: &'static str,
    /// The event's message.
    pub(crate) message: String,
}

/// Runs a hook to completion. `sleep` hooks are timed by the core.
///
/// A hook that cannot start for lack of descriptors or memory is retried, because its failure would kill the container.
pub(crate) async fn run(handler: &LifecycleHandler, target: Target<'_>) -> Result<HookOutcome, ExecFailure> {
    loop {
        match attempt(handler, &target).await {
            Err(ExecFailure::Transient(_)) => tokio::time::sleep(RETRY_DELAY).await,
            result => return result,
        }
    }
}

async fn attempt(handler: &LifecycleHandler, target: &Target<'_>) -> Result<HookOutcome, ExecFailure> {
    match (&handler.exec, &handler.http_get) {
        (Some(action), _) => {
            let done = exec(target.running, action.command.as_deref().unwrap_or_default()).await;
            done.map(|()| None)
        }
        (None, Some(action)) => {
            let endpoint = target.endpoint(action.host.as_deref(), &action.port).map_err(ExecFailure::NotRun)?;
            get(action, &endpoint, &target.address_map()).await
        }
        (None, None) => {
            Err(ExecFailure::NotRun("this kind of hook is not supported yet: use exec, httpGet or sleep".into()))
        }
    }
}

/// Runs an HTTP hook. Any response status counts as delivered (HOOK-03).
async fn get(
    action: &HTTPGetAction,
    endpoint: &Endpoint,
    map_address: &impl AddressMap,
) -> Result<HookOutcome, ExecFailure> {
    let error = match deliver(action, endpoint, map_address).await {
        Ok(()) => return Ok(None),
        Err(error) => error,
    };
    if !matches!(error, GetError::NoAnswer { error: ConnectionError::NotTls, .. }) {
        return Err(failure(&error));
    }
    // Fall back to HTTP, because older kubelets ignored a hook's scheme and some manifests rely on that.
    match deliver(&plain_http(action), endpoint, map_address).await {
        Ok(()) => {
            let message =
                format!("request to HTTPS lifecycle hook {endpoint} got HTTP response, retry with HTTP succeeded");
            Ok(Some(HookWarning { reason: "LifecycleHTTPFallback", message }))
        }
        Err(_) => Err(failure(&error)),
    }
}

fn failure(error: &GetError) -> ExecFailure {
    let shortage = match error {
        GetError::NoAnswer {
            error: ConnectionError::Dial { error, .. } | ConnectionError::Lookup { error, .. },
            ..
        } => Shortage::from_error(error),
        GetError::NoAnswer { error, .. } => Shortage::from_cause(error),
        GetError::Unsendable(_) => None,
    };
    match shortage {
        Some(Shortage::Transient) => ExecFailure::Transient(error.to_string()),
        _ => ExecFailure::NotRun(error.to_string()),
    }
}

/// Sends the request and waits for the body of the response, because a handler may send its headers before it has
/// finished.
async fn deliver(action: &HTTPGetAction, endpoint: &Endpoint, map_address: &impl AddressMap) -> Result<(), GetError> {
    http::get(action, endpoint, Caller::Hook, map_address).await?.discard_body().await;
    Ok(())
}

/// Returns the same request over plain HTTP, without the `Authorization` header.
fn plain_http(action: &HTTPGetAction) -> HTTPGetAction {
    let mut action = HTTPGetAction { scheme: Some("HTTP".into()), ..action.clone() };
    if let Some(headers) = &mut action.http_headers {
        headers.retain(|header| !header.name.eq_ignore_ascii_case("authorization"));
    }
    action
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    /// Runs a hook against a server that sends `head` and then `bytes` bytes of body, one per turn of the event loop,
    /// and keeps the connection open. Returns how many it had sent when the hook ended.
    async fn sent_before_hook_ends(head: &str, bytes: usize) -> usize {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let endpoint = Endpoint { host: "127.0.0.1".into(), port: listener.local_addr().expect("an address").port() };
        let sent = AtomicUsize::new(0);
        let server = async {
            let mut lines = BufReader::new(listener.accept().await.expect("a connection").0).lines();
            while lines.next_line().await.expect("a request").is_some_and(|line| !line.is_empty()) {}
            let stream = lines.get_mut();
            stream.write_all(head.as_bytes()).await.expect("the head is sent");
            for _ in 0..bytes {
                tokio::task::yield_now().await;
                sent.fetch_add(usize::from(stream.write_all(b"x").await.is_ok()), Ordering::Relaxed);
            }
            std::future::pending::<()>().await;
        };
        let (action, map_address) = (HTTPGetAction::default(), std::io::Result::<SocketAddr>::Ok);
        tokio::select! {
            result = get(&action, &endpoint, &map_address) => assert_eq!(result, Ok(None)),
            () = server => unreachable!("the server never returns"),
        }
        sent.load(Ordering::Relaxed)
    }

    #[tokio::test]
    async fn only_a_shortage_makes_an_http_hook_transient() {
        let endpoint = Endpoint { host: "127.0.0.1".into(), port: 1 };
        for (errno, is_transient) in [(rustix::io::Errno::MFILE, true), (rustix::io::Errno::CONNREFUSED, false)] {
            // The error precedes the connection.
            let map_address = |_: SocketAddr| std::io::Result::<SocketAddr>::Err(errno.into());
            let result = get(&HTTPGetAction::default(), &endpoint, &map_address).await;
            assert_eq!(matches!(result, Err(ExecFailure::Transient(_))), is_transient, "{result:?}");
        }
    }

    #[tokio::test]
    async fn http_hook_waits_for_the_response_body() {
        assert_eq!(sent_before_hook_ends("HTTP/1.1 200 OK\r\ncontent-length: 1000\r\n\r\n", 1000).await, 1000);
    }

    #[tokio::test]
    async fn http_hook_skips_an_oversized_body() {
        assert_eq!(sent_before_hook_ends("HTTP/1.1 200 OK\r\ncontent-length: 20000\r\n\r\n", 0).await, 0);
    }
}
