//! Fuzzes scenario files. Any text must either produce an error with a location, or parse to a scenario that
//! round-trips without loss and can be simulated.

use std::sync::OnceLock;
use std::time::Duration;

use husk_core::{Action, Input, Instant, Node};
use husk_sim::{Scenario, Subject, Watch};

/// Manifests of the example scenarios, so that those scenarios work as seeds.
const MANIFESTS: [&str; 2] = [
    include_str!("../../../examples/pods/day-in-the-life.yaml"),
    include_str!("../../../examples/pods/crash-loop.yaml"),
];
/// Simulated time after which a scenario is stopped.
const SIMULATED_DURATION: Duration = Duration::from_secs(600);
/// Size in bytes of the largest scenario that is simulated. Larger ones are only parsed.
const MAX_SIMULATED_LEN: usize = 4096;

/// Parses and simulates arbitrary text as a scenario.
pub fn scenario(text: &str) {
    let pods = pods();
    let scenario = match Scenario::parse(text, pods) {
        Ok(scenario) => scenario,
        Err(error) => {
            assert!(!format!("{error:#}").is_empty());
            return;
        }
    };
    let written = scenario.to_yaml();
    match Scenario::parse(&written, pods) {
        Ok(again) => assert_eq!(again, scenario, "written as {written}"),
        Err(error) => panic!("cannot parse the serialized scenario {written}: {error:#}"),
    }
    if text.len() <= MAX_SIMULATED_LEN
        && let Err(error) = husk_sim::play(pods, &scenario, SIMULATED_DURATION, &mut NoopWatch)
    {
        panic!("simulation failed: {error:#}");
    }
}

fn pods() -> &'static [Subject] {
    static PODS: OnceLock<Vec<Subject>> = OnceLock::new();
    PODS.get_or_init(|| {
        let documents = MANIFESTS.iter().flat_map(|text| husk_api::decode(text, "example.yaml").documents);
        let pods = documents.filter_map(|document| {
            let mut pod = husk_api::pod_of(&document.object)?;
            husk_api::default_pod(&mut pod);
            Some((husk_api::core_meta(&pod), husk_api::core_spec(&pod)))
        });
        Subject::from_pods(pods)
    })
}

/// An observer that ignores everything.
struct NoopWatch;

impl Watch for NoopWatch {
    fn input(&mut self, _: Instant, _: &Input) {}

    fn action(&mut self, _: Instant, _: &Action) {}

    fn settled(&mut self, _: Instant, _: &Node) {}
}
