//! The transitions of a record between its versions.

use std::collections::BTreeMap;

use husk_api::trial::{
    Comparison, Displaced, Duty, Fault, Good, Kept, Place, Record, Reference, Retry, Standing, Subject, Task, Visit,
};
use husk_api::{trial, view};
use serde_json::Value;

use super::duties::{covers, duty, is_known};
use crate::trials::observation::{Activity, Observation};

/// Maximum number of good versions in a record.
const MAX_GOOD: usize = 3;
/// Maximum number of displaced pods that a record names.
const MAX_UIDS: usize = 128;
/// Time after the return of the good objects within which a rollback also restores the template.
const ROLLBACK_MS: u64 = 20_000;

type Objects = BTreeMap<String, String>;

/// Returns a version that has proved nothing yet.
pub(in crate::trials) fn entry(record: &Record, pod: &Value, kept: &Kept) -> Good {
    Good {
        version: trial::version(view::meta(pod)).into(),
        pod: template(pod),
        kept: kept.clone(),
        reports: record.fallback().map(|good| good.reports.clone()).unwrap_or_default(),
        proved: record.candidate.as_ref().filter(|it| it.kept == *kept).map(|it| it.proved.clone()).unwrap_or_default(),
        doubts: view::Pod::new(pod).spec().all_containers().map(|it| duty(it.name(), Task::Run)).collect(),
        ..Good::default()
    }
}

/// Makes a version the one to return to.
pub(in crate::trials) fn promote(record: &mut Record, good: Good) {
    if let Some(before) = record.good.first().filter(|before| before.version != good.version) {
        record.previous = Some(before.version.clone());
    }

    let is_same = |other: &Good| other.version == good.version && other.kept == good.kept;
    record.good.retain(|other| other.standing != Standing::Broken && !is_same(other));
    record.good.insert(0, good);
    record.candidate = None;
    record.refused.clear();
    prune(record);
}

/// Removes the versions that no doubt needs. Beyond the limit, the oldest stays, because it alone has no doubts.
pub(super) fn prune(record: &mut Record) {
    let needed = record.good.iter().take_while(|good| !good.doubts.is_empty()).count() + 1;
    record.good.truncate(needed);

    if record.good.len() > MAX_GOOD {
        record.good.remove(MAX_GOOD - 1);
    }
    if let Some(oldest) = record.good.last_mut() {
        oldest.doubts.clear();
    }
}

/// Asks for an earlier version in place of a pod that has these objects.
pub(in crate::trials) fn displace(record: &mut Record, pod: &Value, objects: &Objects, cause: String, retry: Retry) {
    let version = trial::version(view::meta(pod)).into();
    let uids = record.failed.take().filter(|before| before.version == version).map(|before| before.uids);

    let objects = objects.clone();
    let mut failed =
        Displaced { version, objects, cause, retry, uids: uids.unwrap_or_default(), ..Displaced::default() };
    add_pod(&mut failed, pod);
    record.failed = Some(failed);
    record.refused.clear();
}

/// Lets a displaced version run again, without a verdict on its comparison.
pub(super) fn resume(failed: &mut Displaced) {
    failed.comparison = None;
    failed.retry = Retry::Now;
}

/// Ends the trials of a version that the workload no longer asks for.
pub(super) fn withdraw(record: &mut Record) {
    // A cluster may still have its pods, which must stay rejected.
    record.failed.take_if(|failed| !husk_api::replica::is_replica(&failed.pod));

    if let Some(failed) = &mut record.failed {
        failed.comparison = None;
        failed.retry = Retry::WithEdit;
        failed.duties.clear();
    }
}

/// Repeats the trial of a reverted version.
pub(super) fn retry(record: &mut Record) {
    record.tally.retries += 1;
    record.failed.iter_mut().for_each(resume);
}

/// Gives a displaced version another trial if its objects have new values, or its images have arrived. `due` holds the
/// time until which the rest of a rollback is awaited.
pub(in crate::trials) fn reconsider(
    record: &mut Record,
    live: &Objects,
    has_images: bool,
    due: &mut Option<u64>,
    now: u64,
) {
    let before = due.take();
    let Some(failed) = record.failed.as_mut().filter(|failed| failed.retry != Retry::Now) else { return };

    // The removal of an object repairs nothing.
    let changed =
        Vec::from_iter(live.iter().filter(|(path, id)| !id.is_empty() && failed.objects.get(*path) != Some(id)));
    let was_good =
        |(path, id): &(&String, &String)| record.good.iter().any(|it| it.kept.objects.get(*path) == Some(id));
    let is_edit = record.good.first().is_some_and(|good| good.version == failed.version);

    if changed.is_empty() {
        if has_images && failed.retry == Retry::WithImages {
            retry(record);
        }
        return;
    }

    if !is_edit && !failed.is_compared() && changed.iter().all(was_good) {
        if husk_api::replica::is_replica(&failed.pod) {
            // The release was rolled back. Under `OnDelete`, its pod stays in the cluster nevertheless.
            return withdraw(record);
        }
        *due = before.or(Some(now + ROLLBACK_MS)).filter(|due| now < *due);
    }
    if due.is_none() {
        failed.objects.clone_from(live);
        resume(failed);
    }
}

/// Returns the good versions from the position `first` on that may fulfil one of the duties that `pod` fails.
pub(super) fn visits(
    record: &Record,
    first: usize,
    pod: &Value,
    kept: &Kept,
    seen: &Observation,
    disputed: &[Duty],
) -> Vec<Visit> {
    // A restored pod of a controller has the labels of the version that it replaces.
    let running = record.good.first().filter(|_| first > 0).map_or(trial::version(view::meta(pod)), |it| &it.version);

    let mut open = disputed.to_vec();
    let mut proved = record.candidate.as_ref().map(|candidate| candidate.proved.clone()).unwrap_or_default();
    let mut newer = (pod, kept.clone());
    let mut tried = vec![(running, kept.clone())];
    let mut visits = Vec::new();

    for (index, good) in record.good.iter().enumerate() {
        if index >= first {
            let is_suspect =
                |name: &str| !proved.iter().any(|it| it == name) && open.iter().any(|it| it.container == name);
            let kept = with_working_secrets(good, newer.0, &newer.1, seen, &is_suspect);
            let duties = seen.questions(good, &open, &record.good[..index]);

            if !duties.is_empty() && !tried.iter().any(|(version, other)| *version == good.version && *other == kept) {
                tried.push((&good.version, kept.clone()));
                visits.push(Visit { good: Some(index), kept: kept.clone(), duties });
            }
            newer = (&good.pod, kept);
        }

        // A duty that this version has fulfilled needs no older one.
        open.retain(|duty| !is_known(good, duty) || good.doubts.iter().any(|doubt| covers(doubt, duty)));
        proved.extend_from_slice(&good.proved);
    }
    visits
}

/// Returns a visit to the reverted version, which does better if it fulfils one of these duties, or one that it adds.
pub(super) fn visit_to_wanted(record: &Record, duties: &[Duty]) -> Visit {
    let compared = record.failed.iter().flat_map(|failed| &failed.duties);
    let added = compared.filter(|duty| record.good.first().is_some_and(|good| !is_known(good, duty)));
    Visit { duties: duties.iter().chain(added).cloned().collect(), ..Visit::default() }
}

/// Asks for the pod of the first visit of a comparison.
pub(super) fn begin_visit(failed: &mut Displaced) {
    match failed.comparison.as_ref().and_then(|comparison| comparison.visits.first()) {
        Some(Visit { good: None, .. }) => failed.retry = Retry::Now,
        _ => failed.restored_uid = None,
    }
}

/// Continues after a visit to `pod` that has done no better, with the next version or with the one that had failed.
pub(super) fn end_visit(record: &mut Record, pod: &Value, seen: &Observation) {
    let Some(failed) = &mut record.failed else { return };
    let Some(comparison) = failed.comparison.as_mut().filter(|it| !it.visits.is_empty()) else { return };
    let subject = comparison.subject;
    let visit = comparison.visits.remove(0);

    // An old template may be unable to start with a newer Secret.
    if let Some((index, oldest)) = record.good.iter().enumerate().next_back()
        && comparison.visits.is_empty()
        && seen.activity > Activity::Unready
        && visit.good.is_some_and(|visited| visited != index || visit.kept != oldest.kept)
    {
        comparison.visits.push(Visit { good: Some(index), kept: oldest.kept.clone(), duties: visit.duties });
    }

    if comparison.visits.is_empty() {
        failed.comparison = None;
    }
    if visit.good.is_none() {
        add_pod(failed, pod);
        failed.retry = Retry::Later;
    }

    if failed.comparison.is_some() || subject == Subject::Restored {
        return begin_visit(failed);
    }
    resume(failed);
    if let Some(candidate) = &record.candidate {
        let pod = failed.pod.clone();
        promote(record, entry(record, &pod, &candidate.kept));
    }
}

/// Ends a comparison in favour of the visited version, which has fulfilled these duties and has these faults.
pub(super) fn prefer_visited(record: &mut Record, fulfilled: &[Duty], faults: &[Fault]) {
    let Some(failed) = &mut record.failed else { return };
    let Some(mut comparison) = failed.comparison.take() else { return };
    let Some(Visit { good: Some(index), kept, .. }) = comparison.visits.into_iter().next() else { return };

    failed.duties.extend(Vec::from_iter(fulfilled.iter().filter(|duty| !failed.duties.contains(duty)).cloned()));
    if comparison.subject == Subject::Wanted {
        let cause = fulfilled.iter().find_map(|duty| comparison.causes.remove(&duty.container));
        failed.cause = cause.unwrap_or(std::mem::take(&mut failed.cause));

        failed.shared = std::mem::take(&mut record.tally.compared);
        failed.shared.retain(|fault| fault.duty.task != Task::Run && !fulfilled.contains(&fault.duty));
    }

    record.candidate = None;
    record.good.drain(..index.min(record.good.len()));
    if let Some(good) = record.good.first().filter(|good| good.kept != kept) {
        // The newer Secrets have not worked with this template yet.
        let mut good = Good { kept, proved: Vec::new(), ..good.clone() };
        good.doubts.extend(faults.iter().map(|fault| fault.duty.clone()));
        promote(record, good);
    }
}

/// Asks for one more look at a version that has just been reverted, in case it now fulfils these duties too.
pub(super) fn confirm(record: &mut Record, duties: &[Duty]) {
    let visits = vec![visit_to_wanted(record, duties)];
    let Some(failed) = &mut record.failed else { return };

    failed.comparison = Some(Comparison { subject: Subject::Restored, visits, ..Comparison::default() });
    begin_visit(failed);
}

/// Gives the good version those Secrets of a newer `pod` that only `proved` containers use, whatever becomes of that pod.
pub(super) fn adopt_secrets(record: &mut Record, pod: &Value, newer: &Kept, proved: Vec<String>, seen: &Observation) {
    let Some(good) = record.fallback() else { return };
    let kept = with_working_secrets(good, pod, newer, seen, &|name| !proved.iter().any(|proved| proved == name));

    let is_same = good.version == trial::version(view::meta(pod)) && kept.objects == newer.objects;
    if kept != good.kept && !is_same {
        // They have not worked with this template yet, which may name another broker.
        let mut good = Good { kept, proved: Vec::new(), ..good.clone() };
        good.doubts.extend(proved.iter().map(|name| duty(name, Task::Run)));
        record.good.insert(0, good);
        prune(record);
    }
}

/// Returns the configuration of a good version, with the Secrets of a `newer` pod that no suspect container uses.
fn with_working_secrets(
    good: &Good,
    newer: &Value,
    newer_kept: &Kept,
    seen: &Observation,
    is_suspect: &dyn Fn(&str) -> bool,
) -> Kept {
    let spec = view::Pod::new(newer).spec();
    let secrets = Vec::from_iter(trial::references(spec).into_iter().filter(|it| it.resource == "secrets"));
    let is_doubtful = |secret: &Reference<'_>| match secret.place {
        Place::Source(container, _) | Place::Variable(container, _) => is_suspect(container),
        Place::Volume(volume, _) => users(spec, volume, seen).into_iter().any(is_suspect),
    };

    let mut kept = good.kept.clone();
    for old in trial::references(view::Pod::new(&good.pod).spec()).iter().filter(|it| it.resource == "secrets") {
        // Tools give each version of a Secret another name.
        let new = secrets.iter().find(|new| new.name == old.name).or(secrets.iter().find(|new| new.place == old.place));
        let new = new.filter(|new| !secrets.iter().any(|other| other.name == new.name && is_doubtful(other)));

        if let Some(id) = new.and_then(|new| newer_kept.objects.get(&new.path())).filter(|id| !id.is_empty()) {
            kept.objects.insert(old.path(), id.clone());
        }
    }
    kept
}

/// Returns the containers that use a volume. The node reads one that none of them mounts for their TLS connections.
fn users<'a>(spec: view::PodSpec<'a>, volume: &str, seen: &'a Observation) -> Vec<&'a str> {
    let mounts = |container: &view::Container<'_>| container.volume_mounts().any(|mount| mount.name() == volume);
    let mut users = Vec::from_iter(spec.all_containers().filter(mounts).map(|container| container.name()));

    if users.is_empty() {
        let is_known = seen.containers.iter().any(|container| container.uses_tls);
        users.extend(seen.containers.iter().filter(|it| it.uses_tls || !is_known).map(|it| it.name.as_str()));
    }
    users
}

fn add_pod(failed: &mut Displaced, pod: &Value) {
    add_uid(failed, view::meta(pod).uid());
    failed.pod = template(pod);
}

/// Rejects one more pod of a cluster.
pub(in crate::trials) fn add_uid(failed: &mut Displaced, uid: &str) {
    failed.uids.retain(|known| known != uid);
    failed.uids.insert(0, uid.into());
    failed.uids.truncate(MAX_UIDS);
}

/// Returns a pod without the fields that belong to one run of it.
fn template(pod: &Value) -> Value {
    let mut pod = pod.clone();
    for (parent, field) in [
        ("", "status"),
        ("/spec", "ephemeralContainers"),
        ("/metadata", "resourceVersion"),
        ("/metadata", "deletionTimestamp"),
        ("/metadata", "deletionGracePeriodSeconds"),
    ] {
        pod.pointer_mut(parent).and_then(Value::as_object_mut).map(|object| object.remove(field));
    }
    pod
}
