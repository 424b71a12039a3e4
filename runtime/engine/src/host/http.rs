//! `wasi:http`: its types, and outgoing requests.

#[cfg(feature = "wasi-p3-runtime")]
pub(crate) mod body_result;
mod client;
mod connect;
pub(crate) mod io;
mod secured;

use std::any::Any;
use std::pin::Pin;

use hyper::HeaderMap;
use wasmtime::component::ResourceTable;
use wasmtime_wasi::runtime::poll_noop;
use wasmtime_wasi_http::p2::bindings::http::types::Method;
use wasmtime_wasi_http::p2::body::HostOutgoingBody;
use wasmtime_wasi_http::p2::types::{
    HostFutureIncomingResponse, HostIncomingResponse, HostOutgoingRequest, HostOutgoingResponse,
};
use wasmtime_wasi_http::{FieldMap, WasiHttpCtx, WasiHttpCtxView};

pub(crate) use self::client::Outbound;

/// Maximum size of the request line and headers of a message, in bytes.
pub(crate) const MAX_HEAD: usize = 64 << 10;
/// Maximum size of one write to a body. Two of them can be queued.
const BODY_CHUNK: usize = 32 << 10;
/// Bytes that a header occupies in addition to its name and value.
const HEADER_OVERHEAD: usize = 128;

/// The `wasi:http` state of one instance.
pub(crate) struct State {
    context: WasiHttpCtx,
    outbound: Outbound,
}

impl State {
    pub(crate) fn new(outbound: Outbound) -> Self {
        let mut context = WasiHttpCtx::new();
        context.set_field_size_limit(MAX_HEAD);
        Self { context, outbound }
    }

    /// Returns the state in the form that wasmtime-wasi-http uses.
    pub(crate) fn view<'a>(&'a mut self, table: &'a mut ResourceTable) -> WasiHttpCtxView<'a> {
        WasiHttpCtxView { ctx: &mut self.context, hooks: &mut self.outbound, table }
    }
}

/// Returns the host memory behind an entry of a resource table, or 0 if it does not belong to `wasi:http`.
pub(crate) fn held_bytes(resource: &mut dyn Any) -> u64 {
    let body = |has_body: bool| if has_body { 2 * BODY_CHUNK } else { 0 };
    #[cfg(feature = "wasi-p3-runtime")]
    if let Some(request) = resource.downcast_ref::<wasmtime_wasi_http::p3::Request>() {
        let texts = [
            Some(request.method.as_str()),
            request.authority.as_ref().map(|text| text.as_str()),
            request.path_with_query.as_ref().map(|text| text.as_str()),
        ];
        return (texts.into_iter().flatten().map(str::len).sum::<usize>() + header_bytes(&request.headers)) as u64;
    } else if let Some(response) = resource.downcast_ref::<wasmtime_wasi_http::p3::Response>() {
        return header_bytes(&response.headers) as u64;
    }
    let bytes = if let Some(fields) = resource.downcast_ref::<FieldMap>() {
        header_bytes(fields)
    } else if let Some(request) = resource.downcast_ref::<HostOutgoingRequest>() {
        let method = if let Method::Other(method) = &request.method { Some(method) } else { None };
        let texts = [method, request.authority.as_ref(), request.path_with_query.as_ref()];
        let texts: usize = texts.into_iter().flatten().map(String::len).sum();
        texts + header_bytes(&request.headers) + body(request.body.is_some())
    } else if let Some(response) = resource.downcast_ref::<HostOutgoingResponse>() {
        header_bytes(&response.headers) + body(response.body.is_some())
    } else if let Some(response) = resource.downcast_ref::<HostIncomingResponse>() {
        header_bytes(&response.headers)
    } else if let Some(response) = resource.downcast_mut::<HostFutureIncomingResponse>() {
        if let HostFutureIncomingResponse::Pending(task) = response
            && task.is_finished()
            && let Some(result) = poll_noop(Pin::new(task))
        {
            *response = HostFutureIncomingResponse::Ready(result);
        }
        // A request in progress has its own charge.
        match response {
            HostFutureIncomingResponse::Ready(Ok((response, _))) => header_bytes(response.headers()),
            _ => 0,
        }
    } else {
        body(resource.is::<HostOutgoingBody>())
    };
    bytes as u64
}

fn header_bytes(headers: &HeaderMap) -> usize {
    headers.iter().map(|(name, value)| name.as_str().len() + value.len() + HEADER_OVERHEAD).sum()
}
