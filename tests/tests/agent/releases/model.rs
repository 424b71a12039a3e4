//! The truth about a history of bundles: which release owns each object, and which one has to serve.

use std::collections::{BTreeMap, BTreeSet};

/// The name of the pod that several bundles may define.
pub(super) const SHARED: &str = "station";

/// A built bundle.
#[derive(Clone, Debug)]
pub(super) struct Release {
    pub(super) bundle: &'static str,
    pub(super) number: usize,
    pub(super) is_good: bool,
    pub(super) objects: BTreeSet<Object>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Object {
    pub(super) kind: &'static str,
    pub(super) name: String,
}

impl Release {
    /// Returns the line that its programs print.
    pub(super) fn identity(&self) -> String {
        format!("{}-{}", self.bundle, self.number)
    }
}

#[derive(Default)]
pub(super) struct Model {
    pub(super) installed: BTreeMap<&'static str, Release>,
    /// The releases that define each object. The first one applies.
    claims: BTreeMap<Object, Vec<Release>>,
    /// The release of each bundle that was committed last, while no other good one has replaced it.
    pub(super) proven: BTreeMap<&'static str, Release>,
}

impl Model {
    /// Installs a release, or removes the bundle. Returns the start of the command's line about each object.
    pub(super) fn change(&mut self, bundle: &'static str, new: Option<&Release>) -> BTreeSet<String> {
        let defined = self.claims.iter().filter(|(_, claims)| claims.iter().any(|it| it.bundle == bundle));
        let mut objects = BTreeSet::from_iter(defined.map(|(object, _)| object.clone()));
        objects.extend(new.iter().flat_map(|new| new.objects.iter().cloned()));

        if new.is_none_or(|new| new.is_good) {
            self.proven.remove(bundle);
        }
        self.installed.remove(bundle);
        self.installed.extend(new.map(|new| (bundle, new.clone())));

        let line = |object: Object| {
            let action = self.change_object(&object, bundle, new.filter(|new| new.objects.contains(&object)));
            format!("{} default/{} {action}", object.kind, object.name)
        };
        objects.into_iter().map(line).collect()
    }

    fn change_object(&mut self, object: &Object, bundle: &str, new: Option<&Release>) -> &'static str {
        let claims = self.claims.entry(object.clone()).or_default();
        let before = claims.first().map(Release::identity);

        if let Some(new) = new {
            let is_heir = claims.first().is_some_and(|first| first.bundle == "card");
            let position = if is_heir { Some(0) } else { claims.iter().position(|it| it.bundle == bundle) };
            let position = position.filter(|_| bundle != "card" || claims.iter().any(|it| it.bundle == "card"));

            // The new claim takes the place of the card's, or of the bundle's own.
            let mut next = Vec::new();
            for (index, claim) in claims.drain(..).enumerate() {
                if Some(index) == position {
                    next.push(new.clone());
                } else if claim.bundle != bundle && claim.bundle != "card" {
                    next.push(claim);
                }
            }
            next.extend(position.is_none().then(|| new.clone()));
            *claims = next;
        } else {
            claims.retain(|claim| claim.bundle != bundle);
        }

        let after = claims.first();
        match (before, after) {
            (_, Some(after)) if new.is_some() && after.bundle != bundle => "not applied",
            (None, _) => "added",
            (_, None) => "removed",
            (Some(before), Some(after)) if before != after.identity() => "replaced",
            _ if new.is_some() => "unchanged",
            _ => "kept",
        }
    }

    /// Returns the objects with the release that applies to each.
    pub(super) fn owners(&self) -> impl Iterator<Item = (&Object, &Release)> {
        self.claims.iter().filter_map(|(object, claims)| Some((object, claims.first()?)))
    }

    /// Returns whether a bundle's release works, and owns every object that it has not given up.
    pub(super) fn can_commit(&self, bundle: &str) -> bool {
        self.claims.iter().all(|(object, claims)| match claims.iter().position(|it| it.bundle == bundle) {
            Some(position) => position == 0 && (claims[0].is_good || object.kind == "CronJob"),
            None => true,
        })
    }

    /// Returns whether a bundle's definition of an object is among the claims.
    pub(super) fn has_claim(&self, bundle: &str, object: &Object) -> bool {
        self.claims.get(object).is_some_and(|claims| claims.iter().any(|claim| claim.bundle == bundle))
    }

    pub(super) fn commit(&mut self, bundle: &'static str) {
        self.proven.insert(bundle, self.installed[bundle].clone());
    }

    /// Returns the objects that must exist, each with the release that must serve it. A bad release is undone whole.
    pub(super) fn servers(&self) -> BTreeMap<Object, Release> {
        let good = self.owners().filter(|(_, release)| release.is_good);
        let mut servers = BTreeMap::from_iter(good.map(|(object, release)| (object.clone(), release.clone())));

        for proven in self.installed.values().filter(|it| !it.is_good).map(|bad| &self.proven[bad.bundle]) {
            // Another bundle may have taken over the shared pod, or still have it.
            let is_own = |object: &&Object| {
                let owner = self.claims.get(*object).and_then(|claims| claims.first());
                object.name != SHARED || owner.is_some_and(|owner| owner.bundle == proven.bundle)
            };
            servers.extend(proven.objects.iter().filter(is_own).map(|object| (object.clone(), proven.clone())));
        }
        servers
    }
}
