//! The steps and boards of the default tier and of each shard.

use anyhow::{Context, Result};

use super::Tier;
use super::steps::{BOARDS, IMAGES, STEPS, Step};
use crate::boards::tier::Selection;

/// The shards without boards, and their steps. Each shard builds its own prerequisites, so it can run on a fresh clone.
const SHARDS: &[(&str, &[&str])] = &[
    ("slow", &["setup", "guests", "husk", "slow-tests"]),
    ("old-cluster", &["setup", "guests", "husk", "old-cluster"]),
    ("api", &["setup", "clippy", "docs", "compat", "semver", "sdk", "macos", "deny", "workflows"]),
    ("fuzz", &["fuzz", "sim"]),
    ("clients", &["setup", "guests", "husk", "clients", "browser"]),
    ("languages", &["setup", "guests", "husk", "languages"]),
    ("install", &["setup", "guests", "install"]),
];

/// A sequence of steps with their settings.
pub(super) struct Plan {
    pub(super) name: String,
    /// Extent of the steps that have a short and a long form.
    pub(super) tier: Tier,
    pub(super) boards: Selection,
    pub(super) steps: Vec<&'static Step>,
}

impl Plan {
    pub(super) fn default_tier() -> Self {
        let steps = STEPS.iter().filter(|step| step.tier == Tier::Default).collect();
        Self { name: "default".into(), tier: Tier::Default, boards: Selection::Default, steps }
    }

    /// Returns the default tier and every shard.
    pub(super) fn all() -> Result<Vec<Self>> {
        Ok(std::iter::once(Self::default_tier()).chain(Self::shards()?).collect())
    }

    pub(super) fn shards() -> Result<Vec<Self>> {
        let plain = SHARDS.iter().map(|(name, steps)| Self::new_shard((*name).into(), steps, Selection::Empty));
        let with_boards = Selection::shards()?.into_iter().map(|boards| {
            let steps: &[&str] = match boards {
                Selection::Cards => &["setup", IMAGES],
                Selection::Mcus => &["setup", "no-std", "guests", IMAGES, "husk", BOARDS],
                _ => &["setup", "guests", IMAGES, "husk", BOARDS],
            };
            Self::new_shard(boards.name().into(), steps, boards)
        });
        plain.chain(with_boards).collect()
    }

    pub(super) fn shard(name: &str) -> Result<Self> {
        let found = Self::shards()?.into_iter().find(|shard| shard.name == name);
        found.with_context(|| format!("there is no shard {name:?}; see `cargo xtask test --list-shards`"))
    }

    /// Returns the steps with these names. `boards` implies `images`.
    pub(super) fn named_steps(tier: Tier, names: &[String]) -> Result<Self> {
        let mut steps: Vec<&Step> = Vec::new();
        for name in names {
            if name == BOARDS && !steps.iter().any(|step| step.name == IMAGES) {
                steps.push(Step::find(IMAGES)?);
            }
            steps.push(Step::find(name)?);
        }

        let boards = if tier == Tier::All { Selection::All } else { Selection::Default };
        Ok(Self { name: "steps".into(), tier, boards, steps })
    }

    fn new_shard(name: String, steps: &[&str], boards: Selection) -> Result<Self> {
        let steps = steps.iter().map(|name| Step::find(name)).collect::<Result<_>>()?;
        Ok(Self { name, tier: Tier::All, boards, steps })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn steps(plan: &Plan) -> String {
        plan.steps.iter().map(|step| step.name).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn default_tier_omits_the_slow_steps() {
        let expected = "setup format python javascript no-std guests images clippy husk tests vectors sim guest-tests \
                        boards conformance";
        assert_eq!(steps(&Plan::default_tier()), expected);
    }

    #[test]
    fn every_slow_step_is_in_a_shard() {
        let shards = Plan::shards().expect("the shards");
        let covered: BTreeSet<_> = shards.iter().flat_map(|shard| &shard.steps).map(|step| step.name).collect();

        let slow = STEPS.iter().filter(|step| step.tier == Tier::All).map(|step| step.name);
        let with_long_form = ["no-std", "clippy", "sim"];
        for step in slow.chain(with_long_form) {
            assert!(covered.contains(step), "{step}");
        }
    }

    #[test]
    fn plans_have_distinct_names() {
        let plans = Plan::all().expect("the plans");
        assert_eq!(plans.iter().map(|plan| &plan.name).collect::<BTreeSet<_>>().len(), plans.len());
    }

    #[test]
    fn docs_list_every_shard() {
        let docs = std::fs::read_to_string(crate::run::root().join("docs/dev/building.md")).expect("the page exists");
        let (_, table) = docs.split_once("### Shards").expect("a section");
        for shard in Plan::shards().expect("the shards") {
            assert!(table.contains(&format!("`{}`", shard.name)), "{}", shard.name);
        }
    }

    #[test]
    fn any_step_can_be_named() {
        let named =
            |names: &str| Plan::named_steps(Tier::Default, &names.split(' ').map(Into::into).collect::<Vec<_>>());
        assert_eq!(steps(&named("fuzz docs").expect("known")), "fuzz docs");
        assert_eq!(steps(&named("boards").expect("known")), "images boards");
        assert_eq!(steps(&named("images sim boards").expect("known")), "images sim boards");
        assert!(named("--al").is_err());
    }
}
