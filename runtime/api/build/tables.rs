//! Generates the static tables of `src/schema/mod.rs`.

use crate::model::{Field, Struct, snake_case};

/// Returns the tables as Rust code. The long ones hold indices instead of pointers, so they need no relocation.
pub(crate) fn generate(structs: &[Struct<'_>]) -> String {
    let names = name_pool(structs);
    let name = |name: &str| format!("Name({}, {})", names.find(name).unwrap_or_default(), name.len());

    let mut rules = Vec::new();
    let mut fields = Vec::new();
    let mut rows = Vec::new();
    let mut kinds = Vec::new();
    let mut constants = String::new();
    for (index, own) in structs.iter().enumerate() {
        let constant = snake_case(&own.unique_name).to_uppercase();
        constants += &format!("/// `{}`.\npub const {constant}: Self = Self({index});\n", own.name);
        kinds.extend(own.api_version.map(|version| format!("({}, Struct({index}))", name(version))));
        rows.push(format!("({}, {}, {})", name(own.name), fields.len(), fields.len() + own.fields.len()));

        for field in &own.fields {
            let rule = rule(field, structs);
            let position = rules.iter().take_while(|other| **other != rule).count();
            if position == rules.len() {
                rules.push(rule);
            }
            fields.push(format!("Field {{ name: {}, rule: {position}, {} }}", name(field.name), properties(field)));
        }
    }

    let table = |name, item, rows: &[String]| format!("static {name}: &[{item}] = &[\n{}\n];\n", rows.join(",\n"));
    [
        format!("static NAMES: &str = {names:?};\nimpl Struct {{\n{constants}}}\n"),
        table("RULES", "Rule", &rules),
        table("FIELDS", "Field", &fields),
        table("STRUCTS", "(Name, u16, u16)", &rows),
        table("API_VERSIONS", "(Name, Struct)", &kinds),
    ]
    .concat()
}

/// Returns a string that contains every name. The longest come first, because they contain many of the others.
fn name_pool(structs: &[Struct<'_>]) -> String {
    let mut names: Vec<&str> = structs.iter().flat_map(|own| &own.fields).map(|field| field.name).collect();
    names.extend(structs.iter().flat_map(|own| [own.name, own.api_version.unwrap_or_default()]));
    names.sort_by_key(|name| std::cmp::Reverse(name.len()));

    names.into_iter().fold(String::new(), |pool, name| if pool.contains(name) { pool } else { pool + name })
}

fn properties(field: &Field<'_>) -> String {
    let item = field.target.map_or(field.item.to_owned(), |target| format!("Struct(Struct({target}))"));
    let (parent, number) = field.tag.split_once('.').unwrap_or(("", field.tag));
    let usage = if field.usage.is_empty() { "Optional" } else { field.usage };
    format!(
        "presence: Presence::{}, item: Item::{item}, usage: Usage::{usage}, \
         tag: Tag {{ parent: {parent:0>1}, number: {number:0>1} }}",
        field.presence
    )
}

/// Returns a field's `Rule` as Rust code.
fn rule(field: &Field<'_>, structs: &[Struct<'_>]) -> String {
    let container = match (field.container, field.relation) {
        ("", _) => "None".to_owned(),
        ("map", "Atomic") => "AtomicMap".to_owned(),
        ("map", _) => "Map".to_owned(),
        (_, "Atomic") => "AtomicList".to_owned(),
        (_, "Set") => "Set".to_owned(),
        (_, keys) => format!("Keyed({keys:?})"),
    };
    let has_atomic_item = match (field.container, field.relation) {
        ("", "Atomic") => true,
        ("", "Granular") => false,
        _ => field.target.is_some_and(|target| structs[target].is_atomic),
    };
    let patch = match field.patch {
        "" => "Default".to_owned(),
        "Replace" | "Set" => field.patch.to_owned(),
        key => format!("MergeBy({key:?})"),
    };
    format!(
        "Rule {{ container: Container::{container}, has_atomic_item: {has_atomic_item}, patch: PatchStrategy::{patch} }}"
    )
}
