//! Parsing and canonicalization of the quantities in API objects.

use husk_core::quantity::Quantity;
use husk_core::spec::ResourceList;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Written;
use std::collections::BTreeMap;

use crate::view::{Json, Map};

/// Parses a quantity. Returns `None` if `text` is not valid.
pub(crate) fn parse(text: &str) -> Option<Quantity> {
    Quantity::parse(text).ok()
}

/// Returns the value of a quantity field that was validated during decoding, or zero if it is invalid.
pub(crate) fn parse_or_zero(written: &Written) -> Quantity {
    parse(&written.0).unwrap_or_default()
}

/// Parses all quantities of a `limits` or `requests` map.
pub(crate) fn list(written: Option<&BTreeMap<String, Written>>) -> ResourceList {
    written.into_iter().flatten().map(|(name, amount)| (name.clone(), parse_or_zero(amount))).collect()
}

/// Like [`list`], for a view.
pub(crate) fn from_view<'a>(written: Map<'a, Json<'a>>) -> ResourceList {
    let mut list = ResourceList::new();
    list.extend(written.iter().map(|(name, amount)| (name.to_owned(), amount.quantity().unwrap_or_default())));
    list
}

/// Rounds the quantity up to milli-units and rewrites it in canonical form. An invalid quantity is left unchanged.
pub(crate) fn round_to_milli(written: &mut Written) {
    if let Some(amount) = parse(&written.0) {
        written.0 = amount.in_milli().to_string();
    }
}
