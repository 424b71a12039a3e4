//! Discovery and certificate requests.

use std::fs;

use husk_cluster::{Bootstrap, Credentials, JoinCommand, JoinProgress, maintain_serving_certificate};
use husk_control_plane::{Authority, ControlPlane, wait_for};
use serde_json::json;
use tokio::sync::watch;

use crate::join::node::{Node, REQUESTS, command, control_plane, decide, forget_requests, requests};

#[test]
fn joins_with_the_command_from_kubeadm() {
    let Some(plane) = control_plane() else { return };
    let mut node = Node::new("edge");
    node.start();
    let printed = plane.tool("kubeadm").args(["token", "create", "--print-join-command"]).output().expect("kubeadm");
    assert!(printed.status.success(), "{}", String::from_utf8_lossy(&printed.stderr));
    let file = node.dir.path().join("join.txt");
    fs::write(&file, printed.stdout).expect("written");
    node.config.request_join(&Bootstrap::read(&file).expect("valid")).expect("stored");
    node.wait_until_accepted();
    assert_eq!(node.config.join_progress(), JoinProgress::Joined);

    // The certificate survives a restart, and a request that fails.
    let (identity, token, hash) = (node.identity(), plane.create_token(), plane.ca_hash());
    node.start();
    for (token, hash, expected) in [
        (format!("{}.0000000000000000", &token[..6]), hash.clone(), "the secret of token"),
        ("zzzzzz.0000000000000000".into(), hash, "has no token with the ID zzzzzz"),
        (token.clone(), Authority::generate().hash(), "does not match --discovery-token-ca-cert-hash"),
    ] {
        let command = JoinCommand::new(&plane.server(), &token, &[hash], false).expect("well-formed");
        node.config.request_join(&Bootstrap::Command(command)).expect("stored");
        let message = node.wait_for_failure();
        assert!(message.contains(expected) && message.contains("kubeadm token create"), "{message}");
    }
    let file = node.dir.path().join("bootstrap.conf");
    let wrong = json!({"token": "zzzzzz.0000000000000000"});
    fs::write(&file, plane.authority().kubeconfig_for(&plane.server(), &wrong)).expect("written");
    node.config.request_join(&Bootstrap::read(&file).expect("valid")).expect("stored");
    assert!(node.wait_for_failure().contains("rejects the bootstrap token"));
    node.wait_until_accepted();
    assert_eq!((node.identity(), requests(&plane).len()), (identity, 1));

    assert_eq!(node.config.leave(), Ok(true));
    wait_for("the credentials to be dropped", || node.identity().is_none().then_some(()));
    let files: Vec<_> =
        fs::read_dir(&node.config.dir).expect("a directory").flatten().map(|it| it.file_name()).collect();
    assert_eq!(files, ["left"]);
    node.config.request_join(&command(&plane, &plane.server())).expect("stored");
    node.wait_until_accepted();
}

#[test]
fn requests_await_manual_approval() {
    let Some(plane) = control_plane() else { return };
    plane.delete("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/approve-bootstrap");
    restart_while_awaiting_approval_completes_the_join(&plane);
    forget_requests(&plane);
    denied_request_is_reported_and_not_repeated(&plane);
    serving_certificate_follows_the_addresses(&plane);
}

fn restart_while_awaiting_approval_completes_the_join(plane: &ControlPlane) {
    let mut node = Node::new("edge");
    let kubeconfig = node.dir.path().join("etc/kubelet.conf");
    node.config.kubeconfig = Some(kubeconfig.clone());
    node.config.bootstrap_kubeconfig = Some(plane.bootstrap_kubeconfig());
    node.start();
    let request = wait_for("a request", || requests(plane).pop());

    // Neither a restart nor a lost watch stores anything in place of the certificate.
    node.start();
    plane.stop_apiserver();
    plane.start_apiserver();
    assert!(!kubeconfig.exists() && node.identity().is_none());
    decide(plane, &request, "Approved");
    node.wait_until_accepted();
    assert_eq!(requests(plane).len(), 1);
    assert_eq!(Credentials::read(&kubeconfig).map(|read| (read.identity, read.token)), Ok((node.identity(), None)));
    let own = plane.kubectl().args(["auth", "whoami", "--kubeconfig"]).arg(&kubeconfig).output().expect("kubectl");
    assert!(String::from_utf8_lossy(&own.stdout).contains("system:node:edge"), "{own:?}");
}

fn denied_request_is_reported_and_not_repeated(plane: &ControlPlane) {
    let mut node = Node::new("edge");
    node.config.request_join(&command(plane, &plane.server())).expect("stored");
    node.start();
    let denied = wait_for("a request", || requests(plane).pop());
    let is_reported = |message: &str| message.contains("kubectl certificate approve");
    wait_for("the remedy", || {
        matches!(node.config.join_progress(), JoinProgress::Pending(it) if is_reported(&it)).then_some(())
    });
    decide(plane, &denied, "Denied");
    let (message, name) = (node.wait_for_failure(), denied["metadata"]["name"].as_str().expect("a name"));
    assert!(
        message.contains("was denied (by the test)") && message.contains(&format!("delete csr {name}")),
        "{message}"
    );
    assert!(node.config.credentials().is_none() && requests(plane).len() == 1);

    plane.delete(&format!("{REQUESTS}/{name}"));
    decide(plane, &wait_for("another request", || requests(plane).pop()), "Approved");
    node.wait_until_accepted();
}

fn serving_certificate_follows_the_addresses(plane: &ControlPlane) {
    let mut node = Node::new("edge");
    node.config.kubeconfig = Some(plane.node_kubeconfig("edge"));
    node.start();
    let ((runtime, client), dir) = (node.running(), node.config.dir.clone());
    let ((names, wanted), (publish, current)) = (watch::channel(Vec::new()), watch::channel(None));
    runtime.spawn(maintain_serving_certificate(client.clone(), dir.clone(), "edge".into(), wanted, publish));
    for name in ["127.0.0.1", "edge.example"] {
        names.send_replace(vec![name.to_owned()]);
        let pending = || requests(plane).into_iter().find(|request| request["status"]["conditions"].is_null());
        decide(plane, &wait_for("a request", pending), "Approved");
        wait_for(name, || current.borrow().clone().filter(|identity| identity.info().names == [name]));
    }

    plane.stop_apiserver();
    let (publish, restored) = watch::channel(None);
    runtime.spawn(maintain_serving_certificate(client.clone(), dir, "edge".into(), names.subscribe(), publish));
    assert_eq!(Some(wait_for("the stored certificate", || restored.borrow().clone())), *current.borrow());
}
