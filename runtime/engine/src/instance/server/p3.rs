//! The `wasi:http/handler` export of WASI 0.3.

use std::future::poll_fn;

use http_body_util::BodyExt as _;
use hyper::header::HOST;
use hyper::http::uri::{Authority, Scheme};
use tokio::sync::oneshot;
use wasmtime::Store;
use wasmtime_wasi_http::p3::Request;
use wasmtime_wasi_http::p3::bindings::Service;
use wasmtime_wasi_http::{WasiBody, WasiHttpView as _};

use crate::host::guest::Guest;

/// Handles one request, and passes the response or the guest's error to `respond`. Returns when the response's body has
/// been dropped and the guest's tasks have ended.
pub(crate) async fn call(
    service: &Service,
    store: &mut Store<Guest>,
    request: hyper::Request<WasiBody>,
    respond: impl FnOnce(Result<hyper::Response<WasiBody>, String>) + Send,
) -> wasmtime::Result<()> {
    let host = request.headers().get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    // The future reports whether the guest has processed the request's body, which does not affect the response.
    let (mut request, _) = Request::from_http(store.data_mut().http().hooks, request);
    request.scheme = Some(Scheme::HTTP);
    request.authority = request.authority.or(host);
    store
        .run_concurrent(async move |accessor| {
            let response = match service.handle(accessor, request).await? {
                Ok(response) => response,
                Err(code) => {
                    respond(Err(code.to_string()));
                    return Ok(());
                }
            };
            // Both channels close when the body is dropped.
            let ((for_guest, sent), (for_host, dropped)) = (oneshot::channel::<()>(), oneshot::channel::<()>());
            let transmission = async move { sent.await.or(Ok(())) };
            let response = accessor.with(|store| response.into_http(store, transmission))?;
            let senders = (for_guest, for_host);
            let hold_senders = move |error| {
                let _ = &senders;
                error
            };
            respond(Ok(response.map(|body| body.map_err(hold_senders).boxed_unsync())));
            let _ = dropped.await;
            poll_fn(|context| accessor.poll_no_interesting_tasks(context)).await;
            Ok(())
        })
        .await?
}
