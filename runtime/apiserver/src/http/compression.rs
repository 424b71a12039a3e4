//! Compresses responses for clients that accept gzip.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use hyper::body::Incoming;
use hyper::header::{ACCEPT_ENCODING, CONTENT_ENCODING, HeaderValue, VARY};
use hyper::{HeaderMap, Request};

use crate::http::proxy::FromPod;
use crate::http::respond::{Payload, Response};

/// Minimum size of a body that is compressed. A smaller one fits into a packet anyway.
const MIN_BYTES: usize = 1 << 10;
/// Maximum size of such a body, which limits the time for which a thread of the runtime is busy.
const MAX_BYTES: usize = 4 << 20;

/// An extension of a local request, whose response is never compressed.
#[derive(Clone, Copy)]
pub(crate) struct Disabled;

/// Compresses a complete body if the `request` allows it. Streams, and the responses of pods, stay as they are.
pub(crate) fn compress(request: &HeaderMap, response: &mut Response) {
    let Payload::Whole(Some(body)) = response.body() else { return };
    let is_own = response.extensions().get::<FromPod>().is_none() && !response.headers().contains_key(CONTENT_ENCODING);
    if !is_own || !(MIN_BYTES..=MAX_BYTES).contains(&body.len()) || !accepts_gzip(request) {
        return;
    }

    let mut encoder = GzEncoder::new(Vec::new(), Compression::new(4));
    let Ok(compressed) = encoder.write_all(body).and_then(|()| encoder.finish()) else { return };
    *response.body_mut() = Payload::Whole(Some(compressed.into()));
    response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    response.headers_mut().append(VARY, HeaderValue::from_static("Accept-Encoding"));
}

/// Returns the size up to which the response to a request would be compressed, if it is not streamed.
pub(crate) fn max_bytes(request: &Request<Incoming>) -> usize {
    if request.extensions().get::<Disabled>().is_none() && accepts_gzip(request.headers()) { MAX_BYTES } else { 0 }
}

fn accepts_gzip(request: &HeaderMap) -> bool {
    let values = request.get_all(ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|clause| {
        let mut parts = clause.split(';').map(str::trim);
        let is_gzip = parts.next().is_some_and(|coding| coding.eq_ignore_ascii_case("gzip"));
        is_gzip && parts.find_map(|part| part.strip_prefix("q=")?.parse::<f32>().ok()).is_none_or(|weight| weight > 0.0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weight_of_zero_refuses_gzip() {
        let accepts = |value| accepts_gzip(&HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static(value))]));
        let values = ["gzip", "br, GZIP;q=0.5", "gzip; q=0", "identity", ""];
        assert_eq!(values.map(accepts), [true, true, false, false, false]);
    }
}
