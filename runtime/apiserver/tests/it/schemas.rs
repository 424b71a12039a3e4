//! Tests for what is generated from upstream's types: protobuf bodies and OpenAPI schemas.

use husk_apiserver::RESOURCES;
use husk_kubectl::Kubectl;
use husk_prerequisites::kubectl;
use serde_json::{Value, json};

use crate::it::server::{Server, pod};

const PODS: &str = "/api/v1/namespaces/default/pods";

#[tokio::test]
async fn every_writable_kind_has_a_protobuf_table() {
    let server = Server::start().await;
    let is_writable = |verbs: &[&str]| verbs.contains(&"create") || verbs.contains(&"update");
    let own = RESOURCES.iter().filter(|r| is_writable(r.verbs)).map(|r| (r.group, r.version, r.kind));
    let subresources = RESOURCES.iter().flat_map(|resource| resource.subresources);
    let payloads = subresources.filter(|s| is_writable(s.verbs)).filter_map(|s| s.kind);
    let field = |number: u8, content: &[u8]| [&[number << 3 | 2, content.len() as u8], content].concat();
    for (group, version, kind) in own.chain(payloads).chain([("", "v1", "Gadget")]) {
        let api_version = format!("{group}/{version}");
        let type_meta = [field(1, api_version.trim_start_matches('/').as_bytes()), field(2, kind.as_bytes())].concat();
        let body = [b"k8s\0".to_vec(), field(1, &type_meta)].concat();
        let headers = [("content-type", "application/vnd.kubernetes.protobuf")];
        // The body is decoded before it is compared with the path.
        let expected = match kind {
            "Gadget" => 415,
            "Pod" => 422,
            _ => 400,
        };
        let (code, _, message) = server.client().send("POST", PODS, &headers, body).await.error();
        assert_eq!(code, expected, "is {kind} of {api_version} in schema/kinds.txt? {message}");
        assert!(message.contains(kind), "{message}");
    }
    server.shut_down().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn debug_copies_a_pod() {
    let server = Server::start().await;
    let mut original = pod("web");
    original["spec"]["automountServiceAccountToken"] = false.into();
    original["spec"]["terminationGracePeriodSeconds"] = 0.into();
    original["spec"]["volumes"] = json!([{"name": "scratch", "emptyDir": {"sizeLimit": "1Mi"}}]);
    let container = &mut original["spec"]["containers"][0];
    container["env"] = json!([{"name": "EMPTY"}, {"name": "A", "value": "1"}]);
    container["ports"] = json!([{"name": "http", "containerPort": 80}]);
    container["resources"] = json!({"limits": {"cpu": "100m", "memory": "8Mi"}});
    let original = server.client().post(PODS, &original).await.ok();
    // Version 1.32 and later send the copy as protobuf.
    for (index, program) in kubectl::oldest_and_newest().iter().enumerate() {
        let kubectl = Kubectl::new(program, server.address);
        let name = format!("copy-{index}");
        let copy_to = format!("--copy-to={name}");
        kubectl.run(&["debug", "web", &copy_to, "--set-image=main=shell", "--profile=baseline"]).await.ok();
        let copy = kubectl.json(&["get", "pod", &name]).await;
        let of_container = ["/containers/0/env", "/containers/0/ports", "/containers/0/resources/limits"];
        for pointer in ["/automountServiceAccountToken", "/terminationGracePeriodSeconds", "/volumes"]
            .into_iter()
            .chain(of_container)
        {
            assert_eq!(copy["spec"].pointer(pointer), original["spec"].pointer(pointer), "{program:?} {pointer}");
        }
    }
    server.shut_down().await;
}

#[cfg(feature = "openapi")]
#[tokio::test]
async fn every_kind_has_a_complete_schema() {
    let server = Server::start().await;
    let client = server.client();
    let index = client.get("/openapi/v3").await.ok();
    let mut checked = 0;
    for (path, entry) in index["paths"].as_object().expect("paths") {
        let reply = client.get(entry["serverRelativeURL"].as_str().expect("a URL")).await;
        assert!(reply.headers["cache-control"].to_str().expect("text").contains("immutable"));
        let document = reply.ok();
        let schemas = document["components"]["schemas"].as_object().expect("schemas");
        for reference in document.to_string().split("\"#/components/schemas/").skip(1) {
            let name = reference.split('"').next().expect("a name");
            assert!(schemas.contains_key(name), "{path} lacks {name}");
        }
        let api_version = path.split_once('/').expect("a version").1;
        for resource in RESOURCES.iter().filter(|resource| resource.api_version() == api_version) {
            let kind = json!([{"group": resource.group, "version": resource.version, "kind": resource.kind}]);
            let has_kind = |schema: &Value| schema["x-kubernetes-group-version-kind"] == kind;
            assert!(schemas.values().any(has_kind), "add {kind} to schema/kinds.txt");
            checked += 1;
        }
    }
    assert_eq!(checked, RESOURCES.len());
    assert_eq!(client.get("/openapi/v3/api/v1?hash=old").await.headers["cache-control"], "no-cache, private");
    server.shut_down().await;
}

#[cfg(feature = "openapi")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubectl_explains_fields() {
    let server = Server::start().await;
    for program in kubectl::oldest_and_newest() {
        let kubectl = Kubectl::new(&program, server.address);
        let probe = kubectl.run(&["explain", "pod.spec.containers.livenessProbe"]).await.ok();
        assert!(probe.contains("httpGet\t<HTTPGetAction>") && probe.contains("Periodic probe"), "{probe}");
        let ports = kubectl.run(&["explain", "service.spec.ports"]).await.ok();
        assert!(ports.contains("port\t<integer> -required-") && ports.contains("<IntOrString>"), "{ports}");
        assert!(kubectl.run(&["explain", "pdb", "--recursive"]).await.ok().contains("minAvailable"));
        assert!(kubectl.run(&["explain", "pod.bogus"]).await.failed().contains("does not exist"));
    }
    server.shut_down().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apply_merges_lists_by_key() {
    let service = |ports: Value, finalizers: Value| {
        let metadata = json!({"name": "web", "finalizers": finalizers});
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"ports": ports}}).to_string()
    };
    let port = |name: &str, port: u16| json!({"name": name, "port": port});
    for program in kubectl::oldest_and_newest() {
        let server = Server::start().await;
        let kubectl = Kubectl::new(&program, server.address);
        let first = service(json!([port("a", 80), port("b", 81)]), json!(["example.com/a"]));
        kubectl.with_input(&["apply", "-f", "-"], &first).await.ok();
        let foreign = json!({"metadata": {"finalizers": ["example.com/other"]}, "spec": {"ports": [port("c", 82)]}});
        kubectl.run(&["patch", "service", "web", "-p", &foreign.to_string()]).await.ok();
        let second = service(json!([port("a", 80)]), json!(["example.com/b"]));
        let applied = kubectl.with_input(&["apply", "-f", "-"], &second).await;
        // `kubectl` warns if it cannot compute the patch from the schemas.
        assert_eq!((applied.code, applied.err.as_str()), (0, ""));
        let output = "jsonpath={.spec.ports[*].name} {.metadata.finalizers[*]}";
        let merged = kubectl.run(&["get", "service", "web", "-o", output]).await.ok();
        let mut names: Vec<&str> = merged.split(' ').collect();
        names.sort_unstable();
        assert_eq!(names, ["a", "c", "example.com/b", "example.com/other"]);
        let before = kubectl.json(&["get", "service", "web"]).await;
        kubectl.with_input(&["apply", "-f", "-"], &second).await.ok();
        assert_eq!(kubectl.json(&["get", "service", "web"]).await, before);
        server.shut_down().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn apply_follows_nested_patch_strategies() {
    let deployment = |strategy: &str, volume: Value, env: Value| {
        let container = json!({"name": "main", "image": "shell", "env": env, "resources": {"limits": {"cpu": "1"}}});
        let labels = json!({"app": "web"});
        let template =
            json!({"metadata": {"labels": labels}, "spec": {"containers": [container], "volumes": [volume]}});
        let spec = json!({"selector": {"matchLabels": labels}, "strategy": {"type": strategy}, "template": template});
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}).to_string()
    };
    for program in kubectl::oldest_and_newest() {
        let server = Server::start().await;
        let kubectl = Kubectl::new(&program, server.address);
        let first = deployment("RollingUpdate", json!({"name": "data"}), json!([{"name": "OLD"}]));
        kubectl.with_input(&["apply", "-f", "-"], &first).await.ok();
        kubectl.with_input(&["diff", "-f", "-"], &first).await.ok();
        kubectl.run(&["set", "env", "deployment/web", "FOREIGN=1"]).await.ok();
        // Only `retainKeys` removes the defaulted `rollingUpdate` and `emptyDir`, which would be invalid now.
        let second =
            deployment("Recreate", json!({"name": "data", "secret": {"secretName": "s"}}), json!([{"name": "NEW"}]));
        let applied = kubectl.with_input(&["apply", "-f", "-"], &second).await;
        assert_eq!((applied.code, applied.err.as_str()), (0, ""));
        let spec = kubectl.json(&["get", "deployment", "web"]).await["spec"].take();
        assert_eq!(spec["strategy"], json!({"type": "Recreate"}));
        let env = spec["template"]["spec"]["containers"][0]["env"].as_array().expect("variables");
        let mut names: Vec<&str> = env.iter().filter_map(|variable| variable["name"].as_str()).collect();
        names.sort_unstable();
        assert_eq!(names, ["FOREIGN", "NEW"]);
        server.shut_down().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubectl_creates_workloads() {
    for program in kubectl::oldest_and_newest() {
        let server = Server::start().await;
        let kubectl = Kubectl::new(&program, server.address);
        kubectl.run(&["create", "deployment", "web", "--image=shell", "--replicas=0", "--port=80"]).await.ok();
        assert_eq!(kubectl.json(&["get", "deployment", "web"]).await["spec"]["replicas"], 0);
        kubectl.run(&["create", "cronjob", "daily", "--image=shell", "--schedule=0 0 * * *", "--", "date"]).await.ok();
        kubectl.run(&["create", "job", "now", "--from=cronjob/daily"]).await.ok();
        let jobs = kubectl.json(&["get", "jobs", "--field-selector=status.successful=0"]).await;
        assert_eq!(jobs["items"][0]["spec"]["template"]["spec"]["containers"][0]["command"], json!(["date"]));
        server.shut_down().await;
    }
}
