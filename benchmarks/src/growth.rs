//! Checks that ten times the work costs at most twelve times the CPU time and the memory.

mod cases;
mod cost;

use std::path::Path;

use anyhow::{Result, ensure};

use self::cases::CASES;
use self::cost::Cost;

const FACTOR: usize = 10;
const MAX_LINEAR_RATIO: f64 = 12.0;
const MAX_CONSTANT_RATIO: f64 = 2.0;
/// Maximum number of measurements of a case. Other programs can only add to a cost, so the lowest counts.
const ATTEMPTS: usize = 3;
/// The smallest cost that a ratio is taken of. Lower ones are mostly noise.
const FLOOR: Cost = Cost { cpu_ms: 20.0, peak_mib: 1.0 };

/// A quantity that a user can multiply.
struct Case {
    name: &'static str,
    usual: usize,
    /// Measures a binary at a size.
    measure: fn(&Path, usize) -> Result<Cost>,
    growth: Growth,
}

/// The growth that a cost may have.
#[derive(Clone, Copy)]
enum Growth {
    /// None, because the output is the same at each size.
    Constant,
    Linear,
    /// Any, for this reason.
    Exception(&'static str),
}

impl Case {
    /// Returns the costs at the usual and at the large size.
    fn costs(&self, husk: &Path) -> Result<[Cost; 2]> {
        let mut lowest = [Cost { cpu_ms: f64::MAX, peak_mib: f64::MAX }; 2];
        for _ in 0..ATTEMPTS {
            for (lowest, cost) in lowest.iter_mut().zip(self.attempt(husk)?) {
                *lowest = lowest.min(cost);
            }
            if self.accepts(lowest) {
                break;
            }
        }
        Ok(lowest)
    }

    /// Does the same amount of work at both sizes, and returns the cost of one run of each.
    ///
    /// A single short run can fall into a fast or a slow phase of the machine, which a long run averages out. The short runs
    /// surround the long one, so that a drift affects both sizes alike.
    fn attempt(&self, husk: &Path) -> Result<[Cost; 2]> {
        let half = || (0..FACTOR / 2).map(|_| (self.measure)(husk, self.usual)).collect::<Result<Vec<_>>>();

        let before = half()?;
        let large = (self.measure)(husk, FACTOR * self.usual)?;
        let after = half()?;

        Ok([Cost::mean(&[before, after].concat()), large])
    }

    fn accepts(&self, costs: [Cost; 2]) -> bool {
        let limit = match self.growth {
            Growth::Constant => MAX_CONSTANT_RATIO,
            Growth::Linear => MAX_LINEAR_RATIO,
            Growth::Exception(_) => return true,
        };
        ratios(costs).iter().all(|ratio| *ratio <= limit)
    }
}

/// Returns the growth of the CPU time and of the memory.
fn ratios([usual, large]: [Cost; 2]) -> [f64; 2] {
    [large.cpu_ms / usual.cpu_ms.max(FLOOR.cpu_ms), large.peak_mib / usual.peak_mib.max(FLOOR.peak_mib)]
}

/// Measures the named cases, or all of them, and prints their table.
pub(super) fn measure(husk: &Path, selected: &[String]) -> Result<()> {
    let known = Vec::from_iter(CASES.iter().map(|case| case.name));
    for name in selected {
        ensure!(known.contains(&name.as_str()), "unknown case {name:?}; use one of {}", known.join(", "));
    }

    println!("\n| Case | Usual size | CPU, ms | Ten times | Ratio | Memory, MiB | Ten times | Ratio | Exception |");
    println!("|---|---|---|---|---|---|---|---|---|");

    let mut failed = Vec::new();
    for case in CASES.iter().filter(|case| selected.is_empty() || selected.iter().any(|name| name == case.name)) {
        let costs = case.costs(husk)?;
        let [usual, large] = costs;
        let [cpu, memory] = ratios(costs);

        println!(
            "| `{}` | {} | {:.0} | {:.0} | {cpu:.1} | {:.1} | {:.1} | {memory:.1} | {} |",
            case.name,
            case.usual,
            usual.cpu_ms,
            large.cpu_ms,
            usual.peak_mib,
            large.peak_mib,
            if let Growth::Exception(reason) = case.growth { reason } else { "" }
        );
        if !case.accepts(costs) {
            failed.push(case.name);
        }
    }

    ensure!(failed.is_empty(), "the cost grows too fast: {}", failed.join(", "));
    Ok(())
}
