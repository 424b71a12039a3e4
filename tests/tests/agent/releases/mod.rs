//! Pods run the images that their bundle has shipped, and each command reports its true effect.

mod binding;
mod history;
mod model;
mod operator;
mod reports;
mod whole;

use std::fs;

use husk_test_support::wat::{Ending, announcer};
use husk_test_support::world::{PODS, World, is_ready, shell};
use serde_json::{Value, json};

use crate::cli::agent::CommandOutput;

/// Shortens the back-off of crashing releases.
const CONFIG: &str = "crashLoopBackOff: {maxContainerRestartPeriod: 2s}\n";

fn start() -> World {
    let mut world = World::without_agent(&[]);
    world.configure(CONFIG);
    world.start();
    world
}

/// Runs a command line of `husk` in the world's directory, with its socket and its data directory.
pub(crate) fn husk(world: &World, line: &str) -> CommandOutput {
    let mut husk = world.husk(&Vec::from_iter(line.split_whitespace()));
    CommandOutput::new(
        husk.env("HUSK_DATA_DIR", &world.data).current_dir(world.path("")).output().expect("husk starts"),
    )
}

/// Returns a pod template whose container runs the image `sensor:1.0`.
fn template(name: &str) -> Value {
    let spec = json!({"terminationGracePeriodSeconds": 3, "containers": [{"name": "app", "image": "sensor:1.0"}]});
    json!({"metadata": {"labels": {"app": name}, "annotations": {"husk.dev/trial": "3s"}}, "spec": spec})
}

/// Returns an object of any kind with this pod template.
fn object(kind: &str, name: &str, mut template: Value) -> Value {
    let selector = json!({"matchLabels": {"app": name}});
    let (version, spec) = match kind {
        "Pod" => {
            template["metadata"]["name"] = name.into();
            return json!({"apiVersion": "v1", "kind": kind, "metadata": template["metadata"], "spec": template["spec"]});
        }
        "CronJob" => {
            template["spec"]["restartPolicy"] = "Never".into();
            let job = json!({"spec": {"template": template}});
            ("batch/v1", json!({"schedule": "0 0 1 1 *", "suspend": true, "jobTemplate": job}))
        }
        "Job" => {
            template["spec"]["restartPolicy"] = "Never".into();
            ("batch/v1", json!({"backoffLimit": 0, "template": template}))
        }
        // A pod that crashes after a second must not count as available.
        "Deployment" => ("apps/v1", json!({"selector": selector, "template": template, "minReadySeconds": 4})),
        _ => ("apps/v1", json!({"selector": selector, "template": template})),
    };
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn plain(kind: &str, name: &str) -> Value {
    object(kind, name, template(name))
}

/// Returns an object whose container runs a shell script.
fn scripted(kind: &str, name: &str, script: &str, edit: impl FnOnce(&mut Value)) -> Value {
    let mut template = template(name);
    template["spec"] = shell(script);
    edit(&mut template["spec"]);
    object(kind, name, template)
}

fn settings(value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"value": value}})
}

fn stored_value(world: &World) -> Option<String> {
    let response = world.get("/api/v1/namespaces/default/configmaps/settings").filter(|it| it.code == 200)?;
    response.ok()["data"]["value"].as_str().map(str::to_owned)
}

/// Returns the uids of the pods with this label `app`.
fn uids(world: &World, app: &str) -> Vec<Value> {
    let own = pods(world).into_iter().filter(|pod| pod["metadata"]["labels"]["app"] == app);
    own.map(|pod| pod["metadata"]["uid"].clone()).collect()
}

/// Builds `RELEASE.tar`, whose bundle is named after the part of `release` before the dash, and whose programs print
/// `release`. Returns the name of the file.
fn build(world: &World, release: &str, ending: Ending, objects: &[Value], flags: &str) -> String {
    let manifest = String::from_iter(objects.iter().map(|object| format!("---\n{object}\n")));
    fs::write(world.path("release.yaml"), manifest).expect("written");
    for (name, ending) in [("sensor", ending), ("buffer", Ending::Serves), ("setup", Ending::Completes)] {
        fs::write(world.path(&format!("{name}.wat")), announcer(release, ending)).expect("written");
    }

    let bundle = release.split('-').next().expect("a name");
    let images = "--image sensor=sensor.wat --image buffer=buffer.wat";
    husk(world, &format!("bundle build release.yaml --name {bundle} {images} -o {release}.tar {flags}")).ok();
    format!("{release}.tar")
}

/// Builds and imports a release that works.
fn ship(world: &World, release: &str, objects: &[Value], flags: &str) -> CommandOutput {
    husk(world, &format!("bundle import {} {flags}", build(world, release, Ending::Serves, objects, "")))
}

fn pods(world: &World) -> Vec<Value> {
    let list = world.get(PODS).expect("a response").ok();
    list["items"].as_array().expect("a list").clone()
}

/// Returns the output of each ready pod with this label `app`.
pub(crate) fn serving(world: &World, app: &str) -> Vec<String> {
    let is_serving = |pod: &&Value| {
        pod["metadata"]["labels"]["app"] == app && is_ready(pod) && pod["metadata"]["deletionTimestamp"].is_null()
    };
    let log = |pod: &Value| world.container_log(pod["metadata"]["name"].as_str()?, "app");
    pods(world).iter().filter(is_serving).filter_map(log).map(|log| log.trim().to_owned()).collect()
}

pub(crate) fn wait_for_release(world: &mut World, app: &str, release: &str) {
    world.until(&format!("{app} runs {release}"), |world| {
        serving(world, app).iter().any(|it| it == release).then_some(())
    });
}

/// Returns a bundle's entry in the list.
fn listed(world: &World, bundle: &str) -> Value {
    let all: Vec<Value> = serde_json::from_str(&husk(world, "bundle ls -o json").ok()).expect("JSON");
    all.into_iter().find(|entry| entry["name"] == bundle).unwrap_or_default()
}
