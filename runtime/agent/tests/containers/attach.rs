//! Tests for attaching to a container's main process.

use husk_kubectl::{CommandOutput, Kubectl};
use husk_prerequisites::kubectl;
use husk_test_support::async_wait::within;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use crate::containers::fixture::{Fixture, shell_pod};

/// Returns a pod that echoes its input.
fn echo_pod(name: &str, once: bool) -> Value {
    let script = "echo up; while read line; do echo \"got $line\"; done; echo over >&2";
    let mut pod = shell_pod(name, script);
    pod["spec"]["restartPolicy"] = "Never".into();
    let container = &mut pod["spec"]["containers"][0];
    (container["stdin"], container["stdinOnce"]) = (json!(true), json!(once));
    pod
}

#[tokio::test(flavor = "multi_thread")]
async fn detaching_leaves_the_container_running() {
    let fixture = Fixture::start().await;
    fixture.create(&echo_pod("web", false)).await;
    fixture.wait_until_running("web").await;
    for (n, program) in kubectl::oldest_and_newest().iter().enumerate() {
        let kubectl = Kubectl::new(program, fixture.address);
        let mut child = kubectl.start(&["attach", "-i", "web"]);
        let (mut stdin, stdout) = (child.stdin.take().expect("a pipe"), child.stdout.take().expect("a pipe"));
        stdin.write_all(format!("word {n}\n").as_bytes()).await.expect("written");
        let line = within("an answer", BufReader::new(stdout).lines().next_line()).await.expect("read");
        assert_eq!(line, Some(format!("got word {n}")), "{program:?}");
        child.kill().await.expect("killed");
    }
    let (_, text) = fixture.client().get("/api/v1/namespaces/default/pods/web/log").await;
    let echoed =
        kubectl::oldest_and_newest().iter().enumerate().map(|(n, _)| format!("got word {n}\n")).collect::<String>();
    assert_eq!(text, format!("up\n{echoed}"), "its input is still open");
    assert_eq!(fixture.status("web").await["phase"], "Running");
}

#[tokio::test(flavor = "multi_thread")]
async fn stdin_once_closes_after_first_attach() {
    let fixture = Fixture::start().await;
    for (n, program) in kubectl::oldest_and_newest().iter().enumerate() {
        let (name, kubectl) = (format!("web-{n}"), Kubectl::new(program, fixture.address));
        fixture.create(&echo_pod(&name, true)).await;
        fixture.wait_until_running(&name).await;
        let attached = kubectl.with_input(&["attach", "-i", &name], "a word\n").await;
        assert_eq!(attached.out, "got a word\n", "{program:?}: {attached:?}");
        assert_eq!((attached.code, attached.err.contains("over\n")), (0, true), "{attached:?}");
        fixture
            .wait_for_container(&name, "main", "has ended", |status| status["state"]["terminated"]["exitCode"] == 0)
            .await;
        let late = kubectl.run(&["attach", &name]).await.failed();
        assert!(late.contains("completed pod"), "{late}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn attach_without_stdin_streams_output() {
    let fixture = Fixture::start().await;
    fixture.create(&shell_pod("web", "while :; do echo tick; sleep 0.05; done")).await;
    fixture.wait_until_running("web").await;
    let Some(program) = kubectl::oldest_and_newest().pop() else { return };
    let mut child = Kubectl::new(&program, fixture.address).start(&["attach", "web"]);
    let mut ticks = [0; 10];
    within("ticks", child.stdout.as_mut().expect("a pipe").read_exact(&mut ticks)).await.expect("read");
    assert_eq!(&ticks, b"tick\ntick\n");
    let deleted = fixture.client().send("DELETE", "/api/v1/namespaces/default/pods/web", &Value::Null).await;
    assert!(deleted.0 < 300, "{deleted:?}");
    assert_eq!(CommandOutput::from(within("kubectl ends", child.wait_with_output()).await.expect("it ran")).code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn end_of_input_detaches() {
    let fixture = Fixture::start().await;

    // Continuous output must not keep the client attached.
    let mut pod = echo_pod("web", false);
    pod["spec"]["containers"][0]["command"] =
        json!(["sh", "-c", "while :; do echo tick; echo tock >&2; sleep 0.2; done"]);
    fixture.create(&pod).await;
    fixture.wait_until_running("web").await;

    for program in kubectl::oldest_and_newest() {
        let attached = Kubectl::new(&program, fixture.address).with_input(&["attach", "-i", "web"], "a word\n").await;
        assert_eq!(attached.code, 0, "{program:?}: {attached:?}");
    }
    assert_eq!(fixture.status("web").await["phase"], "Running");
}
