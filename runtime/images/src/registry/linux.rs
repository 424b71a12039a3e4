//! Recognizes an image of Linux programs before its layers are downloaded.
//!
//! `docker build` labels an image of modules as Linux too, unless it is given a platform. The result is therefore used
//! only for pods that were not meant for this node.

use serde_json::Value;

use crate::names::NO_LINUX_IMAGES;

/// Size in bytes up to which an image is downloaded, to be certain.
const MAX_INSPECTED_BYTES: u64 = 1 << 20;

/// Fails if the config declares Linux, and neither it nor the manifest mentions Wasm.
pub(super) fn check(manifest: &[u8], config: &[u8], download_bytes: u64) -> Result<(), String> {
    let is_wasm = |word: &[u8]| word.eq_ignore_ascii_case(b"wasm") || word.eq_ignore_ascii_case(b"wasi");
    let mentions_wasm = manifest.windows(4).chain(config.windows(4)).any(is_wasm);
    let is_linux = serde_json::from_slice::<Value>(config).is_ok_and(|config| config["os"] == "linux");
    if !is_linux || mentions_wasm || download_bytes <= MAX_INSPECTED_BYTES {
        return Ok(());
    }

    Err(format!(
        "the image is built for Linux and was not downloaded; {NO_LINUX_IMAGES}; give the pod the node selector \
         `kubernetes.io/os: linux`, or `runtimeClassName: husk` if the image does contain a module"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_sign_of_a_module_permits_the_download() {
        let linux = br#"{"os":"linux","config":{"Entrypoint":["/agent"]}}"#;
        assert!(check(b"{}", linux, 8 << 20).is_err());
        assert!(check(b"{}", linux, 1000).is_ok());
        assert!(check(br#"{"layers":[{"mediaType":"application/wasm"}]}"#, linux, 8 << 20).is_ok());

        for config in [r#"{"os":"linux","history":[{"created_by":"COPY a.wasm /a"}]}"#, "{}", "[]", ""] {
            assert!(check(b"{}", config.as_bytes(), 8 << 20).is_ok(), "{config}");
        }
    }
}
