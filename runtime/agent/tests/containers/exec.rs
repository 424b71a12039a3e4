//! Tests for `kubectl exec`.

use husk_kubectl::{CommandOutput, Kubectl};
use husk_prerequisites::kubectl;
use husk_test_support::async_wait::{until, within};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::containers::fixture::{Fixture, shell_pod};

/// Starts a node with one running pod.
async fn fixture_with_pod() -> Fixture {
    let fixture = Fixture::start().await;
    fixture.create(&shell_pod("web", "echo up; sleep 86400")).await;
    fixture.wait_until_running("web").await;
    fixture
}

#[tokio::test(flavor = "multi_thread")]
async fn exec_has_its_own_output_and_exit_code() {
    let fixture = fixture_with_pod().await;
    for program in kubectl::oldest_and_newest() {
        let kubectl = Kubectl::new(&program, fixture.address);
        for code in [0, 3, 126, 255] {
            let script = format!("echo out; echo bad >&2; exit {code}");
            let output = kubectl.run(&["exec", "web", "--", "sh", "-c", &script]).await;
            assert_eq!((output.code, output.out.as_str()), (code, "out\n"), "{program:?}: {output:?}");
            let exit_message =
                if code == 0 { String::new() } else { format!("command terminated with exit code {code}\n") };
            assert_eq!(output.err, format!("bad\n{exit_message}"));
        }
        let output = kubectl.run(&["exec", "web", "--", "nosuch", "word"]).await;
        assert_eq!(output.code, 127, "{program:?}: {output:?}");
        assert!(output.err.contains("nosuch: not found"), "{output:?}");
        assert_eq!(kubectl.run(&["logs", "web"]).await.ok(), "up\n", "exec output is not in the container's log");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn exec_streams_fifty_megabytes_unchanged() {
    let fixture = fixture_with_pod().await;
    let sent: Vec<u8> = (0..50 << 20).map(|at: u32| (at.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let Some(program) = kubectl::oldest_and_newest().pop() else { return };
    let mut child = Kubectl::new(&program, fixture.address).start(&["exec", "-i", "web", "--", "cat"]);
    let (mut stdin, mut stdout) = (child.stdin.take().expect("a pipe"), child.stdout.take().expect("a pipe"));
    let sending = {
        let sent = sent.clone();
        tokio::spawn(async move { stdin.write_all(&sent).await })
    };
    let mut received = Vec::new();
    within("all output arrives", stdout.read_to_end(&mut received)).await.expect("read");
    sending.await.expect("no panic").expect("written");
    assert_eq!(CommandOutput::from(within("kubectl ends", child.wait_with_output()).await.expect("it ran")).code, 0);
    assert!(received == sent, "{} bytes of {}", received.len(), sent.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn exec_process_ends_with_its_client() {
    let fixture = fixture_with_pod().await;
    let Some(program) = kubectl::oldest_and_newest().pop() else { return };
    let script = "while :; do echo alive >> /tmp/signs; echo alive; sleep 0.02; done";
    let kubectl = Kubectl::new(&program, fixture.address);
    let mut child = kubectl.start(&["exec", "web", "--", "sh", "-c", script]);
    let mut stdout = child.stdout.take().expect("a pipe");
    within("the process starts", stdout.read_u8()).await.expect("read");
    child.kill().await.expect("killed");
    let mut previous_count = String::new();
    until("the process exits", async || {
        let count = kubectl.run(&["exec", "web", "--", "sh", "-c", "wc -l < /tmp/signs; sleep 0.2"]).await.ok();
        let is_dead = count == previous_count;
        previous_count = count;
        is_dead.then_some(())
    })
    .await;
}
