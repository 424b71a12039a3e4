//! Runs random cases in parallel until one violates an invariant or the step budget is used up.

use std::any::Any;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use husk_core::Instant;
use husk_core::duration::HumanDuration;

use crate::broken::Violation;
use crate::counts::Counts;
use crate::play::{End, play_out};
use crate::random::{self, Case};

/// Result of a run.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// Coverage counters.
    pub counts: Counts,
    /// The lowest failing seed and its violation.
    pub failed: Option<(u64, Violation)>,
}

/// Runs the cases for consecutive seeds from `first`, until `steps` steps have been simulated or one fails.
pub fn run(first: u64, steps: u64, threads: usize, progress: impl Fn(&Counts) + Sync) -> Outcome {
    let outcome = Mutex::new(Outcome::default());
    let (next, stop) = (AtomicU64::new(first), AtomicBool::new(false));
    thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    let mut counts = Counts::default();
                    let result = check_case(&random::case(seed), &mut counts);
                    let Ok(mut outcome) = outcome.lock() else { return };
                    outcome.counts.add(counts);
                    outcome.counts.cases += 1;
                    if let Err(broken) = result
                        && outcome.failed.as_ref().is_none_or(|(other, _)| seed < *other)
                    {
                        outcome.failed = Some((seed, broken));
                    }
                    if outcome.failed.is_some() || outcome.counts.steps >= steps {
                        stop.store(true, Ordering::Relaxed);
                    }
                    progress(&outcome.counts);
                }
            });
        }
    });
    outcome.into_inner().unwrap_or_default()
}

/// Runs a case to completion. A panic in the core counts as a violation.
///
/// # Errors
/// Returns the violated invariant.
pub fn check_case(case: &Case, counts: &mut Counts) -> Result<(), Violation> {
    let until = case.scenario.until.unwrap_or(HumanDuration::secs(600));
    let played = panic::catch_unwind(AssertUnwindSafe(|| {
        play_out(&case.subjects, &case.scenario, until.0, counts).map(check_end(until))
    }));
    match played {
        Ok(played) => played?,
        Err(panic) => {
            let seen = panic_message(&*panic);
            Err(Violation { rule: "the core does not panic", at: Instant::ZERO, seen })
        }
    }
}

/// Checks that the simulation ended before `until`. All pods are deleted well before then.
fn check_end(until: HumanDuration) -> impl Fn(End) -> Result<(), Violation> {
    move |end| match end {
        End::Over(_) => Ok(()),
        End::Cut(at) => {
            let seen = format!("work is still pending after {until}");
            Err(Violation { rule: "the node becomes idle", at, seen })
        }
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no panic message").to_owned()
}
