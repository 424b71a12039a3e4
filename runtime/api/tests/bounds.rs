//! Tests that memory use stays limited for hostile manifests.

use husk_api::k8s::{self, EnvVar};
use husk_api::{container_env, validate_pod};
use serde_json::json;

/// Builds the environment of a container with the given variables.
fn env(variables: impl Iterator<Item = (String, String)>) -> Result<Vec<(String, String)>, String> {
    let env = variables.map(|(name, value)| EnvVar { name, value: Some(value), ..EnvVar::default() }).collect();
    let container = k8s::Container { env: Some(env), ..k8s::Container::default() };
    container_env(&k8s::Pod::default(), &container, &()).map_err(|error| error.to_string())
}

#[test]
fn exponential_expansion_is_rejected() {
    let doubling = |count: u32| {
        env((0..count).map(|n| match n {
            0 => ("V0".into(), "x".into()),
            _ => (format!("V{n}"), format!("$(V{0})$(V{0})", n - 1)),
        }))
    };
    assert_eq!(doubling(10).expect("short enough")[9].1.len(), 512);
    let error = doubling(60).expect_err("2^59 bytes");
    assert!(error.contains("2097152 bytes"), "{error}");
}

#[test]
fn long_reference_chain_is_expanded() {
    let chain = env((0..20_000).map(|n| (format!("V{n}"), format!("$(V{})", n - 1)))).expect("short enough");
    assert_eq!(chain.len(), 20_000);
    assert_eq!(chain[19_999].1, "$(V-1)");
}

#[test]
fn claim_errors_list_limited_names() {
    let names = |letter: char| (0..3000).map(move |n| format!("{letter}{n}"));
    let claims: Vec<_> = names('c').map(|name| json!({"name": name})).collect();
    let pod_claims: Vec<_> = names('p').map(|name| json!({"name": name, "resourceClaimName": "x"})).collect();
    let pod = json!({
        "metadata": {"name": "p", "namespace": "d"},
        "spec": {"resourceClaims": pod_claims, "containers": [{"name": "c", "resources": {"claims": claims}}]},
    });
    let pod = husk_api::pod_from_json(&pod).expect("a pod");
    let errors = validate_pod(&pod);
    assert!(errors.len() >= 3000, "each unknown claim is reported");
    assert!(errors.iter().map(|error| error.detail.len()).max() < Some(2000));
}

#[test]
fn aliases_are_limited_across_documents() {
    let level = |name: char, inner: char| format!("{name}: &{name} [{}]\n", vec![format!("*{inner}"); 10].join(","));
    let levels = [level('b', 'a'), level('c', 'b'), level('d', 'c'), level('e', 'd')].concat();
    // The second ending is YAML 1.2, so that each document is parsed twice.
    for ending in ["", "z: [:1]\n"] {
        let document = format!("---\napiVersion: v1\nkind: Thing\na: &a x\n{levels}{ending}");
        assert_eq!(husk_api::written(&document.repeat(8), "f").expect("within the limit").len(), 8);
        let errors = husk_api::written(&document.repeat(40), "f").expect_err("too large");
        assert!(errors[0].message.contains("the aliases of all documents expand"), "{errors:?}");
    }
}
