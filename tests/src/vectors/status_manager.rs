//! Family `status_manager`: terminating a status, legal transitions, and merging before publication.

use husk_core::spec::PodMeta;
use husk_core::status_manager::{check_transition, merge, terminate};
use husk_core::time::Instant;
use serde_json::{Value, json};

use super::objects;

pub(super) fn answer(input: &Value) -> Value {
    let status = |name: &str| objects::pod_status(&input[name]);
    // The fields of a case select the function: no `spec` means `merge`, a `status` means `terminate`, and anything
    // else `check_transition`.
    let Some(spec) = input.get("spec").map(objects::pod_spec) else {
        let could_have_running = objects::flag(&input["couldHaveRunningContainers"]);
        let merged = merge(&status("oldStatus"), status("newStatus"), could_have_running, Instant::ZERO);
        return objects::status_json(&merged);
    };
    if input.get("status").is_some() {
        let mut status = status("status");
        terminate(&PodMeta::default(), &spec, &mut status);
        return objects::status_json(&status);
    }
    match check_transition(&spec, &status("oldStatus"), &status("newStatus")) {
        Ok(()) => json!({}),
        Err(illegal) => json!({"error": illegal.to_string()}),
    }
}
