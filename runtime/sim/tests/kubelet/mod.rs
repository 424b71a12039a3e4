//! Replays the pods that were recorded on a real kubelet, and compares the traces. See `docs/dev/testing.md`.

mod alterations;
mod compare;
mod differences;
mod queries;
mod recording;
mod replay;
mod status;

use std::collections::BTreeSet;
use std::env;

use self::compare::{Mismatch, compare};
use self::differences::{RARE_RULES, RULES, explain};
use self::recording::COMMITTED;
use self::replay::replay;

#[test]
fn recorded_pods_agree() {
    let trial = env::var("HUSK_KUBELET_RECORDING").ok();
    let cases: Vec<_> = recording::read(trial.as_deref().unwrap_or(COMMITTED)).collect();
    let mut unused: BTreeSet<_> = (0..RULES.len() - RARE_RULES).collect();
    let mut failed = BTreeSet::new();

    for case in &cases {
        let husk = replay(case);
        for mismatch in compare(&case.trace, &husk) {
            if let Some(rule) = explain(case, &mismatch) {
                unused.remove(&rule);
                continue;
            }

            if failed.is_empty() {
                println!("{}\n{}\nkubelet: {:#?}\nHusk: {husk:#?}", case.spec, case.scripts, case.trace);
            }
            match mismatch {
                Mismatch::Steps(text) => println!("{}: Steps: {text}", case.name),
                other => println!("{}: {other:?}", case.name),
            }
            failed.insert(&case.name);
        }
    }
    assert!(failed.is_empty(), "{} of {} pods differ; the traces of the first are above", failed.len(), cases.len());

    if trial.is_none() {
        let unused: Vec<_> = unused.into_iter().map(|rule| (rule, RULES[rule].0)).collect();
        assert!(cases.len() >= 500, "only {} pods are recorded", cases.len());
        assert!(unused.is_empty(), "no pod needs these rules any more: {unused:?}");
    }
}

#[test]
fn manual_lists_every_difference() {
    let page = include_str!("../../../../docs/reference/api.md");
    let (_, tables) = page.split_once("## Differences from the kubelet").expect("the section exists");
    let listed: BTreeSet<_> = tables.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect();

    assert_eq!(listed, RULES.iter().map(|(name, _)| *name).collect());
}
