//! Files in other encodings and with unusual syntax, through each subcommand that reads them.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use husk_test_support::husk::command;
use husk_test_support::wait::until;

use crate::cli::agent::{CommandOutput, TestAgent};

/// A pod that prints `it's hi`.
const POD: &str = r#"apiVersion: v1
kind: Pod
metadata: {name: saved}
spec:
  restartPolicy:	Never
  containers:
  - name: app
    image: busybox
    env: [{name: V, value: !!binary aGk=}]#comment
    command: [
      "echo", "it\'s $(V)"
    ]
"#;

/// Writes a file as `>` does in Windows PowerShell: UTF-16 with a byte order mark and CRLF.
fn save(path: &Path, text: &str) {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    fs::write(path, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).expect("written");
}

fn config_map(name: &str) -> String {
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\ndata: {{a: \"it\\'s größer\", <<: {{a: b}}}}\n"
    )
}

#[test]
fn standalone_commands_read_utf16() {
    let dir = tempfile::tempdir().expect("a directory");
    save(&dir.path().join("pod.yaml"), POD);
    save(&dir.path().join("config.yaml"), "cgroupDriver: systemd\nclusterDNS: [\n10.96.0.10\n]\n");
    save(&dir.path().join("scenario.yaml"), "until: 1m\n<<: {until: 2m}\n");
    let husk = |line: &str| {
        let mut husk = command();
        husk.current_dir(dir.path()).args(line.split(' ')).stdin(Stdio::null());
        let output = CommandOutput::new(husk.output().expect("husk starts"));
        assert_eq!(output.code, 0, "{line}: {output:?}");
        output
    };
    assert_eq!(husk("check --quiet pod.yaml").err, "");
    let run = husk("run --config config.yaml pod.yaml");
    assert!(run.out.contains("it's hi"), "{run:?}");
    assert_eq!(run.err.matches("no effect in Husk: cgroupDriver, clusterDNS\n").count(), 1, "{run:?}");
    let simulated = husk("simulate pod.yaml --scenario scenario.yaml");
    assert!(simulated.err.contains("scenario.yaml: line 2: until: kubectl replaces"), "{simulated:?}");
}

#[test]
fn apply_directories_and_bundles_read_utf16() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name: &str| dir.path().join(name).display().to_string();
    for name in ["manifests", "bundles"] {
        fs::create_dir(path(name)).expect("created");
    }
    for (file, name) in [("manifests/a.yaml", "static"), ("applied.yaml", "applied"), ("bundled.yaml", "bundled")] {
        save(&dir.path().join(file), &config_map(name));
    }
    let config = format!(
        "staticPodPath: {}\nfileCheckFrequency: 0s\nhusk: {{bundlesPath: {}}}\n",
        path("manifests"),
        path("bundles")
    );
    save(&dir.path().join("config.yaml"), &config);
    let build = command().args(["bundle", "build", &path("bundled.yaml"), "-o", &path("bundles/maps.tar")]).output();
    CommandOutput::new(build.expect("husk starts")).ok();

    let agent = TestAgent::start_with_flags(&["--config", &path("config.yaml")]);
    let applied = agent.husk(&["apply", "-f", &path("applied.yaml")]);
    assert!(applied.err.contains("applied.yaml:4: warning: data.a: kubectl replaces"), "{applied:?}");
    for name in ["applied", "static", "bundled"] {
        until(name, || (agent.husk(&["get", "cm", name]).code == 0).then_some(()));
        assert_eq!(agent.json(&["get", "cm", name])["data"]["a"], "it's größer");
    }
}
