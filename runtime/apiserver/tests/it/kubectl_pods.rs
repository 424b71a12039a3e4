//! Tests with the real `kubectl` and running pods.

use husk_apiserver::{EventTimes, RESOURCES};
use husk_core::event::{Event, EventKind};
use husk_kubectl::{CommandOutput, Kubectl};
use husk_prerequisites::kubectl;
use husk_test_support::async_wait::within;
use jiff::Timestamp;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, BufReader, Lines};

use crate::it::server::{NODE, Server, pod, shell_pod};

async fn wait_until_ready(kubectl: &Kubectl, name: &str) {
    let out = kubectl.run(&["wait", "--for=condition=Ready", &format!("pod/{name}"), "--timeout=60s"]).await.ok();
    assert_eq!(out, format!("pod/{name} condition met\n"));
}

/// Reads lines until one contains `text`.
async fn wait_for_line<R: AsyncBufRead + Unpin>(lines: &mut Lines<R>, text: &str) {
    let found = async { while !lines.next_line().await.expect("it reads").expect("more output").contains(text) {} };
    within(&format!("a line with {text:?}"), found).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pod_lifecycle_works_with_every_kubectl_version() {
    for program in kubectl::all() {
        let server = Server::start().await;
        let kubectl = Kubectl::new(&program, server.address);
        let manifest = shell_pod("web", "echo up; trap 'exit 0' TERM; while :; do sleep 0.05; done").to_string();
        assert_eq!(kubectl.with_input(&["apply", "-f", "-"], &manifest).await.ok(), "pod/web created\n", "{program:?}");
        wait_until_ready(&kubectl, "web").await;
        let wide = kubectl.run(&["get", "pods", "-o", "wide"]).await.ok();
        assert!(
            wide.contains("web") && wide.contains("1/1") && wide.contains("Running") && wide.contains(NODE),
            "{wide}"
        );
        assert!(kubectl.run(&["get", "all"]).await.ok().contains("web"));
        let changed = manifest.replace("\"image\":\"shell\"", "\"image\":\"shell:2\"");
        assert_eq!(kubectl.with_input(&["apply", "-f", "-"], &changed).await.ok(), "pod/web configured\n");
        kubectl.run(&["set", "image", "pod/web", "main=shell:3"]).await.ok();
        let image = kubectl.run(&["get", "pod", "web", "-o", "jsonpath={.spec.containers[0].image}"]).await.ok();
        assert_eq!(image, "shell:3");
        assert_eq!(kubectl.run(&["logs", "web"]).await.ok(), "up\n");
        assert!(
            kubectl
                .run(&["logs", "web", "--previous"])
                .await
                .failed()
                .contains("previous terminated container \"main\"")
        );
        let described = kubectl.run(&["describe", "pod", "web"]).await.ok();
        assert!(
            described.contains("Running") && described.contains("Ready") && described.contains("shell:3"),
            "{described}"
        );
        let immutable = manifest.replace("\"terminationGracePeriodSeconds\":5", "\"terminationGracePeriodSeconds\":6");
        let err = kubectl.with_input(&["apply", "-f", "-"], &immutable).await.failed();
        assert!(err.contains("is invalid") && err.contains("pod updates may not change fields"), "{err}");
        let mut watching = kubectl.start(&["get", "pods", "-w"]);
        let mut lines = BufReader::new(watching.stdout.take().expect("a pipe")).lines();
        wait_for_line(&mut lines, "Running").await;
        assert_eq!(
            kubectl.run(&["delete", "pod", "web"]).await.ok().trim_end_matches(" from default namespace\n").trim_end(),
            "pod \"web\" deleted"
        );
        wait_for_line(&mut lines, "Terminating").await;
        watching.kill().await.expect("it runs");
        assert!(kubectl.run(&["get", "pod", "web"]).await.failed().contains("NotFound"));
        server.shut_down().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exec_works_with_websocket_kubectl_versions() {
    for program in kubectl::with_websockets() {
        let server = Server::start().await;
        let kubectl = Kubectl::new(&program, server.address);
        kubectl.with_input(&["create", "-f", "-"], &pod("web").to_string()).await.ok();
        wait_until_ready(&kubectl, "web").await;
        let output = kubectl.run(&["exec", "web", "--", "sh", "-c", "sleep 0.1; echo out; echo bad >&2; exit 3"]).await;
        assert_eq!(output.code, 3, "{program:?}: {output:?}");
        assert_eq!(output.out, "out\n");
        assert!(output.err.starts_with("bad\n"), "{}", output.err);
        let echoed = kubectl.with_input(&["exec", "-i", "web", "--", "cat"], "hello\nworld\n").await.ok();
        assert_eq!(echoed, "hello\nworld\n");
        let err = kubectl.run(&["exec", "web", "-c", "other", "--", "true"]).await.failed();
        assert!(err.contains("container other") || err.contains("other is not valid"), "{err}");
        server.shut_down().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exec_works_over_spdy() {
    for program in kubectl::all() {
        let server = Server::start().await;
        let kubectl = Kubectl::new(&program, server.address);
        kubectl.with_input(&["create", "-f", "-"], &pod("web").to_string()).await.ok();
        wait_until_ready(&kubectl, "web").await;
        let exec = async |script: &str| {
            let mut command = tokio::process::Command::from(kubectl.command(&["exec", "-i", "web", "--", "sh", "-c"]));
            command.arg(script).env("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", "false");
            CommandOutput::from(within("kubectl exits", command.output()).await.expect("kubectl runs"))
        };
        let output = exec("cat; echo out; echo bad >&2; exit 3").await;
        // Old versions first warn about the missing kubeconfig.
        let has_stderr = output.err.lines().any(|line| line == "bad");
        assert!(output.code == 3 && output.out == "out\n" && has_stderr, "{program:?}: {output:?}");
        assert_eq!(exec("head -c 3000000 /dev/zero").await.ok().len(), 3_000_000);
        server.shut_down().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_cordoned_and_drained() {
    // `kubectl drain` waits for seconds between retries, so test only the first and last version.
    let versions = kubectl::all();
    for program in versions.first().into_iter().chain(versions.last()) {
        let server = Server::start().await;
        let kubectl = Kubectl::new(program, server.address);
        let budget = ["create", "pdb", "b", "--selector=guarded=yes", "--min-available=1"];
        kubectl.run(&budget).await.ok();
        for name in ["a", "b"] {
            let mut pod = pod(name);
            pod["metadata"]["labels"]["guarded"] = "yes".into();
            kubectl.with_input(&["create", "-f", "-"], &pod.to_string()).await.ok();
            wait_until_ready(&kubectl, name).await;
        }
        kubectl.run(&["cordon", NODE]).await.ok();
        assert!(kubectl.run(&["get", "nodes"]).await.ok().contains("Ready,SchedulingDisabled"));
        // One pod may be evicted. The other is blocked until the budget is deleted.
        let mut drain = kubectl.start(&["drain", NODE, "--force", "--timeout=120s"]);
        let mut lines = BufReader::new(drain.stderr.take().expect("a pipe")).lines();
        wait_for_line(&mut lines, "disruption budget").await;
        kubectl.run(&["delete", "pdb", "b"]).await.ok();
        let code = drain.wait().await.expect("it runs").code();
        assert_eq!(code, Some(0), "{program:?}");
        assert_eq!(kubectl.json(&["get", "pods"]).await["items"].as_array().map(Vec::len), Some(0));
        kubectl.run(&["uncordon", NODE]).await.ok();
        server.shut_down().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_are_shown_with_their_pod() {
    for program in kubectl::all() {
        let server = Server::start().await;
        let kubectl = Kubectl::new(&program, server.address);
        kubectl.with_input(&["create", "-f", "-"], &pod("web").to_string()).await.ok();
        wait_until_ready(&kubectl, "web").await;
        let pods = RESOURCES.iter().find(|resource| resource.kind == "Pod").expect("pods");
        let objects = server.api.objects();
        let object = objects.get(&pods.key("default", "web")).await.expect("memory").expect("a pod");
        for count in 1..=3 {
            let event = Event {
                pod: "uid".into(),
                field_path: "spec.containers{main}".into(),
                kind: EventKind::Warning,
                reason: "BackOff".into(),
                message: "Back-off restarting failed container main".into(),
                count,
                first_seen: husk_core::Instant::ZERO,
                last_seen: husk_core::Instant::ZERO,
            };
            let times = EventTimes { first: Timestamp::now(), last: Timestamp::now() };
            objects.record_event(&object, &event, times, NODE).await.expect("memory");
        }
        let all = kubectl.run(&["get", "events"]).await.ok();
        assert!(all.contains("BackOff") && all.contains("pod/web"), "{all}");
        assert_eq!(all.lines().count(), 2, "one object for a series: {all}");
        let pod_events = kubectl.run(&["events", "--for", "pod/web"]).await.ok();
        assert!(pod_events.contains("BackOff") && pod_events.contains("x3"), "{program:?}: {pod_events}");
        let described = kubectl.run(&["describe", "pod", "web"]).await.ok();
        assert!(described.contains("Back-off restarting failed container main"), "{described}");
        server.shut_down().await;
    }
}
