//! Tests for ephemeral containers.

use husk_kubectl::Kubectl;
use husk_prerequisites::kubectl;
use husk_test_support::async_wait::{TIMEOUT, within};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::ChildStdout;

use crate::containers::fixture::{Fixture, shell_pod};

#[tokio::test(flavor = "multi_thread")]
async fn debug_container_sees_target_files_and_env() {
    let fixture = Fixture::start().await;
    let mut pod = shell_pod("web", "echo secret > /data/file; echo up; sleep 86400");
    pod["spec"]["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
    let main = &mut pod["spec"]["containers"][0];
    main["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    main["env"] = json!([{"name": "COLOUR", "value": "green"}]);
    fixture.create(&pod).await;
    fixture.wait_until_running("web").await;
    for (n, program) in kubectl::oldest_and_newest().iter().enumerate() {
        let kubectl = Kubectl::new(program, fixture.address);
        let name = format!("debugger-{n}");
        let script = "until [ -e /data/file ]; do sleep 0.05; done; echo $COLOUR $(cat /data/file); exit 3";
        let named = ["debug", "web", "--image=toolbox", "--profile=general", "--target=main", "-c", &name];
        kubectl.run(&[&named[..], &["--", "sh", "-c", script]].concat()).await.ok();
        fixture
            .wait_for_container("web", &name, "has ended", |status| status["state"]["terminated"]["exitCode"] == 3)
            .await;
        assert_eq!(kubectl.run(&["logs", "web", "-c", &name]).await.ok(), "green secret\n", "{program:?}");
    }
    let status = fixture.status("web").await;
    assert_eq!((&status["phase"], &status["containerStatuses"][0]["restartCount"]), (&json!("Running"), &json!(0)));
    assert!(status["ephemeralContainerStatuses"].as_array().into_iter().flatten().all(|s| s["restartCount"] == 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn debug_container_reads_stdin() {
    let fixture = Fixture::start().await;
    fixture.create(&shell_pod("web", "sleep 86400")).await;
    fixture.wait_until_running("web").await;
    for (n, program) in kubectl::oldest_and_newest().iter().enumerate() {
        let kubectl = Kubectl::new(program, fixture.address);
        let name = format!("debugger-{n}");
        let script = "read line; echo \"got $line\"";
        let named = ["debug", "-i", "web", "--image=toolbox", "--profile=general", "-c", &name];
        let output = kubectl.with_input(&[&named[..], &["--", "sh", "-c", script]].concat(), "a word\n").await;
        assert!(output.code == 0 && output.out.contains("got a word"), "{program:?}: {output:?}");
    }
}

/// Reads terminal output until `wanted` appears.
async fn until(screen: &mut ChildStdout, wanted: &str) {
    let mut shown = Vec::new();
    let reading = async {
        while !String::from_utf8_lossy(&shown).contains(wanted) {
            let count = screen.read_buf(&mut shown).await.expect("read");
            assert_ne!(count, 0, "{wanted:?} in {:?}", String::from_utf8_lossy(&shown));
        }
    };
    let shown_in_time = tokio::time::timeout(TIMEOUT, reading).await;
    assert!(shown_in_time.is_ok(), "timed out waiting for {wanted:?}: {:?}", String::from_utf8_lossy(&shown));
}

// spec: EPH-06
#[tokio::test(flavor = "multi_thread")]
async fn interactive_shell_works_with_debug_and_exec() {
    let fixture = Fixture::start().await;
    fixture.create(&shell_pod("web", "sleep 86400")).await;
    fixture.wait_until_running("web").await;
    for (n, program) in kubectl::oldest_and_newest().iter().enumerate() {
        let kubectl = Kubectl::new(program, fixture.address);
        let commands = [
            format!("debug -it web --image=toolbox --profile=general --target=main -c debugger-{n}"),
            "exec -it web -- sh".to_owned(),
        ];
        for arguments in commands {
            let mut child = kubectl.start_at_terminal(&arguments);
            let mut keys = child.stdin.take().expect("a pipe");
            let mut screen = child.stdout.take().expect("a pipe");
            // The first prompt may have been printed before the client attached.
            keys.write_all(b"echo $((6 * 7))\r").await.expect("written");
            until(&mut screen, "42\r\n$ ").await;
            keys.write_all(b"sleep 86400\r").await.expect("written");
            until(&mut screen, "sleep 86400\r\n").await;
            keys.write_all(b"\x03").await.expect("written");
            until(&mut screen, "^C\r\n$ ").await;
            keys.write_all(b"exit\r").await.expect("written");
            within("kubectl ends", child.wait()).await.expect("it ran");
        }
    }
}
