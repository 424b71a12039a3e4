//! Tests that a file with every field of a release is still accepted. The end-to-end tests cover that of release 1.

use super::Configuration;

const RELEASE_2: &str = include_str!("../../../../tests/fixtures/v2/config.yaml");
const RELEASE_3: &str = include_str!("../../../../tests/fixtures/v3/config.yaml");

#[test]
fn every_field_of_release_2_is_known() {
    assert_every_field_is_known(RELEASE_2);
}

#[test]
fn every_field_of_release_3_is_known() {
    assert_every_field_is_known(RELEASE_3);
}

fn assert_every_field_is_known(template: &str) {
    let text = template.replace("@DIR@", "/srv/husk");

    let configuration = Configuration::from_yaml(&text).expect("a valid configuration");
    let warnings = configuration.warnings();
    assert!(!warnings.iter().any(|warning| warning.contains("no effect")), "{warnings:?}");
    assert_eq!(configuration.max_pods, Some(42));

    let cluster = configuration.cluster();
    assert_eq!(cluster.relay.as_deref(), Some("localhost:8443"));
    assert_eq!(cluster.port, Some(10251));
}
