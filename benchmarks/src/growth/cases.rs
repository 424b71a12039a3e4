//! The cases of the section `growth`.

use std::fs;
use std::io;
use std::net::Shutdown;
use std::path::{Path, PathBuf};
use std::thread::{self, sleep};
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Map, Value, json};
use xtask::run::target_dir;

use super::cost::{self, Cost};
use super::{Case, Growth};
use crate::running_agent::{BenchAgent, PODS, pod};
use crate::scale::names;

/// Pause after each request. Without it, an agent that falls behind would handle many changes at once.
const PACE: Duration = Duration::from_millis(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// A module whose `_start` returns at once.
const MODULE: &[u8] =
    b"\0asm\x01\0\0\0\x01\x04\x01\x60\0\0\x03\x02\x01\0\x07\x0a\x01\x06_start\0\0\x0a\x04\x01\x02\0\x0b";

pub(super) const CASES: &[Case] = &[
    case("services", 80, |husk, size| objects(husk, size, service)),
    case("node-ports", 80, |husk, size| objects(husk, size, node_port)),
    case("external-services", 40, external_services),
    case("pods", 50, |husk, size| workloads(husk, size, idle_pod)),
    case("services-beside-pods", 80, services_beside_pods),
    case("containers", 30, |husk, size| one_pod(husk, size, &[], with_containers(size))),
    case("volumes", 30, |husk, size| one_pod(husk, 1, &[config_map("n")], with_volumes(size))),
    case("variables", 500, |husk, size| one_pod(husk, 1, &[], with_variables(size))),
    case("keys", 300, |husk, size| one_pod(husk, 1, &[with_keys(size)], with_volumes(1))),
    case("deployments", 30, |husk, size| workloads(husk, size, |name| deployment(name, 1))),
    case("replicas", 50, |husk, size| one_pod(husk, size, &[], deployment("n", size))),
    case("jobs", 30, jobs),
    case("cron-jobs", 80, |husk, size| objects(husk, size, cron_job)),
    case("config-maps", 100, |husk, size| objects(husk, size, config_map)),
    case("secrets", 100, |husk, size| objects(husk, size, secret)),
    case("claims", 50, |husk, size| objects(husk, size, claim)),
    case("policies", 80, |husk, size| objects(husk, size, policy)),
    case("namespaces", 50, |husk, size| objects(husk, size, |name| object("v1", "Namespace", name, json!({})))),
    case("watches", 20, watches),
    Case {
        growth: Growth::Constant,
        ..case("log-tail", 4, |husk, mib| log_tail(husk, mib, "containerLogMaxSize: 64Mi\n"))
    },
    Case {
        growth: Growth::Constant,
        ..case("saved-log-tail", 4, |husk, mib| log_tail(husk, mib, "containerLogMaxSize: 1Mi\n"))
    },
    case("static-files", 30, static_files),
    Case { growth: Growth::Exception("Each import rewrites the index"), ..case("bundles", 30, bundles) },
    Case { growth: Growth::Exception("Each import checks the whole store"), ..case("images", 30, images) },
    case("check", 200, |husk, size| command(husk, size, "check manifests")),
    case("bundle-build", 50, |husk, size| command(husk, size, "bundle build manifests -i pause=0.wasm -o all.tar")),
    case("simulated-pods", 300, |husk, size| command(husk, size, "simulate pods.yaml")),
];

const fn case(name: &'static str, usual: usize, measure: fn(&Path, usize) -> Result<Cost>) -> Case {
    Case { name, usual, measure, growth: Growth::Linear }
}

/// Creates objects one at a time.
fn objects(husk: &Path, count: usize, new: fn(&str) -> Value) -> Result<Cost> {
    let agent = start(husk)?;
    cost::of_agent(&agent, || create_all(&agent, count, new))
}

/// Creates objects that each run one container.
fn workloads(husk: &Path, count: usize, new: fn(&str) -> Value) -> Result<Cost> {
    let agent = start(husk)?;
    cost::of_agent(&agent, || {
        create_all(&agent, count, new)?;
        wait_for_containers(&agent, count)
    })
}

/// Creates the objects that a pod or a workload refers to, and then the pod or the workload.
fn one_pod(husk: &Path, containers: usize, references: &[Value], pod: Value) -> Result<Cost> {
    let agent = start(husk)?;
    cost::of_agent(&agent, || {
        references.iter().chain([&pod]).try_for_each(|object| create(&agent, object))?;
        wait_for_containers(&agent, containers)
    })
}

/// Creates Services without a selector, each with its own Endpoints.
fn external_services(husk: &Path, count: usize) -> Result<Cost> {
    let service = |name: &str| object("v1", "Service", name, json!({"spec": {"ports": [{"port": 80}]}}));
    let subsets = json!({"subsets": [{"addresses": [{"ip": "192.0.2.2"}], "ports": [{"port": 80}]}]});

    let agent = start(husk)?;
    cost::of_agent(&agent, || {
        create_all(&agent, count, service)?;
        create_all(&agent, count, |name| object("v1", "Endpoints", name, subsets.clone()))
    })
}

/// Starts a fixed number of pods, each selected by one of many Services and with the variables of all.
fn services_beside_pods(husk: &Path, services: usize) -> Result<Cost> {
    const COUNT: usize = 30;
    let agent = start(husk)?;
    create_all(&agent, services, service)?;

    cost::of_agent(&agent, || {
        create_all(&agent, COUNT, idle_pod)?;
        wait_for_containers(&agent, COUNT)
    })
}

fn jobs(husk: &Path, count: usize) -> Result<Cost> {
    let agent = start(husk)?;
    cost::of_agent(&agent, || {
        create_all(&agent, count, |name| object("batch/v1", "Job", name, job()))?;
        let path = |name| format!("/apis/batch/v1/namespaces/default/jobs/{name}");
        names("n", count).iter().try_for_each(|name| wait_for_text(&agent, &path(name), "completionTime"))
    })
}

/// Sends a fixed number of changes to many watches.
fn watches(husk: &Path, count: usize) -> Result<Cost> {
    let agent = start(husk)?;
    cost::of_agent(&agent, || {
        let streams = (0..count).map(|_| agent.watch(CONFIG_MAPS)).collect::<Result<Vec<_>>>()?;
        thread::scope(|scope| {
            for mut stream in &streams {
                scope.spawn(move || io::copy(&mut stream, &mut io::sink()));
            }

            let created = create_all(&agent, 100, config_map);
            streams.iter().try_for_each(|stream| stream.shutdown(Shutdown::Both))?;
            created
        })
    })
}

/// Requests the last ten lines of a log. With a small limit in `settings`, most of the log is only on the disk.
fn log_tail(husk: &Path, mib: usize, settings: &'static str) -> Result<Cost> {
    let mut agent = BenchAgent::new(husk)?;
    let logs = json!({"persist": "All", "maxFileSize": "32Mi", "maxSize": "256Mi", "writesPerDay": "1Ti"});
    agent.configure("logs", logs);
    agent.kubelet_settings = settings;
    agent.guests = &[];
    agent.start()?;

    // Each `echo` writes 64 KiB.
    let lines = vec!["x".repeat(127); 512].join("\n");
    let script = format!("lines='{lines}'; {}echo done; sleep 9999", "echo \"$lines\"; ".repeat(16 * mib));
    create(&agent, &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "n"}, "spec": shell(&script)}))?;
    // Polling the log would leave the memory for the measured request in the allocator.
    agent.wait_for_running_containers(1)?;

    cost::of_agent(&agent, || {
        let tail = agent.request("GET", &format!("{PODS}/n/log?tailLines=10"), None)?;
        ensure!(tail.contains("done"), "the log is incomplete");
        Ok(())
    })
}

fn static_files(husk: &Path, count: usize) -> Result<Cost> {
    let agent = start(husk)?;
    cost::of_agent(&agent, || {
        names("n", count).iter().try_for_each(|name| agent.static_pod(name, &idle_pod(name)))?;
        wait_for_containers(&agent, count)
    })
}

/// Moves bundles into the agent's directory. Each has one pod, and all have the same image.
fn bundles(husk: &Path, count: usize) -> Result<Cost> {
    let dir = inputs(count)?;
    let pause = target_dir().join("guests").join("pause.wasm");
    fs::copy(pause, dir.join("app.wasm"))?;
    for name in names("n", count) {
        let mut pod = idle_pod(&name);
        pod["spec"]["containers"] = json!([{"name": "app", "image": "app:1"}]);
        fs::write(dir.join("pod.json"), pod.to_string())?;
        cost::of_command(husk, &dir, &format!("bundle build pod.json -i app=app.wasm -o {name}.tar"))?;
    }

    let agent = start(husk)?;
    cost::of_agent(&agent, || {
        for file in names("n", count).iter().map(|name| format!("{name}.tar")) {
            fs::rename(dir.join(&file), agent.data_dir().join("bundles").join(&file))?;
        }
        wait_for_containers(&agent, count)
    })
}

/// Imports different images, one per command.
fn images(husk: &Path, count: usize) -> Result<Cost> {
    let dir = inputs(count)?;
    let idle = cost::of_command(husk, &dir, "image ls --data-dir data")?;

    (0..count).try_fold(Cost::default(), |total, index| {
        let import = format!("image import {index}.wasm --name app:{index} --data-dir data");
        Ok(total.then(cost::of_command(husk, &dir, &import)?.above(idle)))
    })
}

/// Returns the cost of a command for the [`inputs`] of a size, above that for the size 1.
fn command(husk: &Path, size: usize, arguments: &str) -> Result<Cost> {
    let idle = cost::of_command(husk, &inputs(1)?, arguments)?;
    Ok(cost::of_command(husk, &inputs(size)?, arguments)?.above(idle))
}

/// Returns a new directory with `count` modules `N.wasm`, pods in `pods.yaml`, and files in `manifests`.
fn inputs(count: usize) -> Result<PathBuf> {
    let dir = target_dir().join("bench").join("inputs");
    if dir.exists() {
        fs::remove_dir_all(&dir)?;
    }
    fs::create_dir_all(dir.join("manifests"))?;

    let mut pods = String::new();
    for (index, name) in names("n", count).iter().enumerate() {
        let custom_section = format!("\0\x09\x08{index:08}");
        fs::write(dir.join(format!("{index}.wasm")), [MODULE, custom_section.as_bytes()].concat())?;

        let manifest = format!("---\n{}\n---\n{}\n", deployment(name, 1), service(name));
        fs::write(dir.join("manifests").join(format!("{name}.yaml")), manifest)?;
        pods += &format!("---\n{}\n", idle_pod(name));
    }

    fs::write(dir.join("pods.yaml"), pods)?;
    Ok(dir)
}

/// Starts an agent with one running pod, so that the code of its images is loaded.
fn start(husk: &Path) -> Result<BenchAgent> {
    let mut agent = BenchAgent::new(husk)?;
    agent.guests = &["pause"];
    agent.start()?;

    let mut first = idle_pod("first");
    first["spec"]["initContainers"] = shell("true")["containers"].take();
    create(&agent, &first)?;
    agent.wait_for_running_containers(1)?;
    Ok(agent)
}

/// Waits until `count` containers run beside that of the first pod.
fn wait_for_containers(agent: &BenchAgent, count: usize) -> Result<()> {
    // The cost of the metrics grows with the pods, so they are not polled while the agent is busy.
    cost::settle(agent)?;
    agent.wait_for_running_containers(count + 1)
}

fn wait_for_text(agent: &BenchAgent, path: &str, text: &str) -> Result<()> {
    agent.poll_until(POLL_INTERVAL, |agent| Ok(agent.request("GET", path, None)?.contains(text).then_some(())))
}

fn create_all(agent: &BenchAgent, count: usize, new: impl Fn(&str) -> Value) -> Result<()> {
    names("n", count).iter().try_for_each(|name| create(agent, &new(name)).inspect(|()| sleep(PACE)))
}

fn create(agent: &BenchAgent, object: &Value) -> Result<()> {
    let version = object["apiVersion"].as_str().unwrap_or_default();
    let root = if version == "v1" { "api" } else { "apis" };
    let resource = match object["kind"].as_str().unwrap_or_default() {
        "Namespace" => "namespaces".to_owned(),
        "Endpoints" => "namespaces/default/endpoints".to_owned(),
        "NetworkPolicy" => "namespaces/default/networkpolicies".to_owned(),
        kind => format!("namespaces/default/{}s", kind.to_lowercase()),
    };

    agent.request("POST", &format!("/{root}/{version}/{resource}"), Some(object)).map(drop)
}

fn object(version: &str, kind: &str, name: &str, mut fields: Value) -> Value {
    fields["apiVersion"] = version.into();
    fields["kind"] = kind.into();
    fields["metadata"] = json!({"name": name});
    fields
}

fn idle_pod(name: &str) -> Value {
    let mut pod = pod(name, &["pause"]);
    pod["metadata"]["labels"] = json!({"app": name});
    pod
}

fn shell(script: &str) -> Value {
    json!({"restartPolicy": "Never", "containers": [{"name": "sh", "image": "busybox", "command": ["sh", "-c", script]}]})
}

fn list(count: usize, item: fn(&str) -> Value) -> Value {
    names("n", count).iter().map(|name| item(name)).collect()
}

fn with_containers(count: usize) -> Value {
    let mut pod = idle_pod("n");
    pod["spec"]["containers"] = list(count, |name| json!({"name": name, "image": "pause"}));
    pod
}

fn with_volumes(count: usize) -> Value {
    let mut pod = idle_pod("n");
    pod["spec"]["volumes"] = list(count, |name| json!({"name": name, "configMap": {"name": "n"}}));
    pod["spec"]["containers"][0]["volumeMounts"] =
        list(count, |name| json!({"name": name, "mountPath": format!("/{name}")}));
    pod
}

fn with_variables(count: usize) -> Value {
    let mut pod = idle_pod("n");
    pod["spec"]["containers"][0]["env"] = list(count, |name| json!({"name": name, "value": "$(n-0)"}));
    pod
}

fn with_keys(count: usize) -> Value {
    let data = Map::from_iter(names("key", count).into_iter().map(|key| (key, "value".into())));
    object("v1", "ConfigMap", "n", json!({"data": data}))
}

fn service(name: &str) -> Value {
    object("v1", "Service", name, json!({"spec": {"selector": {"app": name}, "ports": [{"port": 80}]}}))
}

/// Returns a Service that leads to the first pod, so that the node listens on its port.
fn node_port(name: &str) -> Value {
    let mut service = service(name);
    service["spec"]["type"] = "NodePort".into();
    service["spec"]["selector"]["app"] = "first".into();
    service
}

fn deployment(name: &str, replicas: usize) -> Value {
    let template = json!({"metadata": {"labels": {"app": name}}, "spec": idle_pod(name)["spec"]});
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template});
    object("apps/v1", "Deployment", name, json!({"spec": spec}))
}

fn job() -> Value {
    json!({"spec": {"template": {"spec": shell("true")}}})
}

fn cron_job(name: &str) -> Value {
    object("batch/v1", "CronJob", name, json!({"spec": {"schedule": "0 3 29 2 *", "jobTemplate": job()}}))
}

fn config_map(name: &str) -> Value {
    object("v1", "ConfigMap", name, json!({"data": {"key": "v".repeat(1000)}}))
}

fn secret(name: &str) -> Value {
    object("v1", "Secret", name, json!({"stringData": {"key": "v".repeat(1000)}}))
}

fn claim(name: &str) -> Value {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    object("v1", "PersistentVolumeClaim", name, json!({"spec": spec}))
}

fn policy(name: &str) -> Value {
    let pods = json!({"matchLabels": {"app": name}});
    let spec = json!({"podSelector": pods, "ingress": [{"from": [{"podSelector": pods}]}]});
    object("networking.k8s.io/v1", "NetworkPolicy", name, json!({"spec": spec}))
}
