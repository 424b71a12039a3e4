//! The parts of a response that streams objects.
//!
//! A watch costs little when it is admitted, but each later event is as large as its object. A container therefore waits
//! for memory before each part is built, and pays for the part until it has been sent.

use std::sync::Arc;

use bytes::Bytes;
use hyper::Request;
use hyper::body::Incoming;
use tokio::sync::mpsc;

use super::caller::{Caller, ResponseCharge, Work};
use crate::http::respond::{self, Response};
use crate::status::ApiError;

/// The account for the parts of one response. Clients other than containers neither wait nor pay.
///
/// As an extension of a response, it says that the parts carry their own charges.
#[derive(Clone, Default)]
pub(crate) struct Parts(Option<Arc<Caller>>);

/// The permission to build a part. It must be kept until that part is [charged](Parts::charge).
pub(crate) struct Admission {
    _assumed: Option<ResponseCharge>,
}

struct ChargedPart {
    json: Vec<u8>,
    _charge: ResponseCharge,
}

impl Parts {
    pub(crate) fn for_request(request: &Request<Incoming>) -> Self {
        Self(request.extensions().get::<Arc<Caller>>().cloned())
    }

    /// Waits until there is memory for another part, and fails like a new request if there is none.
    ///
    /// The queue must have room for the part already, so that a client is not refused merely for reading slowly.
    pub(crate) async fn admit(&self) -> Result<Admission, ApiError> {
        let Some(caller) = &self.0 else { return Ok(Admission { _assumed: None }) };

        // Boxed, so that the watches of other clients do not reserve its memory.
        let assumed = Box::pin(caller.admit(Work::Read)).await?;
        Ok(Admission { _assumed: Some(assumed) })
    }

    /// Returns a part that is charged until its last byte is dropped.
    pub(crate) fn charge(&self, mut json: Vec<u8>) -> Bytes {
        let Some(caller) = &self.0 else { return json.into() };

        json.shrink_to_fit();
        let charge = caller.charge(json.len() as u64);
        Bytes::from_owner(ChargedPart { json, _charge: charge })
    }

    /// Returns the response that streams these parts.
    pub(crate) fn response(&self, receiver: mpsc::Receiver<Bytes>) -> Response {
        let mut response = respond::stream("application/json", receiver);
        response.extensions_mut().insert(self.clone());
        response
    }
}

impl AsRef<[u8]> for ChargedPart {
    fn as_ref(&self) -> &[u8] {
        &self.json
    }
}
