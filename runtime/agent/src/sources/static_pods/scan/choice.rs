//! Chooses among the files that define the same static pod.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::path::Path;

use husk_api::static_pod::{self as manifest, Identity, StaticPod, problem};
use husk_core::io::PodUid;

use super::{KnownFile, ManifestDirs, ManifestProblem};
use crate::sources::contents::FilePod;

impl ManifestDirs {
    /// Returns the file of the pod that runs in place of each pod that does not, by the latter's content digest.
    pub(super) fn rivals(&self) -> BTreeMap<String, String> {
        let rival = |pod: &StaticPod| {
            let chosen = self.desired_pods.get(&pod.identity).filter(|chosen| chosen.content != pod.content)?;
            Some((pod.content.clone(), manifest::file(&chosen.pod)?.to_owned()))
        };
        self.files.values().flat_map(|file| &file.chosen.pods).filter_map(|it| rival(&it.pod)).collect()
    }

    /// Selects the pods to run and returns the problems. If two bundles define the same pod, the lower rank wins.
    /// Otherwise the file whose pod is running wins, so that a stray copy changes nothing, or else the first by name.
    pub(in super::super) fn choose(&mut self, running: &HashSet<PodUid>) -> Vec<ManifestProblem> {
        let unreadable = self.unreadable.iter().map(|problem| ManifestProblem::new(problem.clone(), []));
        let mut problems: Vec<ManifestProblem> =
            unreadable.chain(self.files.values().flat_map(KnownFile::problems)).collect();
        let mut chosen: BTreeMap<Identity, (&Path, bool, &FilePod)> = BTreeMap::new();
        for (name, known) in &self.files {
            let exists = known.gone_since.is_none();
            for defined in &known.chosen.pods {
                let pod = &defined.pod;
                let rival = chosen.get(&pod.identity).copied();
                let Some((first, first_exists, FilePod { pod: rival, rank })) = rival else {
                    chosen.insert(pod.identity.clone(), (Path::new(name), exists, defined));
                    continue;
                };
                let ranks = defined.rank.zip(*rank);
                let (own_rank, first_rank) = ranks.unwrap_or_default();
                let better = (exists, Reverse(own_rank), running.contains(&pod.uid))
                    > (first_exists, Reverse(first_rank), running.contains(&rival.uid));
                if better {
                    chosen.insert(pod.identity.clone(), (Path::new(name), exists, defined));
                }
                // Bundles may share a pod.
                if exists && first_exists && (ranks.is_none() || pod.content != rival.content) {
                    let (loser, winner, winning_pod) =
                        if better { (first, Path::new(name), pod) } else { (Path::new(name), first, rival) };
                    let message = format!(
                        "pod {} is in {} already and runs from there; remove one of them, or rename its pod",
                        pod.identity,
                        winner.display()
                    );
                    problems
                        .push(ManifestProblem::new(problem(&self.path_of(loser.as_os_str()), message), [winning_pod]));
                }
            }
        }
        let mut uids = HashSet::new();
        let mut desired_pods = BTreeMap::new();
        for (identity, (name, _, FilePod { pod, .. })) in chosen {
            if uids.insert(pod.uid.clone()) {
                desired_pods.insert(identity, pod.clone());
            } else {
                let message = format!("uid {} belongs to another pod: remove metadata.uid", pod.uid);
                problems.push(ManifestProblem::new(problem(&self.path_of(name.as_os_str()), message), []));
            }
        }
        self.desired_pods = desired_pods;
        problems.extend(self.ignored.iter().map(|problem| ManifestProblem::new(problem.clone(), [])));
        problems
    }
}

/// Returns the namespace and the name of a pod as its manifest gives them.
pub(super) fn manifest_key(pod: &StaticPod, node_name: &str) -> String {
    let identity = pod.identity.to_string();
    identity.strip_suffix(&format!("-{}", node_name.to_lowercase())).unwrap_or(&identity).to_owned()
}
