//! The join tokens of k0s, which are bootstrap kubeconfigs, compressed with gzip and encoded in Base64.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use flate2::read::GzDecoder;
use husk_util::read_limited;

/// The start of every gzip stream in Base64.
const PREFIX: &str = "H4sI";
/// Maximum size of the kubeconfig in bytes.
const MAX_BYTES: u64 = 1 << 20;
/// The user in the token for a new controller, which leads to another server.
const CONTROLLER: &[u8] = b"controller-bootstrap";

/// Returns whether a text starts like a token.
pub fn is_k0s_token(text: &str) -> bool {
    text.trim_start().starts_with(PREFIX)
}

/// Returns the kubeconfig in a token, which may be wrapped over several lines.
pub(crate) fn decode(token: &str) -> Result<Vec<u8>, String> {
    let remedy = "create one with `k0s token create --role worker`";
    let compressed = BASE64_STANDARD.decode(token.split_whitespace().collect::<String>()).ok();
    let kubeconfig = compressed.and_then(|bytes| read_limited(GzDecoder::new(&bytes[..]), MAX_BYTES).ok());

    match kubeconfig {
        None => Err(format!("the k0s token is incomplete or damaged; {remedy}")),
        Some(text) if text.windows(CONTROLLER.len()).any(|part| part == CONTROLLER) => {
            Err(format!("the k0s token is for a controller; {remedy}"))
        }
        Some(text) => Ok(text),
    }
}
