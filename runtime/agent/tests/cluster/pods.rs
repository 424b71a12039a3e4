//! The lifecycle of the cluster's pods, next to local ones.

use husk_apiserver::{CONFIG_MAPS, DeleteOptions, ObjectRef, PODS, SECRETS, SERVICES};
use husk_control_plane::{ControlPlane, Options};
use serde_json::{Value, json};

use crate::device::{CLUSTER_PODS, Device, IDLE, NODE, has_event, is_gone, is_ready, mount, observe, pod_path, until};

const DEFAULT: &str = "/api/v1/namespaces/default";

#[test]
fn cluster_pods_get_the_whole_lifecycle() {
    let Some(plane) = ControlPlane::try_start(Options::default()) else { return };
    let mut device = Device::new(&plane);
    device.start();
    observe(&plane, NODE, is_ready);
    references_are_those_of_the_cluster(&plane, &device);
    pod_is_changed_only_through_the_cluster(&plane, &device);
    service_leads_to_the_local_endpoint(&plane, &device);
    unfit_pods_do_not_run(&plane, &device);
    job_completes(&plane, &device);

    plane.delete(&pod_path("app"));
    observe(&plane, &pod_path("app"), is_gone);
    assert_eq!(device.output("app.stopped"), "yes");
    until("the replica's removal", || device.get(&PODS, "app"), Value::is_null);
    until("the Secret's removal", || device.get(&SECRETS, "password"), Value::is_null);
    assert_eq!(device.get(&CONFIG_MAPS, "settings")["data"]["mode"], "local");
}

fn references_are_those_of_the_cluster(plane: &ControlPlane, device: &Device) {
    let settings = |mode: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"mode": mode}});
    device.create(&CONFIG_MAPS, settings("local"));
    plane.create(&format!("{DEFAULT}/configmaps"), &settings("first"));
    plane
        .create(&format!("{DEFAULT}/secrets"), &json!({"metadata": {"name": "password"}, "stringData": {"WORD": "w"}}));
    let script = "trap 'echo yes > /out/app.stopped; exit 0' TERM; cp /var/run/secrets/kubernetes.io/serviceaccount/token /out; \
        while true; do echo $WORD $(cat /settings/mode) > /out/seen; sleep 1; done";
    let mut pod = device.pod("app", script);
    mount(&mut pod, "settings", json!({"configMap": {"name": "settings"}}));
    (pod["spec"]["nodeName"], pod["spec"]["runtimeClassName"]) = (Value::Null, "husk".into());
    pod["spec"]["containers"][0]["envFrom"] = json!([{"secretRef": {"name": "password"}}]);
    pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "100m"}});
    plane.create(CLUSTER_PODS, &pod);

    let pod = observe(plane, &pod_path("app"), is_ready);
    assert!(pod["status"]["podIP"].is_null() && !pod["status"].to_string().contains("\"127."), "{pod}");
    until("the first setting", || device.output("seen"), |seen| seen == "w first");
    plane.patch(&format!("{DEFAULT}/configmaps/settings"), &settings("second"));
    until("the second setting", || device.output("seen"), |seen| seen == "w second");
    let review = json!({"spec": {"token": device.output("token")}});
    let review = plane.create("/apis/authentication.k8s.io/v1/tokenreviews", &review);
    assert_eq!(review["status"]["user"]["username"], "system:serviceaccount:default:default");
    observe(plane, &format!("{DEFAULT}/events"), |events| has_event(events, "app", "Started"));
}

fn pod_is_changed_only_through_the_cluster(plane: &ControlPlane, device: &Device) {
    let target = ObjectRef::new(&PODS, "default", "app");
    let error = device.local(async |api| api.delete(target, &DeleteOptions::default()).await).expect_err("read-only");
    assert_eq!(error.code, 403);

    let path = pod_path("app");
    let mut containers = plane.get(&path)["spec"]["containers"].take();
    containers[0]["resources"]["requests"]["cpu"] = "200m".into();
    plane.patch(&format!("{path}/resize"), &json!({"spec": {"containers": containers}}));
    observe(plane, &path, |pod| pod["status"]["containerStatuses"][0]["resources"]["requests"]["cpu"] == "200m");

    let debugger =
        json!({"name": "debug", "image": "toolbox", "imagePullPolicy": "Never", "command": ["sh", "-c", "exit 7"]});
    plane.patch(&format!("{path}/ephemeralcontainers"), &json!({"spec": {"ephemeralContainers": [debugger]}}));
    let pod = observe(plane, &path, |pod| {
        pod["status"]["ephemeralContainerStatuses"][0]["state"]["terminated"]["exitCode"] == 7
    });
    assert_eq!(pod["status"]["containerStatuses"][0]["restartCount"], 0);
}

fn service_leads_to_the_local_endpoint(plane: &ControlPlane, device: &Device) {
    let spec = json!({"selector": {"app": "server"}, "ports": [{"port": 80, "targetPort": 8080}]});
    plane.create(&format!("{DEFAULT}/services"), &json!({"metadata": {"name": "server"}, "spec": spec}));
    until("the Service", || device.get(&SERVICES, "server"), Value::is_object);
    plane.create(CLUSTER_PODS, &device.pod("server", "while true; do echo hello | nc -l -p 8080; done"));
    let script = format!("until nc server 80 < /dev/null | grep hello > /out/reply; do sleep 1; done; {IDLE}");
    plane.create(CLUSTER_PODS, &device.pod("client", &script));
    until("the reply", || device.output("reply"), |reply| reply == "hello");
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

    // A pod whose image this node cannot use waits. If it failed, its controller would create it again and again.
    let mut linux = device.pod("linux", IDLE);
    linux["spec"]["containers"][0]["image"] = "postgres".into();
    plane.create(CLUSTER_PODS, &linux);
    let waiting = |pod: &Value| pod["status"]["containerStatuses"][0]["state"]["waiting"]["message"].is_string();
    assert_eq!(observe(plane, &pod_path("linux"), waiting)["status"]["phase"], "Pending");
}

fn job_completes(plane: &ControlPlane, device: &Device) {
    let jobs = "/apis/batch/v1/namespaces/default/jobs";
    let mut template = device.pod("job", "echo run >> /out/runs");
    template["spec"]["restartPolicy"] = "Never".into();
    plane.create(jobs, &json!({"metadata": {"name": "job"}, "spec": {"template": template}}));
    observe(plane, &format!("{jobs}/job"), |job| job["status"]["succeeded"] == 1);
    assert_eq!(device.output("runs"), "run");
}
