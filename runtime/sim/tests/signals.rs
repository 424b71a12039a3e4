//! Tests of the stop signals that a pod can specify.

use husk_core::signal::number;

/// Returns the validation errors for a container with the given stop signal.
fn validation_errors(signal: &str) -> Vec<String> {
    let manifest = format!(
        "apiVersion: v1
kind: Pod
metadata: {{name: p}}
spec:
  os: {{name: linux}}
  containers:
  - {{name: app, image: app, lifecycle: {{stopSignal: {signal}}}}}
"
    );
    husk_api::check(&manifest, "pod.yaml").errors.iter().map(ToString::to_string).collect()
}

#[test]
fn every_valid_stop_signal_has_a_number() {
    let message = validation_errors("SIGNOTHING").concat();
    let (_, listed) = message.split_once("supported values: ").expect("the error lists the supported values");
    let accepted: Vec<&str> = listed.split('"').filter(|part| part.starts_with("SIG")).collect();
    assert!(accepted.len() > 60, "{message}");
    for signal in accepted {
        assert_eq!(validation_errors(signal), Vec::<String>::new(), "{signal}");
        assert!(number(signal).is_some(), "{signal} has no number");
    }
}
