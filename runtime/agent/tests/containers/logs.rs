//! Tests for container logs.

use husk_kubectl::{CommandOutput, Kubectl};
use husk_prerequisites::kubectl;
use husk_test_support::async_wait::{until, within};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::containers::fixture::{Fixture, shell_pod};

/// Returns a shell command that waits for a file in a volume, so that a test controls the script's progress.
fn wait_for(file: &str) -> String {
    format!("until [ -e /gate/{file} ]; do sleep 0.05; done")
}

/// Returns a pod that mounts a directory of the test at `/gate`.
fn gated_pod(fixture: &Fixture, name: &str, script: &str) -> serde_json::Value {
    let gate = fixture.dir.path().join("gate");
    std::fs::create_dir_all(&gate).expect("made");
    let mut pod = shell_pod(name, script);
    pod["spec"]["volumes"] = json!([{"name": "gate", "hostPath": {"path": gate}}]);
    pod["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "gate", "mountPath": "/gate"}]);
    pod
}

fn open_gate(fixture: &Fixture, file: &str) {
    std::fs::write(fixture.dir.path().join("gate").join(file), "").expect("written");
}

#[tokio::test(flavor = "multi_thread")]
async fn log_covers_one_instance() {
    let fixture = Fixture::start().await;
    // The first instance fails, and the second keeps running.
    let script = format!(
        "if [ -e /gate/second ]; then echo two; echo again; {}; echo end; exit 0; fi; echo one; echo bad >&2; touch /gate/second; exit 3",
        wait_for("go")
    );
    let pod = gated_pod(&fixture, "web", &script);
    fixture.create(&pod).await;
    fixture
        .wait_for_container("web", "main", "was restarted", |status| {
            status["restartCount"] == 1 && !status["state"]["running"].is_null()
        })
        .await;
    for program in kubectl::oldest_and_newest() {
        let kubectl = Kubectl::new(&program, fixture.address);
        let text = until("the log has output", async || {
            Some(kubectl.run(&["logs", "web"]).await.ok()).filter(|text| text.contains("again"))
        });
        assert_eq!(text.await, "two\nagain\n", "{program:?}");
        assert_eq!(kubectl.run(&["logs", "web", "--tail=1"]).await.ok(), "again\n");
        assert_eq!(kubectl.run(&["logs", "web", "--previous"]).await.ok(), "one\nbad\n");
        let timed = kubectl.run(&["logs", "web", "--previous", "--timestamps", "--tail=1"]).await.ok();
        let (time, text) = timed.split_once(' ').expect("a time");
        assert!(time.parse::<jiff::Timestamp>().is_ok() && text == "bad\n", "{timed}");
    }
    let mut following = Vec::new();
    for program in kubectl::oldest_and_newest() {
        let mut child = Kubectl::new(&program, fixture.address).start(&["logs", "-f", "web"]);
        let mut lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        let read = async { (lines.next_line().await, lines.next_line().await) };
        let (one, two) = within("two lines", read).await;
        assert_eq!([one.expect("read"), two.expect("read")], [Some("two".into()), Some("again".into())]);
        following.push((child, lines));
    }
    open_gate(&fixture, "go");
    for (child, mut lines) in following {
        assert_eq!(within("a line", lines.next_line()).await.expect("read"), Some("end".into()));
        // The stream ends, because the restarted container is a new instance.
        assert_eq!(within("an end", lines.next_line()).await.expect("read"), None);
        assert_eq!(
            CommandOutput::from(within("kubectl ends", child.wait_with_output()).await.expect("it ran")).code,
            0
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn long_and_unterminated_lines_are_intact() {
    let fixture = Fixture::start().await;
    let script = "i=0; while [ $i -lt 2500 ]; do printf 0123456789; i=$((i+1)); done; echo; printf 'no end'";
    let mut pod = shell_pod("web", script);
    pod["spec"]["restartPolicy"] = "Never".into();
    fixture.create(&pod).await;
    fixture.wait_for_container("web", "main", "has ended", |status| !status["state"]["terminated"].is_null()).await;
    let (code, text) = fixture.client().get("/api/v1/namespaces/default/pods/web/log").await;
    assert_eq!((code, text), (200, "0123456789".repeat(2500) + "\nno end"));
    let (_, text) = fixture.client().get("/api/v1/namespaces/default/pods/web/log?follow=true&tailLines=1").await;
    assert_eq!(text, "no end");
    for program in kubectl::oldest_and_newest() {
        let text = Kubectl::new(&program, fixture.address).run(&["logs", "web", "--previous"]).await.failed();
        assert!(text.contains("previous terminated container \"main\" in pod \"web\" not found"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_follower_does_not_block_the_pod() {
    let Some(program) = kubectl::oldest_and_newest().pop() else { return };
    let fixture = Fixture::start().await;

    // The output exceeds the buffers of the log, the connection and kubectl.
    let script = format!("echo up; {}; dd if=/dev/zero bs=64k count=384", wait_for("go"));
    let mut pod = gated_pod(&fixture, "web", &script);
    pod["spec"]["restartPolicy"] = "Never".into();
    fixture.create(&pod).await;
    fixture.wait_until_running("web").await;

    let mut child = Kubectl::new(&program, fixture.address).start(&["logs", "-f", "web"]);
    let mut lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
    assert_eq!(within("a line", lines.next_line()).await.expect("read"), Some("up".into()));

    open_gate(&fixture, "go");
    fixture
        .wait_for_container("web", "main", "has ended", |status| status["state"]["terminated"]["exitCode"] == 0)
        .await;
    child.kill().await.expect("killed");
}
