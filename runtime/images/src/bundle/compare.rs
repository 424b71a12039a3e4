//! Decides what an import or a removal changes, and which bundle gets an object that several define.
//!
//! An object belongs to the bundle that has defined it first. The only exception is [`CARD`], which gives up an object
//! when another bundle defines it differently, so that any bundle can update the pods of a flashed card.

use std::collections::{BTreeMap, BTreeSet};

use husk_api::bundle::{CARD, Claim, MANIFEST_ANNOTATION, name_of_file};
use husk_api::static_pod::BUNDLE_PREFIX;
use serde::{Deserialize, Serialize};

use super::objects::{Contents, Item, ObjectId};

/// The source of an object that exists on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Owner {
    /// The manifest file with this name, as in the object's annotation.
    File(String),
    /// A client of the API.
    Client,
    /// Any file may take the object over, because it outlasts its manifest or the agent has created it.
    Unclaimed,
}

/// The effect of an import or a removal on one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// The object is new.
    Added,
    /// Its manifest or the content of one of its images changes.
    Replaced,
    /// It already is as the bundle defines it.
    Unchanged,
    /// It is deleted.
    Removed,
    /// The bundle no longer defines it, but it stays on the node.
    Kept,
    /// Another source has it, so the bundle's version is not applied.
    Conflict,
}

/// One line of a comparison.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The object that the line is about.
    #[serde(flatten)]
    pub object: ObjectId,
    /// The effect on it.
    pub action: Action,
    /// An explanation, which may be empty.
    pub note: String,
}

impl std::fmt::Display for Change {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let action = match self.action {
            Action::Added => "added",
            Action::Replaced => "replaced",
            Action::Unchanged => "unchanged",
            Action::Removed => "removed",
            Action::Kept => "kept",
            Action::Conflict => "not applied",
        };
        let separator = if self.note.is_empty() { "" } else { ": " };
        write!(f, "{} {action}{separator}{}", self.object, self.note)
    }
}

/// The effect of an import or a removal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Effect {
    /// The objects of the new version and of the installed one.
    pub changes: Vec<Change>,
    /// Conflicts with their remedies, and other effects that the user may not expect.
    pub warnings: Vec<String>,
    /// The reasons why the release would not start. Only an agent finds them, and only in a dry run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
}

impl Effect {
    /// Returns the number of objects that are not applied.
    pub fn conflicts(&self) -> usize {
        self.changes.iter().filter(|change| change.action == Action::Conflict).count()
    }
}

/// A bundle's next version, and the state of the node.
pub(super) struct Comparison<'a> {
    pub(super) name: &'a str,
    /// The next version. It is empty for a removal.
    pub(super) new: &'a Contents,
    /// All installed bundles, by name.
    pub(super) installed: &'a BTreeMap<String, Contents>,
    /// Returns the source of an object, if a running agent has it.
    pub(super) owner_of: &'a dyn Fn(&ObjectId) -> Option<Owner>,
}

/// The result of a comparison.
#[derive(Debug, Default)]
pub(super) struct Decision {
    pub(super) effect: Effect,
    /// The lines for the head of the bundle's file.
    pub(super) claims: String,
    /// The further lines for the head of [`CARD`]'s file.
    pub(super) card_claims: String,
}

impl Decision {
    /// Returns the other bundle whose file changes, with the lines to add.
    pub(super) fn other_file(&self) -> Option<(&'static str, &str)> {
        (!self.card_claims.is_empty()).then_some((CARD, &self.card_claims))
    }

    fn add(&mut self, object: &ObjectId, action: Action, note: impl Into<String>) {
        self.effect.changes.push(Change { object: object.clone(), action, note: note.into() });
    }
}

/// An installed bundle's definition of an object.
type Definition<'a> = (&'a str, &'a Item);

impl<'a> Comparison<'a> {
    pub(super) fn decide(&self) -> Decision {
        let old = self.installed.get(self.name).into_iter().flat_map(|old| old.items.keys());
        let mut decision = Decision::default();

        for id in BTreeSet::from_iter(old.chain(self.new.items.keys())) {
            let owner = (self.owner_of)(id);
            let definitions = self.definitions(id, owner.as_ref());
            let outsider = owner.as_ref().and_then(|owner| self.outsider(id, owner));

            match (self.new.items.get(id), outsider) {
                (Some(_), None) if owner == Some(Owner::Unclaimed) && definitions.is_empty() => {
                    decision.add(id, Action::Replaced, "it is already on the node");
                }
                (Some(new), None) => self.define(id, new, definitions, &mut decision),
                (Some(new), Some((cause, remedy))) => {
                    // The rank among the bundles matters once the other source has gone.
                    let mut among_bundles = Decision::default();
                    self.define(id, new, definitions, &mut among_bundles);
                    decision.claims += &among_bundles.claims;
                    decision.card_claims += &among_bundles.card_claims;
                    conflict(id, &cause, &remedy, &mut decision);
                }
                (None, None) => self.withdraw(id, &definitions, &mut decision),
                (None, Some(_)) => decision.add(id, Action::Kept, "it does not come from a bundle"),
            }
        }
        decision
    }

    /// Returns the installed definitions of an object. The first one applies.
    fn definitions(&self, id: &ObjectId, owner: Option<&Owner>) -> Vec<Definition<'a>> {
        let in_use = match owner {
            Some(Owner::File(file)) => name_of_file(file),
            Some(Owner::Client | Owner::Unclaimed) | None => None,
        };

        // Earlier releases have recorded no ranks. Among equal ones, the agent prefers the definition in use.
        let all = self.installed.iter().filter_map(|(name, contents)| Some((name.as_str(), contents.items.get(id)?)));
        let mut all = Vec::from_iter(all);
        all.sort_by_key(|(name, item)| (item.rank, Some(*name) != in_use));
        all
    }

    /// Handles an object that the new version defines.
    fn define(&self, id: &ObjectId, new: &Item, mut definitions: Vec<Definition<'_>>, decision: &mut Decision) {
        let before = definitions.first().copied();
        let is_taken = |(name, item): &Definition<'_>| *name == CARD && self.name != CARD && !item.is_same(new);
        if definitions.iter().any(is_taken) {
            decision.card_claims += &Claim::Moved.line(&new.key);
        }

        // The bundle takes the place of the card, so that a third one does not get the object.
        let is_heir = before.as_ref().is_some_and(is_taken);
        definitions.retain(|definition| !is_taken(definition));
        let is_first = is_heir || definitions.first().is_none_or(|(name, _)| *name == self.name);

        let own_rank = definitions.iter().find(|(name, _)| *name == self.name).map(|(_, item)| item.rank);
        definitions.retain(|(name, _)| *name != self.name);
        let rank = rank(own_rank, &definitions, is_first);
        if Claim::Rank(rank) != Claim::default() {
            decision.claims += &Claim::Rank(rank).line(&new.key);
        }

        match before {
            None => decision.add(id, Action::Added, ""),
            Some((holder, item)) if item.is_same(new) && holder != self.name => {
                decision.add(id, Action::Unchanged, format!("the bundle {holder} has it too"));
            }
            Some((_, item)) if item.is_same(new) => decision.add(id, Action::Unchanged, ""),
            Some(_) if is_heir => decision.add(id, Action::Replaced, format!("it moves here from the bundle {CARD}")),
            Some(_) if is_first => {
                decision.add(id, Action::Replaced, "");
                for (other, _) in definitions.iter().filter(|(_, item)| !item.is_same(new)) {
                    let cause = format!("the bundle {other} defines it differently, and that version is not applied");
                    decision.effect.warnings.push(format!("{id}: {cause}; remove it from one of the bundles"));
                }
            }
            Some((holder, _)) => {
                let remedy = format!("remove it from one of the bundles, or run `husk bundle rm {holder}`");
                conflict(id, &format!("it belongs to the bundle {holder}"), &remedy, decision);
            }
        }
    }

    /// Handles an object that only the installed version defines.
    fn withdraw(&self, id: &ObjectId, definitions: &[Definition<'_>], decision: &mut Decision) {
        let Some((holder, current)) = definitions.first() else { return };
        let next = definitions.iter().find(|(name, _)| *name != self.name);

        match next {
            Some((other, item)) if other == holder || item.is_same(current) => {
                decision.add(id, Action::Kept, format!("the bundle {other} has it too"));
            }
            Some((other, _)) => {
                let note = format!("the version of the bundle {other} applies now");
                decision.effect.warnings.push(format!("{id}: {note}; to delete it, remove it from that bundle too"));
                decision.add(id, Action::Replaced, note);
            }
            None if current.is_kept => decision.add(id, Action::Kept, "it may hold data; delete it to free the space"),
            None => decision.add(id, Action::Removed, ""),
        }
    }

    /// Returns the cause and the remedy of a conflict, if an object belongs to a source other than a bundle.
    fn outsider(&self, id: &ObjectId, owner: &Owner) -> Option<(String, String)> {
        Some(match owner {
            Owner::Unclaimed => return None,
            Owner::File(file) if name_of_file(file).is_some() => return None,
            Owner::File(file) => (format!("it comes from {file} in staticPodPath"), "remove it from that file".into()),
            Owner::Client if id.kind == "Pod" => ("a pod from the API has its name".into(), "delete that pod".into()),
            Owner::Client => (
                "it was created through the API".into(),
                format!("delete it, or annotate it with {MANIFEST_ANNOTATION}={BUNDLE_PREFIX}{}.yaml", self.name),
            ),
        })
    }
}

/// Returns a rank before all `others` or behind the first of them, whatever the agent has in use.
fn rank(own: Option<i32>, others: &[Definition<'_>], is_first: bool) -> i32 {
    let (Some((_, first)), Some((_, last))) = (others.first(), others.last()) else { return 0 };
    match own {
        _ if is_first => first.rank.saturating_sub(1),
        Some(own) if own > first.rank => own,
        _ => last.rank.saturating_add(1),
    }
}

fn conflict(id: &ObjectId, cause: &str, remedy: &str, decision: &mut Decision) {
    decision.add(id, Action::Conflict, cause);
    decision.effect.warnings.push(format!("conflict: {id} is not applied, because {cause}; {remedy}"));
}
