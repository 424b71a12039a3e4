//! The steps of `cargo xtask test`.

use anyhow::{Context, Result};

use super::commands::{clippy, docs, format, simulate};
use super::conformance::conformance;
use super::runner::Run;
use super::{INSTALL, Tier, slow};
use crate::nextest::Suite;
use crate::run::build_tested_binaries;
use crate::vectors::vectors;
use crate::{boards, browser, compat, fuzz, guests, python, setup};

pub(super) const IMAGES: &str = "images";
pub(super) const BOARDS: &str = "boards";

pub(super) struct Step {
    pub(super) name: &'static str,
    /// Lowest tier that includes the step.
    pub(super) tier: Tier,
    /// Whether the run ends if the step fails.
    pub(super) is_required: bool,
    pub(super) run: fn(&mut Run<'_>) -> Result<()>,
}

impl Step {
    const fn new(name: &'static str, tier: Tier, run: fn(&mut Run<'_>) -> Result<()>) -> Self {
        Self { name, tier, is_required: false, run }
    }

    const fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    pub(super) fn find(name: &str) -> Result<&'static Self> {
        let names = || STEPS.iter().map(|step| step.name).collect::<Vec<_>>().join(", ");
        let step = STEPS.iter().find(|step| step.name == name);
        step.with_context(|| format!("there is no step {name:?}; the steps are {}", names()))
    }
}

/// `images` follows the last required step, so that a run which ends early leaves no build behind. It starts as early
/// as that allows, because each image ends in minutes of single-threaded linking, which later steps overlap.
pub(super) const STEPS: &[Step] = &[
    Step::new("setup", Tier::Default, |run| run.setup()).required(),
    Step::new("format", Tier::Default, |_| format()),
    Step::new("python", Tier::Default, |_| python::check()),
    Step::new("javascript", Tier::Default, |_| browser::lint()),
    Step::new("no-std", Tier::Default, |run| boards::mcu::clippy(run.plan.tier)),
    Step::new("guests", Tier::Default, |_| guests::build_available()).required(),
    Step::new(IMAGES, Tier::Default, |run| run.start_images()),
    Step::new("clippy", Tier::Default, |run| clippy(run.plan.tier)),
    Step::new("docs", Tier::All, |_| docs()),
    Step::new("husk", Tier::Default, |_| build_tested_binaries()),
    Step::new("tests", Tier::Default, |run| run.workspace_tests()),
    Step::new("slow-tests", Tier::All, |run| {
        setup::monitors().and_then(|()| run.suite(&Suite::workspace().named("slow").filtered(&slow::filter())))
    }),
    Step::new("old-cluster", Tier::All, |run| {
        setup::monitors()?;
        let suite = Suite::workspace().named("old-cluster").filtered(slow::CLUSTER_TESTS);
        run.suite(&suite.with_path(Some(setup::old_control_plane()?)))
    }),
    Step::new("vectors", Tier::Default, |_| vectors(&[])),
    Step::new("fuzz", Tier::All, |_| fuzz::short()),
    Step::new("sim", Tier::Default, |run| simulate(run.plan.tier)),
    Step::new("guest-tests", Tier::Default, |run| run.guest_tests()),
    Step::new(INSTALL, Tier::All, |run| run.suite(&Suite::target(INSTALL))),
    Step::new("clients", Tier::All, |run| setup::clients().and_then(|()| run.suite(&Suite::target("clients")))),
    Step::new("browser", Tier::All, |run| run.suite(&Suite::target("browser").with_path(browser::install()?))),
    Step::new("languages", Tier::All, |run| run.language_tests()),
    Step::new("compat", Tier::All, |_| compat::check()),
    Step::new("semver", Tier::All, |_| crate::semver::check()),
    Step::new("sdk", Tier::All, |_| crate::sdk::check()),
    Step::new("macos", Tier::All, |_| crate::macos::check()),
    Step::new("deny", Tier::All, |_| crate::deny::check()),
    Step::new("workflows", Tier::All, |_| crate::workflows::check()),
    Step::new(BOARDS, Tier::Default, |run| run.board_tests()),
    Step::new("conformance", Tier::Default, |_| conformance(true)),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_lists_every_step() {
        for step in STEPS {
            assert!(crate::test::TASK.help.contains(&format!("\n  {} ", step.name)), "{}", step.name);
        }
    }
}
