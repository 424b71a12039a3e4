//! Draws mixes of good and bad neighbours, and runs them beside a Guaranteed service on a node with 96 MB.

mod accounts;
mod good;
mod run;
mod workloads;

use std::collections::BTreeSet;
use std::ops::Range;
use std::{env, fmt};

use self::good::Good;
pub use self::run::{Node, run};

/// Lines for the agent's configuration: the node has its disk to itself, and accepts pods soon after a shortage.
pub const SETTINGS: &str =
    "evictionHard: {memory.available: 5%, nodefs.available: 10%}\nevictionPressureTransitionPeriod: 5s";

/// The behaviour of a bad neighbour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Leak,
    FinishedJobs,
    HungFiles,
    StuckCronJobs,
    Replicas,
    Logs,
    Tmpfs,
    Users,
    HungVolume,
    Disk,
    Descriptors,
    ApiClients,
    Lookups,
    Compilations,
    Ports,
    SlowVolume,
    /// Hoards tasks, streams and sockets of WASI 0.3. It is never drawn, because not every node has WASI 0.3.
    P3,
}

const KINDS: [Kind; 16] = [
    Kind::Leak,
    Kind::FinishedJobs,
    Kind::HungFiles,
    Kind::StuckCronJobs,
    Kind::Replicas,
    Kind::Tmpfs,
    Kind::Logs,
    Kind::Users,
    Kind::Descriptors,
    Kind::HungVolume,
    Kind::Disk,
    Kind::ApiClients,
    Kind::Ports,
    Kind::Compilations,
    Kind::SlowVolume,
    Kind::Lookups,
];

/// Seeds in whose mixes every kind of neighbour comes first once.
pub const EACH_KIND_FIRST: Range<usize> = 0..KINDS.len();
/// Seeds in whose mixes every kind of neighbour occurs.
pub const EACH_KIND: Range<usize> = 0..KINDS.len().div_ceil(2);

impl Kind {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// Whether a neighbour's manifest limits the resource that it consumes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Limits {
    Unset,
    Set,
}

#[derive(Clone, Copy)]
struct Neighbour {
    kind: Kind,
    limits: Limits,
}

/// The state of the agent when the first bad neighbour arrives.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Agent {
    Fresh,
    /// The agent has run only the service for so long that its spare threads have ended.
    Idle,
}

/// Neighbours in their order of arrival. The text form is a list such as `idle,gang,leak,disk+limits`.
pub struct Mix {
    agent: Agent,
    /// These finish before the bad ones arrive, which may use up the budgets that they rely on.
    good: Vec<Good>,
    neighbours: Vec<Neighbour>,
}

impl Mix {
    /// Returns the mixes in `HUSK_NEIGHBOURS`, or else those of the default seeds.
    ///
    /// The variable contains seeds or mixes in text form, separated by spaces.
    pub fn selected(default_seeds: Range<usize>) -> Vec<Self> {
        let Ok(selection) = env::var("HUSK_NEIGHBOURS") else { return default_seeds.map(Self::draw).collect() };
        selection.split(' ').map(|word| word.parse().map_or_else(|_| Self::parse(word), Self::draw)).collect()
    }

    /// Parses the text form. Panics if it names an unknown kind.
    pub fn parse(text: &str) -> Self {
        let (agent, list) = text.strip_prefix("idle,").map_or((Agent::Fresh, text), |list| (Agent::Idle, list));
        let good = list.split(',').filter_map(Good::parse).collect();
        let neighbours = list.split(',').filter(|word| Good::parse(word).is_none()).map(|word| {
            let (name, limits) = word.strip_suffix("+limits").map_or((word, Limits::Unset), |name| (name, Limits::Set));
            let Some(kind) = KINDS.into_iter().chain([Kind::P3]).find(|kind| kind.name() == name) else {
                panic!(
                    "{name:?} is not a kind of neighbour; use one of {:?} or {:?}",
                    KINDS.map(Kind::name),
                    Good::ALL.map(Good::name)
                );
            };
            Neighbour { kind, limits }
        });
        Self { agent, good, neighbours: neighbours.collect() }
    }

    /// Returns the names of the guests that the node must have, besides `busybox`.
    pub fn guests(&self) -> BTreeSet<&'static str> {
        let guest = |neighbour: &Neighbour| match neighbour.kind {
            Kind::P3 => Some("p3-tool"),
            Kind::ApiClients | Kind::Lookups => Some("looper"),
            _ => None,
        };
        self.neighbours.iter().filter_map(guest).collect()
    }

    fn draw(seed: usize) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed as u64);

        // Two neighbours rotate with the seed, so that a few seeds cover all kinds in their worst form.
        let rotating = [seed, seed + EACH_KIND.end].map(|index| KINDS[index % KINDS.len()]);
        let mut neighbours = rotating.map(|kind| Neighbour { kind, limits: Limits::Unset }).to_vec();

        let others = KINDS.into_iter().filter(|kind| !rotating.contains(kind));
        for kind in rng.choose_multiple(others, 2) {
            neighbours.push(Neighbour { kind, limits: if rng.u8(..3) == 0 { Limits::Unset } else { Limits::Set } });
        }
        rng.shuffle(&mut neighbours[1..]);

        let good = vec![Good::ALL[seed % Good::ALL.len()]];
        Self { good, agent: if seed % 2 == 1 { Agent::Idle } else { Agent::Fresh }, neighbours }
    }
}

impl fmt::Display for Neighbour {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.kind.name(), if self.limits == Limits::Set { "+limits" } else { "" })
    }
}

impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let good = self.good.iter().map(|good| good.name());
        let neighbours: Vec<_> = good.chain(self.neighbours.iter().map(Neighbour::to_string)).collect();
        write!(f, "{}{}", if self.agent == Agent::Idle { "idle," } else { "" }, neighbours.join(","))
    }
}
