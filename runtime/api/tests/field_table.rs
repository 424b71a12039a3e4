//! Tests that the generated pages match the decoder.

use husk_api::{decode, field_table_markdown, gate_table_markdown};

#[test]
fn field_page_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/manifest-fields.md");
    let page = std::fs::read_to_string(path).expect("docs/reference/manifest-fields.md is part of the repository");
    let command = "cargo run -p husk-api --example manifest_fields > docs/reference/manifest-fields.md";
    assert!(
        page == field_table_markdown(),
        "docs/reference/manifest-fields.md is out of date; regenerate it with: {command}"
    );
}

/// Decodes a pod with one extra line in its spec. Returns the paths of the warnings and of the errors.
fn verdict(spec: &str) -> (Vec<String>, Vec<String>) {
    let text = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: p}}\nspec:\n  containers: [{{name: c, image: i}}]\n  {spec}\n"
    );
    let decoded = decode(&text, "pod.yaml");
    let paths = |problems: &[husk_api::Problem]| problems.iter().map(|problem| problem.path.clone()).collect();
    (paths(&decoded.warnings), paths(&decoded.errors))
}

#[test]
fn no_field_is_silently_ignored() {
    let none: Vec<String> = Vec::new();
    let one = |path: &str| vec![path.to_owned()];
    assert_eq!(verdict("hostname: h"), (none.clone(), none.clone()));
    assert_eq!(verdict("nodeSelector: {a: b}"), (one("spec.nodeSelector"), none.clone()));
    assert_eq!(verdict("volumes: [{name: v, nfs: {}}]"), (none.clone(), one("spec.volumes[0].nfs")));
    let path = "volumes: [{name: v, hostPath: {path: /v, type: Socket}}]";
    assert_eq!(verdict(path), (none.clone(), one("spec.volumes[0].hostPath.type")));
    assert_eq!(verdict(&path.replace("Socket", "Directory")), (none.clone(), none.clone()));
    assert_eq!(verdict("nodeSelectr: {a: b}"), (none, one("spec.nodeSelectr")));
}

#[test]
fn page_lists_only_fields_that_differ() {
    let page = field_table_markdown();
    let section = |title: &str| page.split("\n## ").find(|section| section.starts_with(title)).expect(title);

    assert!(section("Rejected").contains("`nfs`"));
    assert!(section("No effect").contains("`hostPID`") && section("No effect").contains("`dataSource`"));
    assert!(section("Limited effect").contains("`priorityClassName`"));
    assert!(section("Only with an agent").contains("`nodeSelector`"));
    assert!(!page.contains("`livenessProbe`") && page.ends_with(&gate_table_markdown()));
}
