//! Label and field selectors of a request.

mod fields;

use husk_core::field_selector::FieldSelector;
use husk_core::selector::Selector;

use self::fields::FieldLabel;
use crate::http::query::Query;
use crate::metadata::object_labels;
use crate::resource::Resource;
use crate::status::ApiError;
use crate::storage::Object;

/// The selectors that an object must match.
pub(crate) struct Selection {
    labels: Option<Selector>,
    fields: Option<FieldSelector>,
    /// The distinct labels in `fields`.
    field_labels: Vec<FieldLabel>,
}

impl Selection {
    /// Parses the `labelSelector` and `fieldSelector` query parameters.
    pub(crate) fn from_query(resource: &'static Resource, query: &Query) -> Result<Self, ApiError> {
        let labels = query.get("labelSelector").map(Selector::parse).transpose();
        let labels = labels.map_err(|error| ApiError::bad_request(format!("unable to parse requirement: {error}")))?;
        let fields = query.get("fieldSelector").map(FieldSelector::parse).transpose();
        let fields = fields.map_err(|error| ApiError::bad_request(format!("invalid field selector: {error}")))?;
        let mut field_labels: Vec<FieldLabel> = Vec::new();
        for name in fields.iter().flat_map(FieldSelector::fields) {
            if field_labels.iter().all(|label| label.name != name) {
                field_labels.push(FieldLabel::new(resource, name)?);
            }
        }
        Ok(Self { labels, fields, field_labels })
    }

    /// Returns whether the request has no selectors.
    pub(crate) fn is_everything(&self) -> bool {
        self.labels.is_none() && self.fields.is_none()
    }

    /// Returns whether an object matches the selectors.
    pub(crate) fn matches(&self, object: &Object) -> bool {
        let values: Vec<_> = self.field_labels.iter().map(|label| (&label.name, label.value(object))).collect();
        let by_field = |name: &str| values.iter().find(|(label, _)| *label == name).map_or("", |(_, value)| &**value);
        self.fields.as_ref().is_none_or(|selector| selector.matches(by_field))
            && self.labels.as_ref().is_none_or(|selector| selector.matches(&object_labels(object)))
    }
}
