//! Compares the work of pods before and after a release. A node's trial covers only the pods that have been replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use husk_cluster::{Client, Error, encode};

use crate::cluster_admin::list;
use crate::fleet::node::Node;
use crate::fleet::pod::{Pod, Progress, controller_uid};
use crate::fleet::rollout::POLL_INTERVAL;

/// The pods of one workload on one node.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    /// The uid of the controller, or of a pod that has none.
    workload: String,
    node: String,
}

/// The description of each place's failure, if it has one.
type Survey = BTreeMap<Place, Option<String>>;

/// The pods that worked before a release.
pub(super) struct Work {
    namespaces: BTreeSet<String>,
    working: BTreeSet<Place>,
}

impl Work {
    pub(super) async fn read(client: &Client, namespaces: BTreeSet<String>) -> Result<Self, Error> {
        let places = survey(client, &namespaces).await?.into_iter();
        let working = places.filter_map(|(place, failure)| failure.is_none().then_some(place)).collect();
        Ok(Self { namespaces, working })
    }

    /// Ignores the pods of the controller with this uid.
    pub(super) fn excuse(&mut self, workload: &str) {
        self.working.retain(|place| place.workload != workload);
    }

    /// Waits until the work has been done for the time `hold`. Returns its failure if that outlasts `grace` too.
    ///
    /// Pods that cannot be read are an error and no failure, because the operator's own link may be down.
    pub(super) async fn watch(
        &self,
        client: &Client,
        hold: Duration,
        grace: Duration,
    ) -> Result<Option<String>, Error> {
        self.poll(|| survey(client, &self.namespaces), hold, grace).await
    }

    async fn poll<F: Future<Output = Result<Survey, Error>>>(
        &self,
        read: impl Fn() -> F,
        hold: Duration,
        grace: Duration,
    ) -> Result<Option<String>, Error> {
        let started = Instant::now();
        let mut working_since = started;

        while !self.working.is_empty() {
            match read().await.map(|now| self.regression(&now)) {
                Ok(None) if working_since.elapsed() >= hold => break,
                Ok(None) => {}
                result if started.elapsed() >= hold.saturating_add(grace) => return result,
                _ => working_since = Instant::now(),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(None)
    }

    /// Returns a failure of a workload that has stopped working on most nodes. Fewer failures are outages of sites.
    fn regression(&self, now: &Survey) -> Option<String> {
        let mut workloads: BTreeMap<&str, Vec<Option<&String>>> = BTreeMap::new();
        for (place, failure) in now.iter().filter(|(place, _)| self.working.contains(place)) {
            workloads.entry(&place.workload).or_default().push(failure.as_ref());
        }

        let broken = workloads.into_values().find(|nodes| nodes.iter().flatten().count() * 2 > nodes.len())?;
        broken.into_iter().flatten().next().cloned()
    }
}

/// Reads the pods that are meant to keep running on the nodes that are online.
async fn survey(client: &Client, namespaces: &BTreeSet<String>) -> Result<Survey, Error> {
    let online = |node| Some(Node::new(node)).filter(Node::is_ready).map(|node| node.name().to_owned());
    let nodes = BTreeSet::from_iter(list(client, "/api/v1/nodes", "", online).await?);

    let read = |pod| {
        let pod = Pod::new(pod);
        let counts = pod.view().spec().restart_policy() == "Always" && !pod.is_terminating();
        let workload = Some(controller_uid(pod.meta())).filter(|uid| !uid.is_empty()).unwrap_or(pod.uid());
        let place = Place { workload: workload.into(), node: pod.node().into() };
        (counts && nodes.contains(&place.node)).then(|| (place, failure(&pod)))
    };

    let mut survey = Survey::new();
    for namespace in namespaces {
        let path = format!("/api/v1/namespaces/{}/pods", encode(namespace));
        for (place, failure) in list(client, &path, "", read).await? {
            let known = survey.entry(place).or_default();
            *known = known.take().or(failure);
        }
    }
    Ok(survey)
}

fn failure(pod: &Pod) -> Option<String> {
    let cause = match (pod.failing_duties(), pod.progress()) {
        (Some(duties), _) => format!("fails a duty: {duties}"),
        _ if pod.is_ready() => return None,
        (_, Progress::Stuck(cause)) => format!("does not work: {cause}"),
        _ => "is not ready".into(),
    };
    Some(format!("pod {} on {} {cause}", pod.name(), pod.node()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_on_most_nodes_that_worked_counts() {
        let place = |node: char| Place { workload: "client".into(), node: node.into() };
        let work = Work { namespaces: BTreeSet::new(), working: "abc".chars().map(place).collect() };

        for (online, failing, is_regression) in
            [("abcd", "", false), ("abcd", "ad", false), ("abcd", "ab", true), ("a", "a", true), ("d", "d", false)]
        {
            let now = online.chars().map(|node| (place(node), failing.contains(node).then(String::new))).collect();
            assert_eq!(work.regression(&now).is_some(), is_regression, "{online}, {failing}");
        }
    }

    #[tokio::test]
    async fn unreadable_pods_do_not_fail_the_release() {
        let place = || Place { workload: "client".into(), node: "pump".into() };
        let work = Work { namespaces: BTreeSet::new(), working: [place()].into() };

        let offline = || async { Err(Error::Unreachable { message: "no route".into(), retry_after: None }) };
        assert!(work.poll(offline, Duration::ZERO, Duration::ZERO).await.is_err());

        let failing = || async { Ok([(place(), Some("is not ready".into()))].into()) };
        let failure = work.poll(failing, Duration::ZERO, Duration::ZERO).await.expect("the pods are read");
        assert_eq!(failure.as_deref(), Some("is not ready"));
    }
}
