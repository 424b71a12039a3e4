//! A node stores the hashes of containers, templates and static pods. If one changed, an upgrade would replace pods.

use std::path::Path;

use husk_api::{Gates, k8s, static_pod};
use husk_controllers::template::template_hash;
use serde_json::{Value, json};

const RECORDED: &str = include_str!("../../../tests/fixtures/v6/hashes.json");

fn hashes(file: &str, text: &str) -> Value {
    let mut containers = Vec::new();
    let mut templates = Vec::new();

    for mut pod in husk_api::decode(text, file).documents.iter().filter_map(|it| husk_api::pod_of(&it.object)) {
        let mut template = k8s::PodTemplateSpec { metadata: Some(pod.metadata.clone()), spec: pod.spec.clone() };
        husk_api::default_template(&mut template);
        templates.push(template_hash(&template, None));

        husk_api::default_pod(&mut pod);
        let spec = husk_api::core_spec(&pod);
        containers.extend(spec.init_containers.iter().chain(&spec.containers).map(|it| format!("{:016x}", it.hash)));
    }

    let pods = static_pod::read(text, Path::new(file), file, "edge-7", &Gates::default()).unwrap_or_default();
    let static_pods = Vec::from_iter(pods.into_iter().map(|pod| pod.content));
    json!({"containers": containers, "templates": templates, "staticPods": static_pods})
}

#[test]
fn samples_keep_their_released_hashes() {
    let samples: Vec<Value> = serde_json::from_str(RECORDED).expect("JSON");
    assert!(!samples.is_empty());

    for sample in samples {
        let [file, text] = ["file", "text"].map(|field| sample[field].as_str().expect("a string"));
        assert_eq!(hashes(file, text), sample["hashes"], "{file}");
    }
}
