//! The lifecycle of the cluster's pods, next to local ones.

use husk_apiserver::{CONFIG_MAPS, DeleteOptions, ObjectRef, PODS, RESOURCES, SECRETS};
use husk_control_plane::{ControlPlane, Options};
use serde_json::{Value, json};

use crate::cluster::device::{
    CLUSTER_PODS, DEFAULT, Device, IDLE, NODE, has_event, is_gone, is_ready, mount, observe, pod_path, until,
};
use crate::cluster::images::Registry;
use crate::cluster::{images, resources, services};

#[test]
fn cluster_pods_get_the_whole_lifecycle() {
    let Some(plane) = ControlPlane::try_start(Options::default()) else { return };
    let mut device = Device::new(&plane);
    let registry = Registry::start();
    device.husk["registries"] = json!([{"host": registry.host, "insecure": true}]);
    resources::add_sensor(&mut device);
    device.start();
    observe(&plane, NODE, is_ready);
    references_are_those_of_the_cluster(&plane, &device);
    pod_is_changed_only_through_the_cluster(&plane, &device);
    services::local_endpoints_come_first(&plane, &device);
    services::localhost_server_is_unready_behind_a_service(&plane, &device);
    images::pull_secret_is_used(&plane, &device, &registry);
    images::linux_image_stays_pending(&plane, &device, &registry);
    resources::replaced_claim_is_fetched_again(&plane, &device);
    unfit_pods_do_not_run(&plane, &device);
    static_pod_without_a_mirror_is_withheld(&plane, &device);
    local_pod_gets_no_cluster_secret(&device);
    job_completes(&plane, &device);
    finished_replicas_are_limited(&plane, &device);
    example_runs_and_tolerates_outages(&plane);
    local_controllers_ignore_cluster_pods(&device);
    many_references_do_not_block_the_connection(&plane, &device);
    services::own_namespace_resolves_in_a_large_cluster(&plane, &device);

    plane.delete(&pod_path("app"));
    observe(&plane, &pod_path("app"), is_gone);
    assert_eq!(device.output("app.stopped"), "yes");
    until("the replica's removal", || device.get(&PODS, "app"), Value::is_null);
    until("the Secret's removal", || device.get(&SECRETS, "password"), Value::is_null);
    assert_eq!(device.get(&CONFIG_MAPS, "settings")["data"]["mode"], "local");
    resources::pod_awaits_its_peripheral_after_a_reboot(&plane, &mut device);
}

fn references_are_those_of_the_cluster(plane: &ControlPlane, device: &Device) {
    let settings = |mode: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"mode": mode}});
    device.create(&CONFIG_MAPS, settings("local"));
    plane.create(&format!("{DEFAULT}/configmaps"), &settings("first"));
    plane
        .create(&format!("{DEFAULT}/secrets"), &json!({"metadata": {"name": "password"}, "stringData": {"WORD": "w"}}));
    let script = "trap 'echo yes > /out/app.stopped; exit 0' TERM; cp /var/run/secrets/kubernetes.io/serviceaccount/token /more/vault /out; \
        while true; do echo $WORD $(cat /settings/mode) $(cat /more/WORD) > /out/seen; sleep 1; done";
    let mut pod = device.pod("app", script);
    mount(&mut pod, "settings", json!({"configMap": {"name": "settings"}}));
    let token = json!({"path": "vault", "audience": "vault", "expirationSeconds": 600});
    let sources = json!([{"secret": {"name": "password"}}, {"serviceAccountToken": token}]);
    mount(&mut pod, "more", json!({"projected": {"sources": sources}}));
    (pod["spec"]["nodeName"], pod["spec"]["runtimeClassName"]) = (Value::Null, "husk".into());
    pod["spec"]["containers"][0]["envFrom"] = json!([{"secretRef": {"name": "password"}}]);
    pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "100m"}});
    plane.create(CLUSTER_PODS, &pod);

    let pod = observe(plane, &pod_path("app"), is_ready);
    assert!(pod["status"]["podIP"].is_null() && !pod["status"].to_string().contains("\"127."), "{pod}");
    until("the first setting", || device.output("seen"), |seen| seen == "w first w");
    plane.patch(&format!("{DEFAULT}/configmaps/settings"), &settings("second"));
    plane.patch(&format!("{DEFAULT}/secrets/password"), &json!({"stringData": {"WORD": "v"}}));
    until("the second setting", || device.output("seen"), |seen| seen == "w second v");
    for (file, audiences) in [("token", json!([])), ("vault", json!(["vault"]))] {
        let review = json!({"spec": {"token": device.output(file), "audiences": audiences}});
        let review = plane.create("/apis/authentication.k8s.io/v1/tokenreviews", &review);
        assert_eq!(review["status"]["user"]["username"], "system:serviceaccount:default:default", "{file}");
    }
    observe(plane, &format!("{DEFAULT}/events"), |events| has_event(events, "app", "Started"));
}

/// The API server allows only 100 streams on a connection.
fn many_references_do_not_block_the_connection(plane: &ControlPlane, device: &Device) {
    plane.create(&format!("{DEFAULT}/configmaps"), &json!({"metadata": {"name": "map-119"}, "data": {"last": "l"}}));
    let source = |n| json!({"configMap": {"name": format!("map-{n}"), "optional": true}});
    let mut pod = device.pod("greedy", &format!("cp /maps/last /out; {IDLE}"));
    mount(&mut pod, "maps", json!({"projected": {"sources": (0..120).map(source).collect::<Value>()}}));
    plane.create(CLUSTER_PODS, &pod);
    until("the last ConfigMap", || device.output("last"), |last| last == "l");
    observe(plane, &pod_path("greedy"), is_ready);
    plane.delete(&pod_path("greedy"));
    observe(plane, &pod_path("greedy"), is_gone);
    until("the ConfigMap's removal", || device.get(&CONFIG_MAPS, "map-119"), Value::is_null);
}

fn pod_is_changed_only_through_the_cluster(plane: &ControlPlane, device: &Device) {
    let target = ObjectRef::new(&PODS, "default", "app");
    let error = device.local(async |api| api.delete(target, &DeleteOptions::default()).await).expect_err("read-only");
    assert_eq!(error.code, 403);

    let path = pod_path("app");
    // Earlier API servers do not resize pods by default.
    if !husk_control_plane::is_older_than(33) {
        let mut containers = plane.get(&path)["spec"]["containers"].take();
        containers[0]["resources"]["requests"]["cpu"] = "200m".into();
        plane.patch(&format!("{path}/resize"), &json!({"spec": {"containers": containers}}));
        observe(plane, &path, |pod| pod["status"]["containerStatuses"][0]["resources"]["requests"]["cpu"] == "200m");
    }

    let debugger =
        json!({"name": "debug", "image": "toolbox", "imagePullPolicy": "Never", "command": ["sh", "-c", "exit 7"]});
    plane.patch(&format!("{path}/ephemeralcontainers"), &json!({"spec": {"ephemeralContainers": [debugger]}}));
    let pod = observe(plane, &path, |pod| {
        pod["status"]["ephemeralContainerStatuses"][0]["state"]["terminated"]["exitCode"] == 7
    });
    assert_eq!(pod["status"]["containerStatuses"][0]["restartCount"], 0);
}

fn unfit_pods_do_not_run(plane: &ControlPlane, device: &Device) {
    let mut local = device.pod("taken", IDLE);
    device.create(&PODS, local.clone());
    device.ready("taken");
    observe(plane, NODE, |node| node["status"]["allocatable"]["pods"] == "109");
    plane.create(CLUSTER_PODS, &local);
    observe(plane, &pod_path("taken"), |pod| pod["status"]["reason"] == "PodNameConflict");
    let target = ObjectRef::new(&PODS, "default", "taken");
    device.local(async |api| api.delete(target, &DeleteOptions::default()).await).expect("deleted");
    assert!(observe(plane, &pod_path("taken"), is_ready)["status"]["reason"].is_null());

    local["metadata"]["name"] = "large".into();
    local["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "9999"}});
    plane.create(CLUSTER_PODS, &local);
    let mut picky = device.pod("picky", IDLE);
    picky["spec"]["nodeSelector"] = json!({"kubernetes.io/os": "linux"});
    plane.create(CLUSTER_PODS, &picky);
    for (name, reason) in [("large", "OutOfcpu"), ("picky", "NodeAffinity")] {
        assert_eq!(
            observe(plane, &pod_path(name), |pod| pod["status"]["phase"] == "Failed")["status"]["reason"],
            reason
        );
        observe(plane, &format!("{DEFAULT}/events"), |events| has_event(events, name, reason));
    }

    // A pod that Husk cannot run waits. If it failed, its controller would create it again and again.
    let mut odd = device.pod("odd", IDLE);
    mount(&mut odd, "share", json!({"csi": {"driver": "example.com"}}));
    plane.create(CLUSTER_PODS, &odd);
    let odd = observe(plane, &pod_path("odd"), |pod| pod["status"]["reason"] == "UnsupportedPod");
    assert_eq!(odd["status"]["phase"], "Pending");
    assert!(odd["status"]["message"].as_str().is_some_and(|message| message.contains("spec.volumes[1]")), "{odd}");
    plane.delete(&pod_path("odd"));
    observe(plane, &pod_path("odd"), is_gone);
}

/// A local ReplicaSet neither adopts nor counts the cluster's pod `app`, which its selector matches.
fn local_controllers_ignore_cluster_pods(device: &Device) {
    let template = json!({"metadata": {"labels": {"app": "app"}}, "spec": device.pod("app", IDLE)["spec"]});
    let spec = json!({"replicas": 1, "selector": {"matchLabels": {"app": "app"}}, "template": template});
    let sets = RESOURCES.iter().find(|resource| resource.kind == "ReplicaSet").expect("a resource");
    device.create(
        sets,
        json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": "own"}, "spec": spec}),
    );
    until("the local ReplicaSet", || device.get(sets, "own"), |set| set["status"]["readyReplicas"] == 1);
    let pods = device.local(async |api| api.objects().list(&PODS.scope(None)).await).expect("listed").items;
    let owned: Vec<_> = pods.iter().filter(|pod| pod["metadata"]["ownerReferences"][0]["name"] == "own").collect();
    assert!(owned.len() == 1 && owned[0]["metadata"]["name"] != "app", "{owned:?}");
}

fn example_runs_and_tolerates_outages(plane: &ControlPlane) {
    let documents = include_str!("../../../../examples/cluster/outlives-outages.yaml").split("\n---\n");
    for (document, plural) in documents.zip(["daemonsets", "deployments"]) {
        let workload = husk_api::json_of_yaml(document).expect("YAML").value;
        let (collection, name) = (format!("/apis/apps/v1/namespaces/default/{plural}"), &workload["metadata"]["name"]);
        let name = name.as_str().expect("a name");
        plane.create(&collection, &workload);
        let pods = format!("{CLUSTER_PODS}?labelSelector=app%3D{name}");
        let pod = observe(plane, &pods, |list| is_ready(&list["items"][0]))["items"][0].take();
        for key in ["node.kubernetes.io/unreachable", "node.kubernetes.io/not-ready"] {
            let tolerations = pod["spec"]["tolerations"].as_array().into_iter().flatten();
            let limits: Vec<_> =
                tolerations.filter(|each| each["key"] == key).map(|each| &each["tolerationSeconds"]).collect();
            assert_eq!(limits, [&Value::Null], "{name}: {key}");
        }
        plane.delete(&format!("{collection}/{name}"));
        observe(plane, &pods, |list| list["items"] == json!([]));
    }
}

fn job_completes(plane: &ControlPlane, device: &Device) {
    let jobs = "/apis/batch/v1/namespaces/default/jobs";
    let mut template = device.pod("job", "echo run >> /out/runs");
    template["spec"]["restartPolicy"] = "Never".into();
    plane.create(jobs, &json!({"metadata": {"name": "job"}, "spec": {"template": template}}));
    observe(plane, &format!("{jobs}/job"), |job| job["status"]["succeeded"] == 1);
    assert_eq!(device.output("runs"), "run");
}

fn static_pod_without_a_mirror_is_withheld(plane: &ControlPlane, device: &Device) {
    let (mut pod, file) = (device.pod("hidden", IDLE), device.dir.path().join("manifests/hidden.json"));
    pod["metadata"]["namespace"] = "only-local".into();
    observe(plane, NODE, |node| node["status"]["allocatable"]["pods"] == "110");
    std::fs::write(&file, pod.to_string()).expect("written");
    observe(plane, NODE, |node| node["status"]["allocatable"]["pods"] == "109");
    std::fs::remove_file(file).expect("removed");
    observe(plane, NODE, |node| node["status"]["allocatable"]["pods"] == "110");
}

fn local_pod_gets_no_cluster_secret(device: &Device) {
    let mut pod = device.pod("curious", "echo x$WORD > /out/curious");
    pod["spec"]["restartPolicy"] = "Never".into();
    pod["spec"]["containers"][0]["envFrom"] = json!([{"secretRef": {"name": "password", "optional": true}}]);
    device.create(&PODS, pod);
    until("the output without the Secret", || device.output("curious"), |word| word == "x");
}

/// The device drops rejected pods first, and the cluster keeps their status.
fn finished_replicas_are_limited(plane: &ControlPlane, device: &Device) {
    for n in 0..64 {
        let mut pod = device.pod(&format!("huge-{n}"), IDLE);
        pod["spec"]["automountServiceAccountToken"] = false.into();
        pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "9999"}});
        plane.create(CLUSTER_PODS, &pod);
    }
    observe(plane, &pod_path("huge-63"), |pod| pod["status"]["phase"] == "Failed");
    until("the oldest replica's removal", || device.get(&PODS, "large"), Value::is_null);
    assert_eq!(plane.get(&pod_path("large"))["status"]["reason"], "OutOfcpu");
    plane.delete(&pod_path("large"));
    observe(plane, &pod_path("large"), is_gone);
}
