//! Networking under `husk run`.

use std::fs;
use std::process::Stdio;

use husk_test_support::husk::{SUCCEEDED, TIMED_OUT, command, output, root};
use husk_test_support::namespace::is_isolated;
use husk_test_support::peers::{self, Process, curl, has_curl};
use husk_test_support::site::{pod, policy, service};

/// Runs a manifest to its end. Returns the exit code and all output.
fn run(manifest: &str, arguments: &[&str]) -> (Option<i32>, String) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&file, manifest).expect("written");
    let output = output(&[&["run", &file.path().display().to_string()], arguments].concat());
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[test]
fn services_policies_and_egress_apply() {
    if !is_isolated() {
        return;
    }
    for address in ["192.0.2.7:7", "192.0.2.8:7"] {
        peers::echo(address);
    }
    let server = "image: busybox, command: [sh, -c, 'echo $WEB_SERVICE_PORT | nc -l -p 8080']";
    let script = "until nc web 80 > /tmp/port; do sleep 0.1; done; grep 80 /tmp/port && nc -z 192.0.2.7 7 && ! nc -z 192.0.2.8 7";
    let manifest = [
        pod("web", "web", "restartPolicy: Never", server),
        service("web", "selector: {app: web}, ports: [{port: 80, targetPort: 8080}]"),
        pod("client", "client", "restartPolicy: Never", &format!("image: busybox, command: [sh, -c, '{script}']")),
        policy(
            "narrow",
            "podSelector: {}, egress: [{to: [{podSelector: {}}, {ipBlock: {cidr: 192.0.2.7/32}}]}], policyTypes: [Egress]",
        ),
    ];
    let (code, text) = run(&manifest.concat(), &["-t", "120s"]);
    assert_eq!(code, Some(SUCCEEDED), "{text}");
    assert!(text.contains("ConnectionDenied: TCP to 192.0.2.8:7"), "{text}");
}

#[test]
fn host_port_is_served() {
    if !is_isolated() || !has_curl() {
        return;
    }
    let mut husk = command();
    husk.arg("run").arg(root().join("tests/faults/host-port.yaml")).stdin(Stdio::null()).stdout(Stdio::null());
    let _husk = Process(husk.spawn().expect("husk starts"));
    let retries = ["--retry", "100", "--retry-delay", "1", "--retry-all-errors"];
    let status = curl(&[&retries[..], &["-o", "/dev/null", "-w", "%{http_code}", "http://127.0.0.1:24091/"]].concat());
    assert_eq!(status.as_deref(), Ok("200"));
}

#[test]
fn manifest_with_a_service_runs() {
    let manifest = fs::read_to_string(root().join("tests/faults/pod-with-service.yaml")).expect("the manifest");
    let (code, text) = run(&manifest, &["-t", "2s"]);
    assert_eq!(code, Some(TIMED_OUT), "{text}");
    assert!(text.contains("Scheduled") && !text.contains("warning"), "{text}");
}

#[test]
fn component_that_imports_http_runs() {
    let component = tempfile::Builder::new().suffix(".wat").tempfile().expect("a file");
    let text = r#"(component
        (import "wasi:http/types@0.2.0" (instance (export "fields" (type (sub resource)))))
        (core module $main (func (export "run") (result i32) (i32.const 0)))
        (core instance $main (instantiate $main))
        (func $run (result (result)) (canon lift (core func $main "run")))
        (instance $exports (export "run" (func $run)))
        (export "wasi:cli/run@0.2.0" (instance $exports)))"#;
    fs::write(&component, text).expect("written");
    let (code, text) =
        run(&pod("http", "http", "restartPolicy: Never", &format!("image: {}", component.path().display())), &[]);
    assert_eq!(code, Some(SUCCEEDED), "{text}");
}

#[test]
fn unauthenticated_port_of_an_agent_is_blocked() {
    if !is_isolated() {
        return;
    }
    for address in ["127.0.0.1:8001", "127.0.0.1:8002"] {
        peers::echo(address);
    }
    let config = tempfile::NamedTempFile::new().expect("a file");
    let text =
        "{apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration, husk: {listen: '127.0.0.1:8001'}}";
    fs::write(&config, text).expect("written");
    let container = "image: busybox, command: [sh, -c, 'nc -z 127.0.0.1 8002 && ! nc -z 127.0.0.1 8001']";
    let manifest = pod("client", "client", "restartPolicy: Never, hostNetwork: true", container);
    let (code, text) = run(&manifest, &["--config", &config.path().display().to_string()]);
    assert_eq!(code, Some(SUCCEEDED), "{text}");
}
