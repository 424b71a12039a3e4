//! Content negotiation.

use crate::status::ApiError;

/// A response format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    /// The object as JSON.
    Json,
    /// The object as YAML, which is served as JSON text.
    Yaml,
    /// A table.
    Table,
    /// Metadata only.
    Metadata,
}

/// Returns the first supported format in an `Accept` header.
pub(crate) fn form(accept: Option<&str>) -> Result<Form, ApiError> {
    first_form(accept, |_| true)
}

/// Like [`form`], for a kind that has no table, such as a review.
pub(crate) fn form_without_table(accept: Option<&str>) -> Result<Form, ApiError> {
    first_form(accept, |form| *form != Form::Table)
}

fn first_form(accept: Option<&str>, is_offered: fn(&Form) -> bool) -> Result<Form, ApiError> {
    let Some(accept) = accept.filter(|accept| !accept.trim().is_empty()) else { return Ok(Form::Json) };
    accept.split(',').filter_map(parse_media_range).find(is_offered).ok_or_else(ApiError::not_acceptable)
}

fn parse_media_range(clause: &str) -> Option<Form> {
    let mut parts = clause.split(';').map(str::trim);
    let media_type = parts.next()?;
    let mut kind = "";
    for part in parts {
        match part.split_once('=') {
            Some(("as", value)) => kind = value,
            Some(("g", group)) if group != "meta.k8s.io" => return None,
            Some(("v", version)) if !matches!(version, "v1" | "v1beta1") => return None,
            _ => {}
        }
    }
    match (media_type, kind) {
        ("application/json" | "application/*" | "*/*", "") => Some(Form::Json),
        ("application/yaml", "") => Some(Form::Yaml),
        ("application/json", "Table") => Some(Form::Table),
        ("application/json", "PartialObjectMetadata" | "PartialObjectMetadataList") => Some(Form::Metadata),
        _ => None,
    }
}

/// Returns whether the client accepts aggregated discovery. A client that receives a format it did not request silently
/// finds no resources.
pub(crate) fn accepts_aggregated_discovery(accept: Option<&str>) -> bool {
    accept.into_iter().flat_map(|accept| accept.split(',')).any(|clause| {
        let has = |wanted: &str| clause.split(';').any(|part| part.trim() == wanted);
        has("application/json") && has("g=apidiscovery.k8s.io") && has("v=v2") && has("as=APIGroupDiscoveryList")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_supported_format_is_chosen() {
        let kubectl = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json";
        assert_eq!(form(Some(kubectl)), Ok(Form::Table));
        assert_eq!(form(Some("application/vnd.kubernetes.protobuf,application/json")), Ok(Form::Json));
        assert_eq!(form(Some("application/json;as=Table;v=v9;g=meta.k8s.io, */*")), Ok(Form::Json));
        assert_eq!(form(None), Ok(Form::Json));
        assert_eq!(form(Some("text/html")).map_err(|error| error.code), Err(406));
        let metadata = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
        assert_eq!(form(Some(metadata)), Ok(Form::Metadata));
    }

    #[test]
    fn aggregated_discovery_requires_v2() {
        let accept = |version: &str| {
            format!("application/json;g=apidiscovery.k8s.io;v={version};as=APIGroupDiscoveryList,application/json")
        };
        assert!(accepts_aggregated_discovery(Some(&accept("v2"))));
        assert!(!accepts_aggregated_discovery(Some(&accept("v2beta1"))));
        assert!(!accepts_aggregated_discovery(None));
    }
}
