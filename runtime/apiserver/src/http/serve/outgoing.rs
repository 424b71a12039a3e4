//! The body of a response as it is sent.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};

use super::caller::ResponseCharge;
use super::http2::Lease;
use super::parts::Parts;
use crate::http::respond::{Payload, Response};

/// Maximum size of the frames of a body with a lease or a charge. Those end with the last frame, so that the bytes that
/// are still buffered without them are few.
const FRAME_BYTES: usize = 16 << 10;
/// Number of parts that a streamed response has in memory: one is being sent, one is queued, and one is being written.
const STREAMED_PARTS: u64 = 3;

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
    charge: Option<ResponseCharge>,
    /// Number of parts that `charge` stands for, each as large as the current one.
    charged_parts: u64,
}

impl Outgoing {
    pub(super) fn wrap(
        mut response: Response,
        lease: Option<Lease>,
        mut charge: Option<ResponseCharge>,
    ) -> hyper::Response<Self> {
        if let Some(charge) = &mut charge {
            charge.set(response.body().size_hint().lower());
        }

        let charged_parts = match response.body() {
            Payload::Whole(_) => 1,
            Payload::Stream(_) if response.extensions().get::<Parts>().is_some() => 0,
            Payload::Stream(_) => STREAMED_PARTS,
        };

        let completion = response.extensions_mut().remove();
        response.map(|payload| Self { payload, rest: Bytes::new(), completion, lease, charge, charged_parts })
    }

    /// Returns the payload's next part, and updates the charge. A stream that waits for its source holds nothing.
    fn poll_part(&mut self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let frame = Pin::new(&mut self.payload).poll_frame(context);
        let part = frame.map(|frame| Some(frame?.ok()?.into_data().unwrap_or_default()));

        if let Some(charge) = &mut self.charge {
            charge.set(if let Poll::Ready(Some(part)) = &part { self.charged_parts * part.len() as u64 } else { 0 });
        }
        part
    }
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        while self.rest.is_empty() {
            let Some(part) = ready!(self.poll_part(context)) else {
                let is_cut = self.completion.as_ref().is_some_and(|completion| !completion.0.load(Ordering::Acquire));
                return Poll::Ready(is_cut.then(|| Err(io::ErrorKind::UnexpectedEof.into())));
            };
            self.rest = part;
        }

        if let Some(lease) = &self.lease {
            lease.session.check()?;
        }

        let is_counted = self.lease.is_some() || self.charge.is_some();
        let length = if is_counted { self.rest.len().min(FRAME_BYTES) } else { self.rest.len() };
        let frame = self.rest.split_to(length);
        // The last frame would keep the whole buffer alive after it has ceased to count.
        let is_tail = is_counted && self.rest.is_empty();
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
