//! PriorityClasses, RuntimeClasses and pod groups.
//!
//! The functions work on JSON and select the rules by the object's `kind`, because typed objects would add their
//! serialization code to the binary.

use husk_core::group::{Group, GroupKind, GroupName};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::{Value, json};

use crate::amount;
use crate::schema::{Runner, Struct};
use crate::strict::{self, FindingKind};
pub use crate::validate::scheduling::{PREEMPT_LOWER_PRIORITY, SYSTEM_PRIORITY_CLASSES, validate, validate_update};

/// The runtimes whose handlers Husk's engine stands in for.
const RUNTIMES: [&str; 14] = [
    "crun", "husk", "lunatic", "runc", "runwasi", "slight", "spin", "wamr", "wasm", "wasmedge", "wasmer", "wasmtime",
    "wws", "youki",
];

/// A decoded object and the diagnostics for its fields.
#[derive(Clone, Debug, Default)]
pub struct Reading {
    /// The object, with known fields only.
    pub object: Value,
    /// Paths of unknown fields.
    pub unknown: Vec<String>,
    /// Warnings about fields that have no effect.
    pub warnings: Vec<String>,
}

/// Decodes a PriorityClass, RuntimeClass, PodGroup or CompositePodGroup.
///
/// # Errors
/// Returns a message if the object is of another kind or a value has the wrong type.
pub fn read(json: &Value) -> Result<Reading, String> {
    let schema = match json["kind"].as_str().unwrap_or_default() {
        "PriorityClass" => Struct::PRIORITY_CLASS,
        "RuntimeClass" => Struct::RUNTIME_CLASS,
        "PodGroup" => Struct::POD_GROUP,
        "CompositePodGroup" => Struct::COMPOSITE_POD_GROUP,
        other => return Err(format!("{other:?} is not a scheduling kind")),
    };
    let (object, findings) = strict::read_json(json, schema, Runner::Agent);
    let mut reading = Reading { object: object.into_owned(), ..Reading::default() };
    for finding in findings.errors {
        match finding.kind {
            FindingKind::Unknown => reading.unknown.push(finding.path),
            FindingKind::Unsupported(_) | FindingKind::Other => {
                return Err(format!("{}: {}", finding.path, finding.message));
            }
        }
    }
    // Server-managed metadata is present in every object that a client sends back.
    let warnings = findings.warnings.into_iter().filter(|finding| !finding.path.starts_with("metadata."));
    reading.warnings = warnings.map(|finding| format!("{}: {}", finding.path, finding.message)).collect();
    reading.warnings.extend(handler_warning(&reading.object).map(|warning| format!("handler: {warning}")));
    if !reading.object["metadata"].is_object() {
        reading.object["metadata"] = json!({});
    }
    Ok(reading)
}

/// Applies the Kubernetes defaults to an object that [`read`] has returned.
pub fn default(object: &mut Value) {
    let kind = object["kind"].as_str().unwrap_or_default();
    let (is_priority_class, is_group) = (kind == "PriorityClass", kind.ends_with("PodGroup"));
    let set_if_absent = |field: &mut Value, value: Value| {
        if field.is_null() {
            *field = value;
        }
    };
    if is_priority_class {
        set_if_absent(&mut object["value"], 0.into());
        set_if_absent(&mut object["preemptionPolicy"], PREEMPT_LOWER_PRIORITY.into());
    } else if is_group {
        set_if_absent(&mut object["spec"]["disruptionMode"], json!({"single": {}}));
    } else if let Some(Value::Object(overhead)) = object.pointer_mut("/overhead/podFixed") {
        for value in overhead.values_mut() {
            let mut quantity = Quantity(value.as_str().map_or_else(|| value.to_string(), str::to_owned));
            amount::round_to_milli(&mut quantity);
            *value = quantity.0.into();
        }
    }
}

/// Returns a warning if the handler of a RuntimeClass is not that of a known WebAssembly or OCI runtime. A handler is
/// recognized by its first word, so `wasmtime-spin-v2` and `crun-wasm` are known.
pub fn handler_warning(class: &Value) -> Option<String> {
    let handler = class["handler"].as_str().filter(|handler| !handler.is_empty())?;
    let runtime = handler.split('-').next().unwrap_or_default();
    (!RUNTIMES.contains(&runtime)).then(|| {
        format!("no runtime for {handler:?} is configured, so pods run on Husk's engine; use the handler `wasmtime`")
    })
}

/// Converts a PodGroup or a CompositePodGroup for the core.
pub fn core_group(object: &Value) -> Group {
    let (kind, minimum) = match object["kind"].as_str() {
        Some("CompositePodGroup") => (GroupKind::Groups, "minGroupCount"),
        _ => (GroupKind::Pods, "minCount"),
    };
    let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default().to_owned();
    let spec = &object["spec"];
    Group {
        name: GroupName { kind, namespace: text("namespace"), name: text("name") },
        gang: spec["schedulingPolicy"]["gang"][minimum].as_u64().and_then(|count| count.try_into().ok()),
        parent: spec["parentCompositePodGroupName"].as_str().map(str::to_owned),
    }
}
