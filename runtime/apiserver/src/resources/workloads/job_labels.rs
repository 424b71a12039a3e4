//! Generation of a Job's selector and of the labels that tie its pods to it.

use husk_api::{JOB_NAME_LABELS, JOB_UID_LABELS, view};
use serde_json::Value;

use crate::metadata::is_removable;
use crate::resource::NodeInfo;

/// Adds the selector and the template labels that hold the UID of a new Job. Conflicting values are left for
/// validation to reject.
pub(super) fn add_uid(job: &mut Value) {
    if view::Job::new(job).spec().manual_selector() == Some(true) {
        return;
    }
    let uid = job["metadata"]["uid"].clone();
    let fill = |label: &mut Value| {
        if label.is_null() {
            label.clone_from(&uid);
        }
    };
    for key in JOB_UID_LABELS {
        fill(&mut job["spec"]["template"]["metadata"]["labels"][key]);
    }
    fill(&mut job["spec"]["selector"]["matchLabels"][JOB_UID_LABELS[0]]);
}

/// Sets the template labels that hold the Job's name, and gives a Job without labels those of its template.
pub(super) fn add_name(job: &mut Value, _: &NodeInfo) {
    if view::Job::new(job).spec().manual_selector() != Some(true) {
        let name = job["metadata"]["name"].clone();
        for key in JOB_NAME_LABELS {
            let previous = std::mem::replace(&mut job["spec"]["template"]["metadata"]["labels"][key], name.clone());
            let own = job["metadata"].get_mut("labels").and_then(|labels| labels.get_mut(key));
            if let Some(inherited) = own.filter(|own| **own == previous) {
                inherited.clone_from(&name);
            }
        }
    }
    if !is_removable(job) {
        inherit_labels(job);
    }
}

/// Gives a workload without labels those of its template.
pub(crate) fn inherit_labels(job: &mut Value) {
    let has_labels = |object: &Value| !view::meta(object).labels().is_empty();
    if !has_labels(job) && has_labels(&job["spec"]["template"]) {
        job["metadata"]["labels"] = job["spec"]["template"]["metadata"]["labels"].clone();
    }
}
