//! Tests that a file with every field of release 2 is still accepted. The end-to-end tests cover that of release 1.

use super::Configuration;

const RELEASE_2: &str = include_str!("../../../../tests/fixtures/v2/config.yaml");

#[test]
fn every_field_of_release_2_is_known() {
    let text = RELEASE_2.replace("@DIR@", "/srv/husk");

    let configuration = Configuration::from_yaml(&text).expect("a valid configuration");
    let warnings = configuration.warnings();
    assert!(!warnings.iter().any(|warning| warning.contains("no effect")), "{warnings:?}");
    assert_eq!(configuration.max_pods, Some(42));

    let cluster = configuration.cluster();
    assert_eq!(cluster.relay.as_deref(), Some("localhost:8443"));
    assert_eq!(cluster.port, Some(10251));
}
