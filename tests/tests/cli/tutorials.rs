//! Follows the tutorials that need only a workstation.

use husk_prerequisites::{kubectl, registry};
use husk_test_support::husk::{command, share_code_cache};
use husk_test_support::namespace::is_isolated;
use husk_tests::tutorial::Tutorial;

#[test]
fn first_pod() {
    let mut tutorial = Tutorial::open("docs/start/first-pod.md", &command());
    tutorial.show_on_failure("greeter/agent.log");
    tutorial.finish();
}

#[test]
fn rollout() {
    let (Some(kubectl), Some(registry)) = (kubectl::newest(), registry()) else { return };
    // The page uses fixed ports.
    if !is_isolated() {
        return;
    }

    let mut tutorial = Tutorial::open("docs/tutorials/rollout.md", &command());
    tutorial.provide("kubectl", &kubectl);
    tutorial.provide("docker-registry", &registry);
    tutorial.show_on_failure("rollout/agent.log");
    tutorial.finish();
}

#[test]
fn replace_device() {
    let mut tutorial = Tutorial::open("docs/tutorials/replace-device.md", &command());
    for device in ["old", "new"] {
        share_code_cache(&tutorial.path(&format!("replace/{device}")));
        tutorial.show_on_failure(&format!("replace/{device}.log"));
    }
    tutorial.finish();
}
