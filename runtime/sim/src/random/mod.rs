//! Generates random test cases from a seed: varied pods, and a scenario for them.

mod facts;
mod pods;
mod rng;
mod scripts;

use husk_core::spec::{PodMeta, PodSpec};

use self::rng::Rng;
use crate::scenario::{Scenario, Subject};

/// A set of pods and their scenario.
#[derive(Clone, Debug, PartialEq)]
pub struct Case {
    /// The pods.
    pub subjects: Vec<Subject>,
    /// The scenario.
    pub scenario: Scenario,
}

/// Generates the case for a seed. The result is deterministic.
pub fn case(seed: u64) -> Case {
    let mut rng = Rng::new(seed);
    let count = match rng.below(100) {
        0..25 => 1 + rng.below(3),
        25..85 => 4 + rng.below(9),
        85..98 => 13 + rng.below(48),
        _ => 61 + rng.below(240),
    };
    let seconds = *rng.pick(&[60, 300, 300, 900, 900, 3600, 20_000]);
    let mut pods: Vec<(PodMeta, PodSpec)> = Vec::new();
    for n in 0..count {
        // Some pods reuse another pod's name, and must wait for it to be removed.
        let name = match rng.one_in(12) && n > 0 {
            true => rng.pick(&pods).0.name.clone(),
            false => format!("p{n}"),
        };
        let meta = PodMeta {
            namespace: "default".into(),
            name,
            generation: 1,
            is_static: rng.one_in(20),
            ..PodMeta::default()
        };
        pods.push((meta, rng.pod()));
    }
    let subjects = Subject::from_pods(pods);
    let scenario = rng.scenario(&subjects, seconds);
    Case { subjects, scenario }
}
