//! Runs the instances that handle a server container's requests.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use husk_core::io::{Outcome, Trap};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::{CONTENT_TYPE, HOST, HeaderValue, RETRY_AFTER, USER_AGENT};
use hyper::{Request, Response, StatusCode};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use wasmtime::Store;
use wasmtime_wasi_http::p2::bindings::http::types::Scheme;
use wasmtime_wasi_http::{Error, WasiBody, WasiHttpView as _};

use super::connection::Shared;
use super::export::{Exports, Handler};
use super::pool::PooledHandler;
use crate::host::guest::{Guest, StateView as _};
use crate::host::http::io::IdleTimeout;
use crate::host::stdio::{Sink as _, Stdio};
use crate::instance::context::{ExecContext, GuestParts, ServerParts};
use crate::instance::outcome::Ended;

/// Maximum time that a request waits for a free instance.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time that a client may stall while it sends or receives a body.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum time that an instance may run after its response has ended.
const LINGER_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of characters of a request's path in a log line or an event.
const MAX_SHOWN_PATH: usize = 128;

/// The instances of one server container.
pub(super) struct Instances {
    pub(super) context: Arc<ExecContext>,
    handler: Handler,
    pooled: OnceLock<Arc<PooledHandler>>,
    parts: ServerParts,
    /// One permit per request that may run concurrently.
    slots: Arc<Semaphore>,
    /// An additional slot for probes, so that slow clients cannot get the container restarted.
    probe_slot: Arc<Semaphore>,
    /// Recent peak memory of one instance, in bytes.
    footprint: AtomicU64,
    /// Instances that may handle another request.
    idle: Mutex<Vec<Instance>>,
    /// Closes when the server's main future ends, which cancels all its tasks.
    running: watch::Receiver<()>,
    /// Closes when the last task has released its resources. Must be the last field.
    _alive: mpsc::Sender<()>,
}

struct Instance {
    store: Store<Guest>,
    exports: Exports,
    /// Number of requests that the instance has handled.
    requests: u32,
    /// The instance's slot in the pool. Must be dropped after `store`.
    _slot: Option<OwnedSemaphorePermit>,
}

type ResponseSender = oneshot::Sender<Result<Response<WasiBody>, String>>;

impl Instances {
    pub(super) fn new(
        context: Arc<ExecContext>,
        handler: Handler,
        parts: ServerParts,
        running: watch::Receiver<()>,
        alive: mpsc::Sender<()>,
    ) -> Self {
        let slots = Arc::new(Semaphore::new((context.server.concurrency.get() as usize).min(Semaphore::MAX_PERMITS)));
        Self {
            context,
            handler,
            pooled: OnceLock::new(),
            parts,
            slots,
            probe_slot: Arc::new(Semaphore::new(1)),
            footprint: 0.into(),
            idle: Mutex::default(),
            running,
            _alive: alive,
        }
    }

    /// Creates the first instance, so that a component that cannot be instantiated fails like any other container.
    pub(super) async fn warm_up(&self) -> Result<(), Ended> {
        let instance = self.instantiate().await?;
        self.record_footprint(&instance);
        self.idle().push(instance);
        // Instances that are reused would occupy their slots while they are idle.
        if self.context.server.requests_per_instance.get() == 1 {
            let (handler, engine) = (self.handler.clone(), self.context.engine.clone());
            if let Some(pooled) = self.context.engine.blocking(move || handler.pooled(&engine.pools)).await {
                self.pooled.get_or_init(|| pooled);
            }
        }
        Ok(())
    }

    /// Runs a task on the container's CPU share, until it completes or the container ends.
    pub(super) fn spawn(self: &Arc<Self>, work: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let this = self.clone();
        self.context.engine.spawn(async move {
            let mut running = this.running.clone();
            tokio::select! {
                biased;
                _ = running.changed() => {}
                () = this.context.sched_entity.run(work) => {}
            }
        });
    }

    /// Waits until no request is being handled.
    pub(super) async fn wait_until_idle(&self) {
        // The semaphore is never closed.
        let _ = self.slots.acquire_many(self.context.server.concurrency.get()).await;
    }

    /// Handles a request. Dropping the future, as happens when the client disconnects, terminates its instance.
    /// `is_from_node` specifies that the request can be a probe.
    pub(super) async fn respond(
        self: Arc<Self>,
        mut request: Request<Incoming>,
        is_from_node: bool,
        task: Arc<Shared>,
    ) -> Response<WasiBody> {
        if request.uri().authority().is_none() {
            match request.headers().get(HOST).map(HeaderValue::to_str) {
                Some(Ok(_)) => {}
                // HTTP/1.0 has no `Host` header, but `wasi:http` requires an authority.
                None if request.version() == hyper::Version::HTTP_10 => {
                    request.headers_mut().insert(HOST, HeaderValue::from_static("localhost"));
                }
                _ => return plain(StatusCode::BAD_REQUEST, "the Host header is missing or invalid\n"),
            }
        }
        let agent = request.headers().get(USER_AGENT).map(HeaderValue::as_bytes);
        let is_probe = is_from_node && agent.is_some_and(|agent| agent.starts_with(b"kube-"));
        let slot = tokio::select! {
            biased;
            slot = self.acquire_slot() => slot,
            slot = self.probe_slot.clone().acquire_owned(), if is_probe => slot.ok(),
        };
        let Some(slot) = slot else {
            let message = format_args!(
                "responding 503 to requests that waited {QUEUE_TIMEOUT:?} for a free instance; raise the container's \
                 CPU or memory limit, or the annotation husk.dev/http-concurrency"
            );
            self.context.interface.network.warn("NetworkOverloaded", message);
            let mut response = plain(StatusCode::SERVICE_UNAVAILABLE, "the server is overloaded\n");
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
            return response;
        };
        let ((sender, response), (completion, completed)) = (oneshot::channel(), oneshot::channel());
        let has_failed = Arc::new(AtomicBool::new(false));
        let (this, failure_flag) = (self.clone(), has_failed.clone());
        task.start(Box::pin(async move {
            this.handle(request, sender, completed, &failure_flag).await;
            drop(slot);
        }));
        match response.await {
            Ok(Ok(response)) => {
                response.map(|body| ResponseBody { body, has_failed, completion: Some(completion) }.boxed_unsync())
            }
            Ok(Err(_)) | Err(_) => {
                // Let the instance finish, so that it logs the cause.
                let _ = completion.send(());
                plain(StatusCode::INTERNAL_SERVER_ERROR, "the handler failed; see the container's log\n")
            }
        }
    }

    /// Waits for the right to run an instance. Instances share half of the memory limit, so a large one occupies
    /// several slots. The other half is for connections and for growth.
    async fn acquire_slot(&self) -> Option<OwnedSemaphorePermit> {
        let slots = self.context.server.concurrency.get();
        let fitting = self.context.memory.effective_limit() / 2 / self.footprint.load(Ordering::Relaxed).max(1);
        let weight = slots.div_ceil(u32::try_from(fitting).unwrap_or(u32::MAX).max(1));
        match self.slots.clone().try_acquire_many_owned(weight) {
            Ok(slot) => Some(slot),
            Err(_) => {
                tokio::time::timeout(QUEUE_TIMEOUT, self.slots.clone().acquire_many_owned(weight)).await.ok()?.ok()
            }
        }
    }

    /// Runs the handler for one request. `completed` receives a value when the response has ended, and closes without
    /// one if the client has gone.
    async fn handle(
        &self,
        request: Request<Incoming>,
        response: ResponseSender,
        completed: oneshot::Receiver<()>,
        has_failed: &AtomicBool,
    ) {
        let (method, uri) = (request.method().clone(), request.uri().clone());
        let report = |cause: &str| {
            let path: String = uri.path().chars().take(MAX_SHOWN_PATH).collect();
            let method: String = method.as_str().chars().take(MAX_SHOWN_PATH).collect();
            self.parts.stderr.write(format!("husk: {method} {path} failed: {cause}\n").into());
            let cause = cause.lines().next().unwrap_or_default();
            let message = format_args!("{method} {path} failed: {cause}; see the container's log");
            self.context.interface.network.warn("RequestFailed", message);
        };
        let reused = self.idle().pop();
        let mut instance = match reused {
            Some(instance) => instance,
            None => match self.instantiate().await {
                Ok(instance) => instance,
                Err(ended) => return report(&describe(&ended)),
            },
        };
        // The guest's verdict: `None` until it sets the response, then the error code if it reports one.
        let verdict = Arc::new(Mutex::new(None));
        let call = call(&mut instance, request, response, verdict.clone());
        let result = tokio::select! {
            biased;
            result = call => result,
            is_overdue = wait_for_cancellation(completed) => {
                if is_overdue {
                    report(&format!("the handler was still running {LINGER_TIMEOUT:?} after its response"));
                }
                return;
            }
        };
        let result = match result {
            Ok(()) => Ok(()),
            Err(error) => Err(self.ended(error).await),
        };
        let verdict = verdict.lock().unwrap_or_else(PoisonError::into_inner).take();
        match (result, verdict) {
            (Ok(()), Some(None)) => {
                self.record_footprint(&instance);
                instance.requests += 1;
                if instance.requests < self.context.server.requests_per_instance.get() {
                    self.idle().push(instance);
                }
            }
            (Ok(()), Some(Some(code))) => report(&format!("the handler reported {code}")),
            (Ok(()), None) => report("the handler returned without a response"),
            (Err(ended), Some(None)) if ended.outcome == Outcome::Code(0) => {}
            (Err(ended), _) => {
                // This precedes the drop of the instance, which ends the body.
                has_failed.store(true, Ordering::Release);
                if ended.outcome == Outcome::Trap(Trap::OutOfMemory) {
                    self.record_footprint(&instance);
                    self.idle().clear();
                }
                report(&describe(&ended));
            }
        }
    }

    async fn instantiate(&self) -> Result<Instance, Ended> {
        let ServerParts { argv, stdout, stderr, ready, stop, directories, .. } = &self.parts;
        let (stdout, stderr) = (stdout.clone(), stderr.clone());
        let stdio = Stdio { stdin: None, stdout, stderr, is_terminal: self.context.config.tty };
        let guest =
            self.context.guest(GuestParts { argv, stdio, signals: Arc::default(), ready: ready.clone(), directories });
        let instantiate = async {
            let (handler, slot) = match self.pooled.get().map(|pooled| (pooled, pooled.reserve())) {
                Some((pooled, Some(slot))) => (&pooled.exports, Some(slot)),
                _ => (&self.handler.exports, None),
            };
            let mut store = self.context.store(handler.engine(), guest?, stop.clone())?;
            let exports = handler.instantiate(&mut store).await?;
            Ok(Instance { store, exports, requests: 0, _slot: slot })
        };
        match instantiate.await {
            Ok(instance) => Ok(instance),
            Err(error) => Err(self.ended(error).await),
        }
    }

    async fn ended(&self, error: wasmtime::Error) -> Ended {
        Ended::from_error(error, &self.context.engine, &self.parts.debug_info).await
    }

    /// Updates the footprint, which follows an increase at once and a decrease slowly.
    fn record_footprint(&self, instance: &Instance) {
        let previous = self.footprint.load(Ordering::Relaxed);
        self.footprint.store(
            instance.store.data().state().meter.charged_bytes().max(previous - previous / 16),
            Ordering::Relaxed,
        );
    }

    fn idle(&self) -> std::sync::MutexGuard<'_, Vec<Instance>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn call(
    Instance { store, exports, .. }: &mut Instance,
    request: Request<Incoming>,
    response: ResponseSender,
    verdict: Arc<Mutex<Option<Option<String>>>>,
) -> wasmtime::Result<()> {
    let request = request.map(|body| IdleTimeout::new(body, STALL_TIMEOUT));
    let respond = move |result: Result<Response<WasiBody>, String>| {
        *verdict.lock().unwrap_or_else(PoisonError::into_inner) = Some(result.as_ref().err().cloned());
        // The client may have gone.
        let _ = response.send(result);
    };
    match exports {
        Exports::P2(proxy) => {
            let mut http = store.data_mut().http();
            let request = http.new_incoming_request(Scheme::Http, request)?;
            let outparam = http
                .new_response_outparam_from_callback(move |result| respond(result.map_err(|code| code.to_string())))?;
            proxy.wasi_http_incoming_handler().call_handle(store, request, outparam).await
        }
        #[cfg(feature = "wasi-p3")]
        Exports::P3(service) => super::p3::call(service, store, request.map(|body| body.boxed_unsync()), respond).await,
    }
}

/// Waits until an instance must be terminated. Returns `true` if it outlived its response by too long, and `false` if
/// the client has gone before the response began.
async fn wait_for_cancellation(completed: oneshot::Receiver<()>) -> bool {
    let has_responded = completed.await.is_ok();
    if has_responded {
        tokio::time::sleep(LINGER_TIMEOUT).await;
    }
    has_responded
}

fn describe(ended: &Ended) -> String {
    ended.detail.clone().unwrap_or_else(|| format!("the handler exited with code {}", ended.outcome.exit_code()))
}

fn plain(status: StatusCode, text: &'static str) -> Response<WasiBody> {
    let mut response =
        Response::new(Full::new(Bytes::from_static(text.as_bytes())).map_err(Error::from).boxed_unsync());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}

/// A guest's response body. It fails if the instance does, so that a truncated body does not appear complete.
struct ResponseBody {
    body: WasiBody,
    has_failed: Arc<AtomicBool>,
    completion: Option<oneshot::Sender<()>>,
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let failure = || self.has_failed.load(Ordering::Acquire).then_some(Err(Error::HttpResponseIncomplete));
        Poll::Ready(frame.or_else(failure))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        // The instance may have finished.
        let _ = self.completion.take().map(|completion| completion.send(()));
    }
}
