//! The comment lines at the start of an installed bundle's manifest file, and other rules that the import and the agent
//! share.
//!
//! ```text
//! # Pods of the bundle edge (sha256:…), written by `husk bundle import`: the next import overwrites any edits.
//! # husk.dev/config.images default/pump sha256:…
//! # husk.dev/claim ConfigMap/default/settings 1
//! ```

use crate::view;

/// Prefix that distinguishes a file in the directory of bundle pods from one in the static pod directory. It contains a
/// slash, so no real file name starts with it.
pub const BUNDLE_PREFIX: &str = "bundles/";

/// The annotation of a bundle's pod with a digest of the content of its images. It makes a pod with other content a
/// different pod, and is the key under which the image store finds that content.
pub const IMAGES_ANNOTATION: &str = "husk.dev/config.images";
/// The annotation of a pod with a stamp that changes with the data of its ConfigMaps and Secrets.
pub const DATA_ANNOTATION: &str = "husk.dev/config.data";
/// The annotation that names the file of an object other than a static pod.
pub const MANIFEST_ANNOTATION: &str = "husk.dev/manifest";
/// The annotation that holds a digest of the version of that object which was last applied.
pub const DIGEST_ANNOTATION: &str = "husk.dev/manifest-digest";

/// The name of the bundle that `husk card build` writes.
pub const CARD: &str = "card";
/// The resource of the records of releases. The API does not serve it.
pub const RELEASES: &str = "releases.husk.dev";
/// The resource of the definitions that those records refer to. Its prefix makes the store encrypt it.
pub const RELEASE_CONTENTS: &str = "secrets.releases.husk.dev";

const TITLE: &str = "# Pods of the bundle ";
const CLAIM: &str = "# husk.dev/claim ";
const MOVED: &str = "moved";

/// Kinds that are never pruned, because deleting them destroys data or objects that no file defines.
const KEPT_KINDS: [&str; 3] = ["Namespace", "PersistentVolume", "PersistentVolumeClaim"];

/// The standing of a bundle among those that define the same object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The definition with the lowest rank applies.
    Rank(i32),
    /// Another bundle has taken the object over for good.
    Moved,
}

impl Default for Claim {
    fn default() -> Self {
        Self::Rank(0)
    }
}

impl Claim {
    /// Returns the line that records this claim on the object with a [`key`](crate::static_pod::images_key).
    pub fn line(self, key: &str) -> String {
        let key = key.escape_debug();
        match self {
            Self::Rank(rank) => format!("{CLAIM}{key} {rank}\n"),
            Self::Moved => format!("{CLAIM}{key} {MOVED}\n"),
        }
    }
}

/// The lines before the first document of a bundle's file.
#[derive(Clone, Copy, Debug, Default)]
pub struct Head<'a>(&'a str);

impl<'a> Head<'a> {
    /// Returns the head of a text.
    pub fn new(text: &'a str) -> Self {
        Self(text.split("\n---").next().unwrap_or_default())
    }

    /// Returns the lines.
    pub fn as_str(self) -> &'a str {
        self.0
    }

    /// Returns the first line of a file.
    pub fn title(bundle: &str, digest: &str) -> String {
        format!("{TITLE}{bundle} ({digest}), written by `husk bundle import`: the next import overwrites any edits.\n")
    }

    /// Returns the digest of the bundle.
    pub fn bundle_digest(self) -> Option<&'a str> {
        let (_, rest) = self.0.strip_prefix(TITLE)?.split_once('(')?;
        rest.split_once(')').map(|(digest, _)| digest)
    }

    /// Returns the value of [`IMAGES_ANNOTATION`] for a pod or a workload.
    pub fn images_digest(self, key: &str) -> Option<&'a str> {
        let start = images_line(key, "");
        self.0.lines().find_map(|line| line.strip_prefix(&start))
    }

    /// Returns the bundle's claim on an object. A later line replaces an earlier one.
    pub fn claim(self, key: &str) -> Claim {
        let start = format!("{CLAIM}{} ", key.escape_debug());
        match self.0.lines().rev().find_map(|line| line.strip_prefix(&start)) {
            Some(MOVED) => Claim::Moved,
            rank => rank.and_then(|rank| rank.parse().ok()).map(Claim::Rank).unwrap_or_default(),
        }
    }

    /// Returns the text of the file with more lines at the end of this head.
    pub fn extend(text: &str, lines: &str) -> String {
        let (head, documents) = text.split_at(Head::new(text).0.len());
        let lines = String::from_iter(lines.lines().flat_map(|line| ["\n", line]));
        format!("{head}{lines}{documents}")
    }
}

/// Returns the comment line with which a bundle sets the images annotation on the pod `namespace/name` without changing
/// its manifest.
pub fn images_line(pod: &str, digest: &str) -> String {
    format!("# {IMAGES_ANNOTATION} {pod} {digest}")
}

/// Returns the name of a bundle, given the value of a file annotation.
pub fn name_of_file(file: &str) -> Option<&str> {
    file.strip_prefix(BUNDLE_PREFIX)?.strip_suffix(".yaml")
}

/// Returns whether an object stays when its document is removed, because it may hold data.
pub fn is_kept(kind: &str, spec: view::Json<'_>) -> bool {
    let claims = spec.view::<view::StatefulSetSpec>().persistent_volume_claim_retention_policy();
    KEPT_KINDS.contains(&kind) || claims.when_deleted() == "Delete"
}

/// Formats the kind, the namespace and the name of an object for a message.
pub fn describe(kind: &str, namespace: &str, name: &str) -> String {
    let separator = if namespace.is_empty() { "" } else { "/" };
    format!("{kind} {namespace}{separator}{name}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_are_read_only_from_the_head() {
        let documents = format!("---\n{}kind: Pod\n", Claim::Moved.line("default/c"));
        let text = format!("{}{}{documents}", Head::title("edge", "sha256:0"), Claim::Rank(-1).line("default/a"));
        assert_eq!(Head::new(&text).claim("default/a"), Claim::Rank(-1));

        let text = Head::extend(&text, &(Claim::Moved.line("default/a") + &Claim::Rank(2).line("Role/a/b\n---")));
        let head = Head::new(&text);
        assert_eq!(head.bundle_digest(), Some("sha256:0"));
        assert_eq!(head.claim("default/a"), Claim::Moved);
        assert_eq!(head.claim("Role/a/b\n---"), Claim::Rank(2));
        assert_eq!(head.claim("default/c"), Claim::Rank(0));
        assert!(text.ends_with(&documents), "{text}");
    }
}
