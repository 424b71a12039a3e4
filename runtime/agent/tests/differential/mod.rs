//! Sends the same seeded sequences of writes to Husk and to kube-apiserver, and compares status codes, objects, owners,
//! warnings and watch events. Husk uses the agent's store, which keeps a part of many objects only in memory.
//!
//! `HUSK_SEEDS=0..10000` selects other seeds than the default ones. `known.rs` lists the differences that remain.

mod compare;
mod known;
mod patches;
mod random;
mod run;
mod schema;
mod scripted;
mod sequence;
mod servers;
mod template;
mod warnings;
mod watch;

use std::collections::BTreeMap;

use husk_apiserver::RESOURCES;
use husk_prerequisites::CONTROL_PLANE;
use serde_json::Value;

use crate::differential::run::Runner;
use crate::differential::sequence::Kind;
use crate::differential::servers::Servers;

/// Maximum number of different disagreements that are shrunk and printed.
const MAX_REPORTS: usize = 50;

/// Seeds beyond the first 300 that have each shown a difference of their own.
const REGRESSIONS: [u64; 28] = [
    339, 359, 366, 557, 570, 673, 1089, 1485, 2813, 2980, 3049, 3228, 3504, 3662, 4648, 5222, 5457, 6208, 7244, 7424,
    7756, 8193, 8288, 8820, 8891, 9152, 9723, 9810,
];

fn seeds() -> Vec<u64> {
    let Ok(seeds) = std::env::var("HUSK_SEEDS") else { return (0..300).chain(REGRESSIONS).collect() };
    let range = seeds.split_once("..").and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));
    range.expect("HUSK_SEEDS must be a range such as 0..100").collect()
}

/// Returns every kind that clients can write.
fn kinds(templates: &Value) -> Vec<Kind> {
    let writable = RESOURCES.iter().filter(|resource| resource.verbs.contains(&"patch"));
    let kind = |resource: &&'static husk_apiserver::Resource| {
        let api_version = resource.api_version();
        let template = templates["kinds"][format!("{api_version} {}", resource.kind)].clone();
        assert!(template.is_object(), "add a template for {api_version} {} to manifests.yaml", resource.kind);
        let other = RESOURCES.iter().find(|other| other.kind == resource.kind && other.api_version() != api_version);
        Kind { other_version: other.map(|other| other.api_version()), api_version, resource, template }
    };
    writable.filter(|resource| !known::NEWER_KINDS.contains(&resource.kind)).map(kind).collect()
}

/// This is one test, because starting kube-apiserver takes as long as a hundred sequences.
#[test]
fn writes_agree_with_kube_apiserver() {
    if !CONTROL_PLANE.check(husk_control_plane::is_installed()) {
        return;
    }
    let text =
        std::fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/differential/manifests.yaml")).expect("a file");
    let templates = husk_api::json_of_yaml_bytes(&text).expect("valid YAML").value;
    let kinds = kinds(&templates);
    let mut runner = Runner::new(Servers::start(), &kinds);

    let mut reports = schema::differences(&mut runner.servers.connections[1]);
    reports.extend(warnings::reports(&mut runner.servers, &kinds));

    for (name, steps) in scripted::sequences() {
        let kind = kinds.iter().find(|kind| kind.resource.kind == name).expect("a served kind");
        reports.extend(runner.run(kind, &steps).err().map(|found| format!("scripted, {name}:\n{found}")));
    }

    let mut known = BTreeMap::<_, usize>::new();
    let mut unknown = BTreeMap::<_, Vec<u64>>::new();
    for seed in seeds() {
        let kind = &kinds[usize::try_from(seed).expect("a small seed") % kinds.len()];
        let Err(found) = runner.run(kind, &sequence::generate(seed, kind, &templates)) else { continue };
        if let Some(reason) = known::reason(&mut runner, kind, &found) {
            *known.entry(reason).or_default() += 1;
            continue;
        }

        let same = unknown.entry(found.signature()).or_default();
        same.push(seed);
        if same.len() == 1 && reports.len() < MAX_REPORTS {
            let found = runner.shrink(kind, found);
            reports.push(format!("seed {seed}, {} {}:\n{found}", kind.api_version, kind.resource.kind));
        }
    }

    let (writes, successful) = runner.writes;
    println!("{} kinds, {writes} equal writes, {successful} of them successful", kinds.len());
    known.iter().for_each(|(reason, count)| println!("{count} sequences ended at a known difference: {reason}"));
    unknown.iter().for_each(|(signature, seeds)| {
        println!("{} differ in {signature}: {:?}", seeds.len(), &seeds[..seeds.len().min(5)])
    });
    assert!(reports.is_empty(), "Husk differs from kube-apiserver:\n{}", reports.join("\n"));
    assert!(writes < 100 || 2 * successful > writes, "the generator produces too few valid requests");
}
