//! Decides the next step of a rollout from the states of its nodes. It does no I/O and reads no clock.

use std::collections::BTreeMap;

/// The progress of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::fleet) enum State {
    /// It has not been asked.
    Pending,
    /// It has been asked, and the rollout continues without it while it is offline. Holds the step.
    Requested(String),
    /// It is installing or trying the change. Holds the step.
    Changing(String),
    /// The change is permanent.
    Done,
    /// It has reached the goal in another way, which proves nothing about this change.
    Current,
    Failed(String),
}

#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) name: String,
    /// The kind of device. A success on one kind says nothing about another.
    pub(super) group: String,
    pub(super) is_online: bool,
    pub(super) state: State,
}

impl Member {
    /// Returns whether the rollout must wait for this node. It may be offline only because it reboots into the change.
    pub(super) fn is_busy(&self) -> bool {
        matches!(self.state, State::Changing(_)) || (self.is_online && matches!(self.state, State::Requested(_)))
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Policy {
    /// Number of nodes of each group that must succeed before the first wave.
    pub(super) canaries: usize,
    /// Number of nodes in a wave.
    pub(super) wave: usize,
    /// Number of failures that do not stop the rollout, unless they are canaries.
    pub(super) max_failures: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Canaries(Vec<String>),
    Wave(Vec<String>),
    Wait,
    Stop(Cause),
    /// No wave is left. Those `offline` can safely be asked now, but those `untried` have had no canary.
    Finish {
        offline: Vec<String>,
        untried: Vec<String>,
    },
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Canary,
    TooManyFailures,
}

pub(super) fn next_step(members: &[Member], policy: Policy) -> Step {
    let mut done: BTreeMap<&str, usize> = BTreeMap::new();
    members
        .iter()
        .for_each(|member| *done.entry(&member.group).or_default() += usize::from(member.state == State::Done));
    let successes = |member: &Member| done.get(&*member.group).copied().unwrap_or(0);

    let failed: Vec<_> = members.iter().filter(|member| matches!(member.state, State::Failed(_))).collect();
    if failed.iter().any(|member| successes(member) < policy.canaries) {
        return Step::Stop(Cause::Canary);
    }
    if failed.len() > policy.max_failures {
        return Step::Stop(Cause::TooManyFailures);
    }
    if members.iter().any(Member::is_busy) {
        return Step::Wait;
    }

    let pending = members.iter().filter(|member| member.state == State::Pending);
    let (tried, untried): (Vec<_>, Vec<_>) = pending.partition(|member| successes(member) >= policy.canaries);

    let canaries = done.iter().flat_map(|(group, done)| {
        // The change itself may have silenced a canary, so each one is replaced only once.
        let silent = members.iter().filter(|it| it.group == *group && matches!(it.state, State::Requested(_))).count();
        let count = policy.canaries.saturating_sub(*done).min(policy.canaries.saturating_mul(2).saturating_sub(silent));
        untried.iter().filter(move |member| member.is_online && member.group == *group).take(count)
    });
    let canaries = names(canaries.copied());
    if !canaries.is_empty() {
        return Step::Canaries(canaries);
    }

    match names(tried.iter().copied().filter(|member| member.is_online).take(policy.wave.max(1))) {
        wave if wave.is_empty() => Step::Finish { offline: names(tried), untried: names(untried) },
        wave => Step::Wave(wave),
    }
}

fn names<'a>(members: impl IntoIterator<Item = &'a Member>) -> Vec<String> {
    members.into_iter().map(|member| member.name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plans for nodes such as `a1=done`. The letter is the group, and `!` marks an offline node.
    fn step(nodes: &str, max_failures: usize) -> Step {
        let member = |word: &str| {
            let (name, state) = word.split_once('=').unwrap_or((word, ""));
            let state = match state {
                "" => State::Pending,
                "asked" => State::Requested(String::new()),
                "trial" => State::Changing(String::new()),
                "done" => State::Done,
                "current" => State::Current,
                _ => State::Failed(String::new()),
            };
            Member { name: name.replace('!', ""), group: name[..1].into(), is_online: !name.ends_with('!'), state }
        };
        next_step(&Vec::from_iter(nodes.split(' ').map(member)), Policy { canaries: 1, wave: 2, max_failures })
    }

    fn list(names: &str) -> Vec<String> {
        names.split_whitespace().map(String::from).collect()
    }

    #[test]
    fn each_kind_has_an_online_canary_before_the_waves() {
        assert_eq!(step("a1! a2 a3 b1 b2", 0), Step::Canaries(list("a2 b1")));
        assert_eq!(step("a1=trial a2 b1=done b2", 0), Step::Wait);
        assert_eq!(step("a1=done a2 a3! a4 a5", 0), Step::Wave(list("a2 a4")));
    }

    #[test]
    fn only_the_change_itself_makes_a_canary() {
        assert_eq!(step("a1=current a2 a3", 0), Step::Canaries(list("a2")));
    }

    #[test]
    fn silent_canaries_are_not_replaced_for_ever() {
        assert_eq!(step("a1!=asked a2!=asked a3", 0), Step::Finish { offline: list(""), untried: list("a3") });
    }

    #[test]
    fn failures_stop_the_rollout() {
        assert_eq!(step("a1=failed a2 b1=done", 9), Step::Stop(Cause::Canary));
        assert_eq!(step("a1=done a2=failed a3=trial", 0), Step::Stop(Cause::TooManyFailures));
        assert_eq!(step("a1=done a2=failed a3", 1), Step::Wave(list("a3")));
    }

    #[test]
    fn offline_nodes_block_only_while_they_may_be_rebooting() {
        assert_eq!(step("a1!=asked a2", 0), Step::Canaries(list("a2")));
        assert_eq!(step("a1!=trial a2", 0), Step::Wait);
        assert_eq!(step("a1=done a2! a3!=asked b1!", 0), Step::Finish { offline: list("a2"), untried: list("b1") });
    }
}
