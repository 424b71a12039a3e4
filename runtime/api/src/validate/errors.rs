//! Validation errors in the format of Kubernetes.

/// Maximum number of errors that are reported for one object.
const MAX_ERRORS: usize = 4096;

/// A validation error for one field.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("{field}: {}", self.message())]
pub struct FieldError {
    /// Field path, as in `spec.containers[0].image`.
    pub field: String,
    /// Category of the error.
    pub kind: ErrorKind,
    /// Description of the violated rule. Empty if the kind is sufficient.
    pub detail: String,
}

impl FieldError {
    /// Returns the message without the field path.
    pub fn message(&self) -> String {
        match self.detail.as_str() {
            "" => self.kind.label().into(),
            detail => format!("{}: {detail}", self.kind.label()),
        }
    }
}

/// Category of a validation error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ErrorKind {
    /// A referenced item does not exist.
    NotFound,
    /// A required value is missing.
    Required,
    /// A value that must be unique is repeated.
    Duplicate,
    /// A malformed value.
    Invalid,
    /// A value that is not among the supported ones.
    NotSupported,
    /// A value that is not allowed in this context.
    Forbidden,
    /// Too many bytes.
    TooLong,
    /// Too many items.
    TooMany,
}

impl ErrorKind {
    /// Returns the short form of the `reason` of a `StatusCause`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NotFound => "NotFound",
            Self::Required => "Required",
            Self::Duplicate => "Duplicate",
            Self::Invalid => "Invalid",
            Self::NotSupported => "NotSupported",
            Self::Forbidden => "Forbidden",
            Self::TooLong => "TooLong",
            Self::TooMany => "TooMany",
        }
    }

    /// Returns the human-readable label that kubectl prints.
    pub const fn label(self) -> &'static str {
        match self {
            Self::NotFound => "Not found",
            Self::Required => "Required value",
            Self::Duplicate => "Duplicate value",
            Self::Invalid => "Invalid value",
            Self::NotSupported => "Unsupported value",
            Self::Forbidden => "Forbidden",
            Self::TooLong => "Too long",
            Self::TooMany => "Too many",
        }
    }
}

/// The path of a field. It has no text during the first pass of [`Errors::check_lazily`].
#[derive(Clone, Debug)]
pub(super) struct Path(Option<String>);

impl Path {
    pub(super) fn new(root: &str) -> Self {
        Self(Some(root.into()))
    }

    /// Returns the path of a child field.
    pub(super) fn child(&self, name: &str) -> Self {
        Self(self.0.as_ref().map(|path| format!("{path}.{name}")))
    }

    /// Returns the path of a list item.
    pub(super) fn index(&self, index: usize) -> Self {
        Self(self.0.as_ref().map(|path| format!("{path}[{index}]")))
    }

    /// Returns the path of a map entry.
    pub(super) fn key(&self, key: &str) -> Self {
        Self(self.0.as_ref().map(|path| format!("{path}[{key}]")))
    }
}

/// Accumulator for validation errors.
#[derive(Debug, Default)]
pub(super) struct Errors {
    list: Vec<FieldError>,
    /// Number of errors, including those beyond [`MAX_ERRORS`].
    count: usize,
}

impl Errors {
    /// Runs `check` without building any path, and again with the paths below `root` only if it finds an error.
    pub(super) fn check_lazily(&mut self, root: &Path, check: &dyn Fn(&Path, &mut Self)) {
        let mut trial = Self::default();
        check(&Path(None), &mut trial);

        if trial.count > 0 {
            drop(trial);
            check(root, self);
        }
    }

    pub(super) fn push(&mut self, kind: ErrorKind, path: &Path, detail: impl Into<String>) {
        self.count += 1;
        if self.count <= MAX_ERRORS {
            self.list.push(FieldError { kind, field: path.0.clone().unwrap_or_default(), detail: detail.into() });
        }
    }

    pub(super) fn required(&mut self, path: &Path, detail: &str) {
        self.push(ErrorKind::Required, path, detail);
    }

    pub(super) fn invalid(&mut self, path: &Path, detail: impl Into<String>) {
        self.push(ErrorKind::Invalid, path, detail);
    }

    /// Adds one `Invalid` error per detail.
    pub(super) fn invalid_all(&mut self, path: &Path, details: Vec<String>) {
        for detail in details {
            self.invalid(path, detail);
        }
    }

    pub(super) fn invalid_if(&mut self, condition: bool, path: &Path, detail: &str) {
        if condition {
            self.invalid(path, detail);
        }
    }

    pub(super) fn forbidden(&mut self, path: &Path, detail: impl Into<String>) {
        self.push(ErrorKind::Forbidden, path, detail);
    }

    pub(super) fn forbidden_if(&mut self, condition: bool, path: &Path, detail: &str) {
        if condition {
            self.forbidden(path, detail);
        }
    }

    pub(super) fn duplicate(&mut self, path: &Path) {
        self.push(ErrorKind::Duplicate, path, "");
    }

    pub(super) fn not_found(&mut self, path: &Path) {
        self.push(ErrorKind::NotFound, path, "");
    }

    pub(super) fn too_long(&mut self, path: &Path, max: usize) {
        self.push(ErrorKind::TooLong, path, format!("may not be more than {max} bytes"));
    }

    pub(super) fn too_many(&mut self, path: &Path, max: usize) {
        self.push(ErrorKind::TooMany, path, format!("must have at most {max} items"));
    }

    pub(super) fn not_supported(&mut self, path: &Path, values: &[&str]) {
        let quoted: Vec<String> = values.iter().map(|value| format!("\"{value}\"")).collect();
        self.push(ErrorKind::NotSupported, path, format!("supported values: {}", quoted.join(", ")));
    }

    /// Checks that a string is one of `values`.
    pub(super) fn one_of(&mut self, value: &str, path: &Path, values: &[&str]) {
        if !values.contains(&value) {
            self.not_supported(path, values);
        }
    }

    /// Checks that a string is set and is one of `values`.
    pub(super) fn required_one_of(&mut self, value: Option<&str>, path: &Path, values: &[&str]) {
        match value.unwrap_or_default() {
            "" => self.required(path, ""),
            value => self.one_of(value, path, values),
        }
    }

    /// Checks that a string is set and not empty.
    pub(super) fn required_text(&mut self, value: Option<&str>, path: &Path, detail: &str) {
        if value.unwrap_or_default().is_empty() {
            self.required(path, detail);
        }
    }

    /// Checks that a number is within an inclusive range.
    pub(super) fn in_range(&mut self, value: i64, low: i64, high: i64, path: &Path) {
        if value < low || value > high {
            self.invalid(path, format!("must be between {low} and {high}, inclusive"));
        }
    }

    /// Checks that a number is not negative.
    pub(super) fn not_negative(&mut self, value: i64, path: &Path) {
        self.invalid_if(value < 0, path, "must be greater than or equal to 0");
    }

    /// Returns whether further errors are no longer reported.
    pub(super) fn is_full(&self) -> bool {
        self.count >= MAX_ERRORS
    }

    /// Returns the number of errors.
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Returns the first [`MAX_ERRORS`] errors, sorted by field path.
    pub(super) fn into_sorted(mut self) -> Vec<FieldError> {
        self.list.sort();
        self.list
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_built_only_for_errors() {
        let mut errors = Errors::default();
        errors.check_lazily(&Path::new("spec"), &|path, _| assert_eq!(path.child("a").index(0).key("b").0, None));
        errors.check_lazily(&Path::new("spec"), &|path, errors| errors.duplicate(&path.child("a").index(0)));

        assert_eq!(Vec::from_iter(errors.into_sorted().into_iter().map(|error| error.field)), ["spec.a[0]"]);
    }
}
