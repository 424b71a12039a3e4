//! `kubectl exec` and `kubectl cp` work with an image that has neither a shell nor `tar`.

use std::fs;

use crate::cli::agent::TestAgent;
use crate::cli::kubectl::Kubectl;

#[test]
fn kubectl_copies_to_and_from_any_image() {
    let agent = TestAgent::start();
    let Some(kubectl) = Kubectl::for_agent(&agent) else { return };
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name: &str| dir.path().join(name).display().to_string();
    fs::write(path("note"), "hello\n").expect("written");
    for image in ["pause", "busybox"] {
        let container = format!("{{name: c, image: {image}, args: [sleep, '3600']}}");
        agent.apply(&format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: {image}}}, spec: {{containers: [{container}]}}}}"
        ));
        agent.wait_until_ready(image);
        let remote = format!("{image}:/tmp/note");
        kubectl.run(&["cp", &path("note"), &remote]).ok();
        assert_eq!(kubectl.run(&["exec", image, "--", "sh", "-c", "cat /tmp/note"]).ok().trim(), "hello");
        kubectl.run(&["cp", &remote, &path(image)]).ok();
        assert_eq!(fs::read_to_string(path(image)).expect("copied"), "hello\n");
    }
}
