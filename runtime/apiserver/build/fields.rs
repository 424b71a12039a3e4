//! Converts `schema/fields.txt` to the static tables of `src/types/mod.rs`.

use std::collections::BTreeMap;
use std::fs;
use std::io;

const SOURCE: &str = "schema/fields.txt";

/// Returns the tables as Rust code. The long ones hold indices instead of pointers, so they need no relocation.
pub(crate) fn tables() -> io::Result<String> {
    println!("cargo::rerun-if-changed={SOURCE}");
    let text = fs::read_to_string(SOURCE)?;
    let lines: Vec<Vec<&str>> =
        text.lines().filter(|line| !line.starts_with('#')).map(|line| line.split(' ').collect()).collect();
    let indices: BTreeMap<&str, usize> = lines.iter().enumerate().map(|(index, words)| (words[0], index)).collect();

    let mut names = String::new();
    let mut offsets = BTreeMap::new();
    let mut rules = Vec::new();
    let mut fields = Vec::new();
    let mut structs = Vec::new();
    let mut kinds = Vec::new();
    for (index, words) in lines.iter().enumerate() {
        let [_, kind, _, own @ ..] = words.as_slice() else {
            return Err(io::Error::other(format!("{SOURCE}: the line of {} is incomplete", words[0])));
        };
        if let Some((version, kind)) = kind.rsplit_once('/') {
            kinds.push(format!("({version:?}, {kind:?}, {index})"));
        }
        structs.push(format!("({}, {})", fields.len(), fields.len() + own.len()));

        for field in own {
            let mut parts = field.split(':');
            let [name, presence, container, item, relation, patch] = [(); 6].map(|()| parts.next().unwrap_or_default());
            let start = *offsets.entry(name).or_insert_with(|| {
                names.push_str(name);
                names.len() - name.len()
            });
            let target = indices.get(item);
            let is_atomic = target.is_some_and(|target| lines[*target][2] == "atomic");
            let rule = rule(container, relation, patch, is_atomic);
            if !rules.contains(&rule) {
                rules.push(rule.clone());
            }

            let rule = rules.iter().take_while(|other| **other != rule).count();
            let item = target.map_or(item.to_owned(), |target| format!("Struct({target})"));
            let length = name.len();
            fields.push(format!(
                "Field {{ name: ({start}, {length}), presence: Presence::{presence}, item: Item::{item}, rule: {rule} }}"
            ));
        }
    }

    let table = |name, item, rows: &[String]| format!("static {name}: &[{item}] = &[\n{}\n];\n", rows.join(",\n"));
    Ok([
        format!("static NAMES: &str = {names:?};\n"),
        table("RULES", "Rule", &rules),
        table("FIELDS", "Field", &fields),
        table("STRUCTS", "(u16, u16)", &structs),
        table("KINDS", "(&str, &str, u16)", &kinds),
    ]
    .concat())
}

/// Returns a `Rule` as Rust code. `is_atomic` applies to the field's struct, or to that of its items.
fn rule(container: &str, relation: &str, patch: &str, is_atomic: bool) -> String {
    let container = match (container, relation) {
        ("", _) => "None".to_owned(),
        ("map", "Atomic") => "AtomicMap".to_owned(),
        ("map", _) => "Map".to_owned(),
        (_, "Atomic") => "AtomicList".to_owned(),
        (_, "Set") => "Set".to_owned(),
        (_, keys) => format!("Keyed({keys:?})"),
    };
    let has_atomic_item = match (container.as_str(), relation) {
        ("None", "Atomic") => true,
        ("None", "Granular") => false,
        _ => is_atomic,
    };
    let patch = match patch {
        "" => "Default".to_owned(),
        "Replace" | "Set" => patch.to_owned(),
        key => format!("MergeBy({key:?})"),
    };
    format!(
        "Rule {{ container: Container::{container}, has_atomic_item: {has_atomic_item}, patch: PatchStrategy::{patch} }}"
    )
}
