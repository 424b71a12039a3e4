//! Quantities in the JSON of objects.

use husk_core::quantity::Quantity;
use husk_core::spec::ResourceList;
use serde_json::Value;

/// Parses a map of quantities, such as `spec.hard`. Malformed entries are left out.
pub(crate) fn resource_list(map: &Value) -> ResourceList {
    let parse = |(name, amount): (&String, &Value)| Some((name.clone(), Quantity::parse(amount.as_str()?).ok()?));
    map.as_object().into_iter().flatten().filter_map(parse).collect()
}

/// Returns a list as a JSON object, or null if it is empty.
pub(crate) fn to_json(list: &ResourceList) -> Value {
    if list.is_empty() {
        return Value::Null;
    }
    list.iter().map(|(name, amount)| (name.clone(), amount.to_string())).collect()
}

/// Rounds the quantities in the maps `fields` of `parent` up to thousandths, gives them their canonical form, and
/// removes the maps that are empty. `path` is the path of `parent`, for the error about a malformed quantity.
pub(super) fn normalize_maps(parent: &mut Value, path: &str, fields: &[&str]) -> Result<(), String> {
    let Some(parent) = parent.as_object_mut() else { return Ok(()) };
    for field in fields {
        let Some(Value::Object(map)) = parent.get_mut(*field) else { continue };
        for (name, amount) in map.iter_mut() {
            let parsed = Quantity::parse(amount.as_str().unwrap_or_default());
            let parsed = parsed.map_err(|error| format!("{path}.{field}[{name}]: {error}"))?;
            *amount = parsed.in_milli().to_string().into();
        }
        if map.is_empty() {
            parent.remove(*field);
        }
    }
    Ok(())
}
