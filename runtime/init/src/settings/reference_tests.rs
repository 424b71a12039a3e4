//! Tests that the configuration reference lists exactly the fields that are accepted. Only this crate can decode both files.

use std::collections::BTreeSet;

use husk_agent::Configuration;

use super::Board;

/// Returns the paths of the fields that `decode` accepts in the value that `wrap` places in a file. They are taken from
/// the errors for an unknown field, so the result does not depend on the generator of the page.
fn accepted(prefix: &str, wrap: &dyn Fn(&str) -> String, decode: fn(&str) -> Option<String>) -> BTreeSet<String> {
    let error = decode(&wrap("{misspelt: 1}")).unwrap_or_default();
    let expected = error.split_once("unknown field `misspelt`, expected").map_or("", |(_, names)| names);

    let mut paths = BTreeSet::new();
    for name in expected.split('`').skip(1).step_by(2) {
        let path = format!("{prefix}{name}");
        let group = accepted(&format!("{path}."), &|value| wrap(&format!("{{{name}: {value}}}")), decode);
        if group.is_empty() {
            paths.extend(accepted(&format!("{path}[]."), &|value| wrap(&format!("{{{name}: [{value}]}}")), decode));
            paths.insert(path);
        }
        paths.extend(group);
    }
    paths
}

/// Returns the first column of the tables under the given headings.
fn listed(headings: &[&str]) -> BTreeSet<String> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/configuration.md");
    let page = std::fs::read_to_string(path).expect("the page is readable");
    let sections = page.split("\n## ").filter(|section| headings.iter().any(|heading| section.starts_with(heading)));
    let rows = sections.flat_map(str::lines).filter_map(|line| line.strip_prefix("| `")?.split('`').next());
    let fields: BTreeSet<String> = rows.map(str::to_owned).collect();
    assert!(!fields.is_empty(), "the page has no table under {headings:?}");
    fields
}

fn decode_agent_file(text: &str) -> Option<String> {
    Configuration::from_yaml(text).err().map(|error| error.to_string())
}

#[test]
fn reference_lists_the_agent_fields() {
    assert_eq!(listed(&["Kubelet fields", "Husk fields"]), accepted("", &str::to_owned, decode_agent_file));
}

#[test]
fn reference_lists_the_peripheral_fields() {
    let error = decode_agent_file("husk: {devices: {misspelt: {}}}").expect("an unknown kind");
    let kinds = error.split([' ', ',']).filter_map(|word| word.strip_suffix(".husk.dev"));
    let fields = kinds.flat_map(|kind| {
        let wrap = |value: &str| format!("husk: {{devices: {{{kind}.husk.dev/a: {value}}}}}");
        accepted(&format!("{kind}."), &wrap, decode_agent_file)
    });
    assert_eq!(listed(&["Peripherals"]), fields.collect());
}

#[test]
fn reference_lists_the_board_fields() {
    let decode = |text: &str| husk_api::parse_settings::<Board>(text).err().map(|error| error.to_string());
    assert_eq!(listed(&["board.yaml"]), accepted("", &str::to_owned, decode));
}

#[test]
fn every_field_of_release_3_is_known() {
    let text = include_bytes!("../../../../tests/fixtures/v3/board.yaml");

    let board = Board::decode(text, "board.yaml".as_ref()).expect("valid settings");
    assert_eq!(board.hostname.as_deref(), Some("gateway-1"));
}

#[test]
fn every_field_of_release_4_is_known() {
    let text = include_bytes!("../../../../tests/fixtures/v4/board.yaml");

    let board = Board::decode(text, "board.yaml".as_ref()).expect("valid settings");
    assert!(!board.uses_screen());
    assert_eq!(board.keyboard, Some(false));
}
