//! Label and field selectors of a request.

use husk_core::field_selector::FieldSelector;
use husk_core::selector::Selector;
use serde_json::Value;

use crate::http::query::Query;
use crate::metadata::labels;
use crate::resource::Resource;
use crate::status::ApiError;

/// The selectors that an object must match.
#[derive(Debug)]
pub(crate) struct Selection {
    resource: &'static Resource,
    labels: Option<Selector>,
    fields: Option<FieldSelector>,
}

impl Selection {
    /// Parses the `labelSelector` and `fieldSelector` query parameters.
    pub(crate) fn from_query(resource: &'static Resource, query: &Query) -> Result<Self, ApiError> {
        let labels = query.get("labelSelector").map(Selector::parse).transpose();
        let labels = labels.map_err(|error| ApiError::bad_request(format!("unable to parse requirement: {error}")))?;
        let fields = query.get("fieldSelector").map(FieldSelector::parse).transpose();
        let fields = fields.map_err(|error| ApiError::bad_request(format!("invalid field selector: {error}")))?;
        let asked = || fields.iter().flat_map(FieldSelector::fields);
        if let Some(unknown) = asked().find(|field| !resource.can_select(field)) {
            return Err(ApiError::bad_request(format!("field label not supported: {unknown}")));
        }
        Ok(Self { resource, labels, fields })
    }

    /// Returns whether the request has no selectors.
    pub(crate) fn is_everything(&self) -> bool {
        self.labels.is_none() && self.fields.is_none()
    }

    /// Returns whether an object matches the selectors.
    pub(crate) fn matches(&self, object: &Value) -> bool {
        let by_field = |name: &str| self.resource.field(object, name).unwrap_or_default();
        self.fields.as_ref().is_none_or(|selector| selector.matches(by_field))
            && self.labels.as_ref().is_none_or(|selector| selector.matches(&labels(object)))
    }
}
