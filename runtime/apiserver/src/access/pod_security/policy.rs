//! The Pod Security labels of a namespace.

use std::fmt;

use husk_api::view::Map;
use husk_api::{ErrorKind, FieldError};

const LABEL_PREFIX: &str = "pod-security.kubernetes.io/";
const LEVELS: [(&str, Level); 3] =
    [("privileged", Level::Privileged), ("baseline", Level::Baseline), ("restricted", Level::Restricted)];

/// A level of the Pod Security Standards, from the most permissive to the strictest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    Privileged,
    Baseline,
    Restricted,
}

/// A level, as defined in one version of Kubernetes.
#[derive(Clone, Copy)]
pub(super) struct Standard {
    pub(super) level: Level,
    /// The minor version, or `None` for `latest`.
    pub(super) minor: Option<u32>,
}

/// The standards of a namespace. The labels for `audit` are validated and have no effect.
pub(super) struct Policy {
    pub(super) enforce: Standard,
    pub(super) warn: Standard,
    /// One error for each invalid label.
    pub(super) errors: Vec<FieldError>,
}

impl Policy {
    /// Reads the labels of a namespace. An invalid level to enforce counts as `restricted`.
    pub(super) fn from_labels<'a>(labels: Map<'a, &'a str>) -> Self {
        let mut errors = Vec::new();
        let enforce = read(labels, "enforce", Level::Restricted, &mut errors);
        read(labels, "audit", Level::Privileged, &mut errors);
        let mut warn = read(labels, "warn", Level::Privileged, &mut errors);
        // The author of a workload is warned if its pods will be rejected.
        if label(labels, "warn").is_none() {
            warn.level = enforce.level;
            if label(labels, "warn-version").is_none() {
                warn.minor = enforce.minor;
            }
        }
        Self { enforce, warn, errors }
    }
}

fn label<'a>(labels: Map<'a, &'a str>, name: &str) -> Option<&'a str> {
    labels.iter().find(|(key, _)| key.strip_prefix(LABEL_PREFIX) == Some(name)).map(|(_, value)| value)
}

/// Reads the level and the version of one mode.
fn read<'a>(labels: Map<'a, &'a str>, mode: &str, if_invalid: Level, errors: &mut Vec<FieldError>) -> Standard {
    let mut invalid = |name: &str, value: &str, rule: &str| {
        let (field, detail) = (format!("metadata.labels[{LABEL_PREFIX}{name}]"), format!("{value:?}: {rule}"));
        errors.push(FieldError { field, kind: ErrorKind::Invalid, detail });
    };
    let written = label(labels, mode).unwrap_or("privileged");
    let level = LEVELS.iter().find(|(name, _)| *name == written).map(|(_, level)| *level);
    if level.is_none() {
        invalid(mode, written, "must be one of privileged, baseline, restricted");
    }
    let version_label = format!("{mode}-version");
    let written = label(labels, &version_label).unwrap_or("latest");
    let minor = written.strip_prefix("v1.").and_then(|minor| minor.parse::<u32>().ok());
    let minor = minor.filter(|minor| format!("v1.{minor}") == written);
    if minor.is_none() && written != "latest" {
        invalid(&version_label, written, "must be \"latest\" or \"v1.x\"");
    }
    Standard { level: level.unwrap_or(if_invalid), minor }
}

impl fmt::Display for Standard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (level, _) = LEVELS[self.level as usize];
        match self.minor {
            Some(minor) => write!(f, "{level}:v1.{minor}"),
            None => write!(f, "{level}:latest"),
        }
    }
}
