//! Chooses among the files that define the same static pod.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::ffi::OsStr;
use std::path::Path;

use husk_api::Problem;
use husk_api::internal::bundle::{Claim, Head, name_of_file};
use husk_api::static_pod::{self as manifest, Identity, PodName, StaticPod, problem};
use husk_apiserver::PODS;
use husk_core::io::PodUid;

use super::{KnownFile, ManifestDirs, ManifestProblem};
use crate::sources::objects::{BundleFile, BundlePod};

impl ManifestDirs {
    /// Describes a file if it is that of a bundle.
    pub(super) fn bundle_file(&self, name: &OsStr, file: &KnownFile) -> Option<BundleFile> {
        let describe_pod = |pod: &StaticPod| {
            let PodName { namespace, name, .. } = pod.name();
            let rival = self.desired_pods.get(&pod.identity).filter(|chosen| chosen.content != pod.content);
            BundlePod {
                object: format!("Pod {}", manifest_key(pod, &self.node_name)),
                key: PODS.key(&namespace, &name),
                content: pod.content.clone(),
                rival: rival.and_then(|chosen| manifest::file(&chosen.pod)).map(str::to_owned),
            }
        };

        Some(BundleFile {
            bundle: name_of_file(name.to_str()?)?.to_owned(),
            digest: Head::new(&file.head).bundle_digest().unwrap_or_default().to_owned(),
            problem: file.problems.first().map(Problem::to_string),
            pods: file.pods.iter().map(describe_pod).collect(),
        })
    }

    /// Selects the pods to run and returns the problems. If two bundles define the same pod, the lower rank wins.
    /// Otherwise the file whose pod is running wins, so that a stray copy changes nothing, or else the first by name.
    pub(in super::super) fn choose(&mut self, running: &HashSet<PodUid>) -> Vec<ManifestProblem> {
        let unreadable = self.unreadable.iter().map(|problem| ManifestProblem::new(problem.clone(), []));
        let mut problems: Vec<ManifestProblem> =
            unreadable.chain(self.files.values().flat_map(KnownFile::problems)).collect();
        let mut chosen: BTreeMap<Identity, (&Path, bool, &StaticPod)> = BTreeMap::new();
        for (name, known) in &self.files {
            let exists = known.gone_since.is_none();
            for pod in &known.pods {
                let rival = chosen.get(&pod.identity).copied();
                let Some((first, first_exists, rival)) = rival else {
                    chosen.insert(pod.identity.clone(), (Path::new(name), exists, pod));
                    continue;
                };
                let ranks = self.rank(name, pod).zip(self.rank(first.as_os_str(), rival));
                let (own_rank, first_rank) = ranks.unwrap_or_default();
                let better = (exists, Reverse(own_rank), running.contains(&pod.uid))
                    > (first_exists, Reverse(first_rank), running.contains(&rival.uid));
                if better {
                    chosen.insert(pod.identity.clone(), (Path::new(name), exists, pod));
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
        for (identity, (name, _, pod)) in chosen {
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

    /// Returns the rank of a file's claim on one of its pods, if it is the file of a bundle.
    fn rank(&self, name: &OsStr, pod: &StaticPod) -> Option<i32> {
        name_of_file(name.to_str()?)?;
        match Head::new(&self.files.get(name)?.head).claim(&manifest_key(pod, &self.node_name)) {
            Claim::Rank(rank) => Some(rank),
            Claim::Moved => None,
        }
    }
}

/// Returns the namespace and the name of a pod as its manifest gives them.
pub(super) fn manifest_key(pod: &StaticPod, node_name: &str) -> String {
    let identity = pod.identity.to_string();
    identity.strip_suffix(&format!("-{}", node_name.to_lowercase())).unwrap_or(&identity).to_owned()
}
