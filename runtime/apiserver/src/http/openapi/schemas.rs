//! The generated OpenAPI schemas, `schema/openapi.txt.gz`. They are decompressed for each request.
//!
//! Each line has the name of a schema, then `API_VERSION/KIND` or `-`, then the schema as JSON.

use std::io::Read as _;

use flate2::bufread::GzDecoder;

use crate::resource::Resource;

/// The compressed schemas.
pub(super) const COMPRESSED: &[u8] = include_bytes!("../../../schema/openapi.txt.gz");

/// Text that precedes the name of a referenced schema.
const REFERENCE: &str = "\"#/components/schemas/";

/// Appends the schemas of the resources and of all types that they contain, as the members of a JSON object.
pub(super) fn append(resources: &[&Resource], json: &mut String) {
    let mut text = String::new();
    // The data is a constant that the tests decompress.
    let _ = GzDecoder::new(COMPRESSED).read_to_string(&mut text);
    let kinds: Vec<String> = resources.iter().flat_map(|resource| kinds(resource)).collect();
    let (mut unused, mut pending) = (Vec::new(), Vec::new());
    for (name, rest) in text.lines().filter_map(|line| line.split_once(' ')) {
        let (kind, schema) = rest.split_once(' ').unwrap_or_default();
        let list = if kinds.iter().any(|served| served == kind) { &mut pending } else { &mut unused };
        list.push((name, schema));
    }
    let mut separator = "";
    while let Some((name, schema)) = pending.pop() {
        json.extend([separator, "\"", name, "\":", schema]);
        separator = ",";
        for (referenced, _) in schema.split(REFERENCE).skip(1).filter_map(|rest| rest.split_once('"')) {
            if let Some(index) = unused.iter().position(|(name, _)| *name == referenced) {
                pending.push(unused.swap_remove(index));
            }
        }
    }
}

/// Returns `API_VERSION/KIND` of a resource and of its subresources.
fn kinds(resource: &Resource) -> impl Iterator<Item = String> {
    let own = (resource.group, resource.version, resource.kind);
    let all = resource.subresources.iter().filter_map(|subresource| subresource.kind).chain([own]);
    all.map(|(group, version, kind)| format!("{group}/{version}/{kind}").trim_start_matches('/').to_owned())
}
