//! The ways in which a pod refers to a module that `husk apply` has stored.

/// The annotation of a pod that maps the paths of its images to digests, as a JSON object.
pub const MODULES_ANNOTATION: &str = "husk.dev/modules";

/// Splits an image name of the form `/PATH@sha256:HEX`. It stands for a stored copy, and is never opened as a path.
pub fn split_stored_name(image: &str) -> Option<(&str, &str)> {
    image.rsplit_once('@').filter(|(path, digest)| path.starts_with('/') && is_digest(digest))
}

fn is_digest(text: &str) -> bool {
    text.strip_prefix("sha256:").is_some_and(|hex| hex.len() == 64 && hex.bytes().all(|it| it.is_ascii_hexdigit()))
}
