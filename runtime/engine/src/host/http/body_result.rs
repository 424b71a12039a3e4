//! Limits the error that a guest passes to `consume-body`. wasmtime-wasi-http keeps it until the guest reads it back, so
//! its text would occupy host memory without a charge.

use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::sync::oneshot;
use wasmtime::StoreContextMut;
use wasmtime::component::{Access, FutureConsumer, FutureReader, Linker, Resource, Source};
use wasmtime_wasi_http::p3::bindings::http::types::{ErrorCode, HostRequestWithStore, HostResponseWithStore};
use wasmtime_wasi_http::p3::{Request, Response};
use wasmtime_wasi_http::{WasiHttp, WasiHttpView};

/// Maximum length of the text of an error, in bytes.
const MAX_TEXT: usize = 256;

type BodyResult = Result<(), ErrorCode>;
type Store<'a, G> = StoreContextMut<'a, G>;

/// Replaces `consume-body` of requests and responses.
pub(crate) fn add_to_linker<G: WasiHttpView + 'static>(linker: &mut Linker<G>) -> wasmtime::Result<()> {
    let mut types = linker.instance("wasi:http/types@0.3.0")?;
    let consume = |mut store: Store<'_, G>, (request, result): (Resource<Request>, FutureReader<BodyResult>)| {
        let result = shortened(&mut store, result)?;
        let access = Access::<G, WasiHttp>::new(store, G::http);
        Ok((<WasiHttp as HostRequestWithStore<G>>::consume_body(access, request, result)?,))
    };
    types.func_wrap("[static]request.consume-body", consume)?;
    let consume = |mut store: Store<'_, G>, (response, result): (Resource<Response>, FutureReader<BodyResult>)| {
        let result = shortened(&mut store, result)?;
        let access = Access::<G, WasiHttp>::new(store, G::http);
        Ok((<WasiHttp as HostResponseWithStore<G>>::consume_body(access, response, result)?,))
    };
    types.func_wrap("[static]response.consume-body", consume)
}

/// Returns a future with the same value, except that the text of an error is cut.
fn shortened<G: WasiHttpView + 'static>(
    store: &mut Store<'_, G>,
    result: FutureReader<BodyResult>,
) -> wasmtime::Result<FutureReader<BodyResult>> {
    let (sender, receiver) = oneshot::channel();
    result.pipe(&mut *store, Shortener(Some(sender)))?;
    FutureReader::new(store, async move { wasmtime::error::Ok(receiver.await.unwrap_or(Ok(()))) })
}

struct Shortener(Option<oneshot::Sender<BodyResult>>);

impl<G: WasiHttpView + 'static> FutureConsumer<G> for Shortener {
    type Item = BodyResult;

    fn poll_consume(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        store: Store<'_, G>,
        mut source: Source<'_, BodyResult>,
        _: bool,
    ) -> Poll<wasmtime::Result<()>> {
        let mut result = None;
        source.read(store, &mut result)?;
        if let Some((mut result, sender)) = result.zip(self.0.take()) {
            if let Some(text) = result.as_mut().err().and_then(text_of) {
                *text = text[..text.floor_char_boundary(MAX_TEXT)].to_owned();
            }
            // The body may have been dropped.
            let _ = sender.send(result);
        }
        Poll::Ready(Ok(()))
    }
}

fn text_of(error: &mut ErrorCode) -> Option<&mut String> {
    match error {
        ErrorCode::DnsError(payload) => payload.rcode.as_mut(),
        ErrorCode::TlsAlertReceived(payload) => payload.alert_message.as_mut(),
        ErrorCode::HttpRequestHeaderSize(Some(field))
        | ErrorCode::HttpRequestTrailerSize(field)
        | ErrorCode::HttpResponseHeaderSize(field)
        | ErrorCode::HttpResponseTrailerSize(field) => field.field_name.as_mut(),
        ErrorCode::HttpResponseTransferCoding(text)
        | ErrorCode::HttpResponseContentCoding(text)
        | ErrorCode::InternalError(text) => text.as_mut(),
        _ => None,
    }
}
