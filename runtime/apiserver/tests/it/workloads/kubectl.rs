//! Workloads with the real `kubectl`.

use husk_kubectl::Kubectl;
use husk_prerequisites::kubectl;
use serde_json::json;

use super::{KINDS, create, web, workload, yaml};
use crate::it::client::MERGE;
use crate::it::server::Server;

/// Runs a command without quoted arguments. Returns its output with each run of whitespace as one space.
async fn run(kubectl: &Kubectl, command: &str) -> String {
    let out = kubectl.run(&command.split(' ').collect::<Vec<_>>()).await.ok();
    out.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kubectl_version_applies_and_lists_workloads() {
    for program in kubectl::all() {
        let server = Server::start().await;
        let kubectl = Kubectl::new(&program, server.address);
        let manifest = KINDS.map(|kind| workload(kind, "").to_string()).join("\n");
        for outcome in ["created", "unchanged"] {
            let out = kubectl.with_input(&["apply", "-f", "-"], &manifest).await.ok();
            assert_eq!(out.matches(outcome).count(), KINDS.len(), "{program:?}: {out}");
        }
        create(&server.client(), "ControllerRevision", "").await;
        let status = "status: {succeeded: 1, conditions: [{type: Complete, status: 'True'}], \
            startTime: '2030-01-01T00:00:00Z', completionTime: '2030-01-01T00:02:05Z'}";
        server.client().patch(&(web("Job") + "/status"), MERGE, &yaml(status)).await.ok();
        let table = run(&kubectl, "get all,podtemplates,controllerrevisions -o wide").await;
        let parts = [
            "READY UP-TO-DATE AVAILABLE AGE CONTAINERS IMAGES SELECTOR deployment.apps/web 0/1 0 0 ",
            "s app app:1 app=web",
            "replicaset.apps/web 1 0 0 ",
            "replicationcontroller/web 1 0 0 ",
            "daemonset.apps/web 0 0 0 0 0 <none> ",
            "READY AGE CONTAINERS IMAGES statefulset.apps/web 0/1 ",
            "job.batch/web Complete 1/1 2m5s ",
            "cronjob.batch/web */5 * * * * <none> False 0 <none> ",
            "podtemplate/web app app:1 app=web",
            "controllerrevision.apps/web <none> 1 ",
        ];
        for part in parts {
            assert!(table.contains(part), "{part} in {table}");
        }
        assert_eq!(run(&kubectl, "describe deploy,rs,ds,sts,job,cj,rc").await.matches("Image: app:1").count(), 7);
        run(&kubectl, "scale deploy,rs,sts,rc web --replicas=2").await;
        assert_eq!(run(&kubectl, "get deploy,rs,sts,rc -o jsonpath={..spec.replicas}").await, "2 2 2 2");
        assert_eq!(run(&kubectl, "delete deploy,rs,ds,sts,job,cj,rc web").await.matches("deleted").count(), 7);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_kubectl_version_edits_a_rollout() {
    for program in kubectl::all() {
        let server = Server::start().await;
        let (kubectl, client) = (Kubectl::new(&program, server.address), server.client());
        let containers = "[{name: app, image: 'app:1', env: [{name: A, value: ''}]}, {name: proxy, image: 'proxy:1'}]";
        let template = format!("spec: {{template: {{spec: {{containers: {containers}}}}}}}");
        let revision = "metadata: {annotations: {deployment.kubernetes.io/revision: '2'}}";
        let original = create(&client, "Deployment", &format!("{revision}, {template}")).await;
        let spec = async || client.get(&web("Deployment")).await.ok()["spec"].take();
        // These ReplicaSets are the history that the Deployment's controller would have recorded.
        let owner = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "name": "web",
            "uid": original["metadata"]["uid"], "controller": true,
        });
        for revision in [1, 2] {
            let annotations = json!({"deployment.kubernetes.io/revision": revision.to_string()});
            let metadata = json!({
                "name": format!("web-{revision}"), "labels": {"app": "web"},
                "annotations": annotations, "ownerReferences": [owner],
            });
            let template = spec().await["template"].take();
            create(&client, "ReplicaSet", &format!("metadata: {metadata}, spec: {{template: {template}}}")).await;
            if revision == 1 {
                run(&kubectl, "set image deploy/web proxy=proxy:2").await;
            }
        }
        assert_eq!(run(&kubectl, "get deploy web -o jsonpath={..image}").await, "app:1 proxy:2");
        run(&kubectl, "rollout undo deploy/web").await;
        assert_eq!(spec().await, original["spec"], "{program:?}");
        run(&kubectl, "rollout pause deploy/web").await;
        assert_eq!(spec().await["paused"], true);
        run(&kubectl, "rollout resume deploy/web").await;
        assert_eq!(spec().await, original["spec"]);
        run(&kubectl, "rollout restart deploy/web").await;
        assert!(spec().await["template"]["metadata"]["annotations"]["kubectl.kubernetes.io/restartedAt"].is_string());
        run(&kubectl, "scale deploy/web --current-replicas=1 --replicas=0").await;
        assert_eq!(spec().await["replicas"], 0);
    }
}
