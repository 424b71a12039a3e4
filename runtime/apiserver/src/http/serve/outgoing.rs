//! The body of a response as it is sent.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};

use super::http2::Lease;
use crate::http::respond::{Payload, Response};

/// Maximum size of the frames of a leased body. The lease ends with the last, so that the bytes that a stream still
/// buffers without one are few.
const FRAME_BYTES: usize = 16 << 10;

/// An extension of a streamed response whose source can fail. Unless it is set before the stream ends, the client sees
/// an error in place of the end of the body.
#[derive(Clone, Default)]
pub(crate) struct Completion(Arc<AtomicBool>);

impl Completion {
    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::Release);
    }
}

/// A [`Payload`] that can fail.
pub(super) struct Outgoing {
    payload: Payload,
    /// The unsent part of the payload's current frame.
    rest: Bytes,
    completion: Option<Completion>,
    lease: Option<Lease>,
}

impl Outgoing {
    pub(super) fn wrap(mut response: Response, lease: Option<Lease>) -> hyper::Response<Self> {
        let completion = response.extensions_mut().remove();
        response.map(|payload| Self { payload, rest: Bytes::new(), completion, lease })
    }
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        while self.rest.is_empty() {
            let Some(Ok(frame)) = ready!(Pin::new(&mut self.payload).poll_frame(context)) else {
                let is_cut = self.completion.as_ref().is_some_and(|completion| !completion.0.load(Ordering::Acquire));
                return Poll::Ready(is_cut.then(|| Err(io::ErrorKind::UnexpectedEof.into())));
            };
            self.rest = frame.into_data().unwrap_or_default();
        }

        let mut length = self.rest.len();
        if let Some(lease) = &self.lease {
            lease.session.check()?;
            length = length.min(FRAME_BYTES);
        }
        let frame = self.rest.split_to(length);
        // The last frame would keep the whole buffer alive after the lease has ended.
        let is_tail = self.lease.is_some() && self.rest.is_empty();
        if self.rest.is_empty() {
            self.rest = Bytes::new();
        }
        Poll::Ready(Some(Ok(Frame::data(if is_tail { Bytes::copy_from_slice(&frame) } else { frame }))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.payload.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let remaining = self.payload.size_hint().exact().map(|bytes| bytes + self.rest.len() as u64);
        remaining.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
