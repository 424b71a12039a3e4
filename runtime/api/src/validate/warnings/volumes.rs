//! Warnings about volumes. The deprecated volume types need none, because Husk rejects them.

use std::fmt;

use serde_json::Map;

use super::{Field, MAX_COMPARED, Quoted, Warnings};

/// The fields that supply files to a volume, and their names in a warning.
const SOURCES: [(&str, &str); 5] = [
    ("configMap", "ConfigMap"),
    ("secret", "Secret"),
    ("downwardAPI", "DownwardAPI"),
    ("serviceAccountToken", "ServiceAccountToken"),
    ("clusterTrustBundle", "ClusterTrustBundle"),
];

/// The origin of a file.
#[derive(Clone, Copy)]
struct Source<'a> {
    kind: &'static str,
    name: Option<&'a str>,
}

impl fmt::Display for Source<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind)?;
        self.name.map_or(Ok(()), |name| write!(f, " {}", Quoted(name)))
    }
}

pub(super) fn check(spec: &Field<'_>, warnings: &mut Warnings) {
    for volume in &spec.list("volumes") {
        claim_size(&volume.get("ephemeral.volumeClaimTemplate"), warnings);

        let mut files = Vec::new();
        add_files(volume, &mut files);
        for projection in &volume.list("projected.sources") {
            if projection.value.as_object().is_none_or(Map::is_empty) {
                let name = Quoted(volume.text("name"));
                warnings.add_text(projection, format_args!("volume {name} (Projected) has no sources provided"));
            }
            add_files(projection, &mut files);
        }

        files.truncate(MAX_COMPARED);
        overlapping_paths(volume, &files, warnings);
    }
}

/// Checks the size of a claim or of a claim template.
pub(super) fn claim_size(claim: &Field<'_>, warnings: &mut Warnings) {
    for list in ["spec.resources.requests", "spec.resources.limits"] {
        warnings.fractional_bytes(&claim.get(list).entry("storage"));
    }
}

/// Adds the paths that a volume or a projection specifies.
fn add_files<'a>(parent: &Field<'a>, files: &mut Vec<(&'a str, Source<'a>)>) {
    for (field, kind) in SOURCES {
        let source = parent.get(field);
        let value = source.value;
        let name = ["name", "secretName", "signerName"].into_iter().find_map(|key| value[key].as_str());

        // A token or a trust bundle is a single file.
        for file in source.list("items").iter().chain([&source]) {
            let path = file.text("path").trim_end_matches('/');
            if !path.is_empty() {
                files.push((path, Source { kind, name }));
            }
        }
    }
}

fn overlapping_paths(volume: &Field<'_>, files: &[(&str, Source<'_>)], warnings: &mut Warnings) {
    let name = Quoted(volume.text("name"));
    let is_projected = volume.has("projected");
    let mut add = |kind: &dyn fmt::Display, paths: fmt::Arguments<'_>| {
        warnings.add_text(volume, format_args!("volume {name} ({kind}): overlapping paths: {paths}"));
    };

    for (index, (path, source)) in files.iter().enumerate() {
        let earlier = files[..index].iter();
        for (other, origin) in earlier.filter(|(other, _)| is_within(path, other) || is_within(other, path)) {
            if is_projected {
                add(&"Projected", format_args!("{} ({source}) with {} ({origin})", Quoted(path), Quoted(other)));
            } else {
                add(source, format_args!("{} with {}", Quoted(path), Quoted(other)));
            }
        }
    }
}

/// Returns whether `path` is `directory` or lies below it.
fn is_within(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
