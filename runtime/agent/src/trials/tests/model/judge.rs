//! Holds the node to its promises, from the truth about the site and from what a user can see.

use super::history::{Code, Device, Event, History};
use super::site::{BROKER, Container, Parts, Pod, REPORT_TIME, Site};
use super::{DEADLINE, SETTLE};

/// Seconds that one replacement of a pod may add to a loss.
const RESTART: u64 = REPORT_TIME + 1;
/// Seconds that a comparison with two earlier versions may take.
const COMPARISON: u64 = 2 * (DEADLINE + RESTART);
/// Maximum number of starts of one bad change while nothing else fails, and in all.
const QUIET_ATTEMPTS: u32 = 4;
const ATTEMPTS: u32 = 32;

/// The state of the trial in the pod's status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Shown {
    #[default]
    Nothing,
    OnTrial,
    Committed,
    Reverted,
    Failed,
}

#[derive(Default)]
pub(super) struct Status {
    pub(super) shown: Shown,
    /// The message about the failing duties.
    pub(super) duties: String,
}

/// A time in which one pod of a bad change fails a duty that could work.
struct Loss {
    duties: u32,
    since: u64,
    allowed: u64,
}

pub(super) struct Judge<'a> {
    history: &'a History,
    /// The last good release that the node has shown as committed, and the newest login that has worked for a trial's time.
    baseline: Parts,
    worked: usize,
    /// The duties that no committed change has dropped since.
    undropped: u32,
    connected: Option<(usize, u64)>,
    /// The state at the previous check.
    wanted: Parts,
    pod: Option<Pod>,
    containers: [Container; 2],
    /// The number of starts of the wanted parts, and of all pods since the baseline.
    attempts: u32,
    restarts: u32,
    /// Whether anything has been unavailable since the baseline last worked.
    has_had_outage: bool,
    loss: Option<Loss>,
    /// The time since which a good change does not run, and whether something has recovered meanwhile.
    absent_since: Option<u64>,
    has_recovered: bool,
    /// The times of the last event, and of the last recovery.
    changed_at: u64,
    recovered_at: u64,
}

impl<'a> Judge<'a> {
    pub(super) fn new(history: &'a History) -> Self {
        let first = Parts { template: 0, map: 0, login: 0 };
        Self {
            history,
            baseline: first,
            worked: 0,
            undropped: u32::MAX,
            connected: None,
            wanted: first,
            pod: None,
            containers: Default::default(),
            attempts: 0,
            restarts: 0,
            has_had_outage: false,
            loss: None,
            absent_since: None,
            has_recovered: false,
            changed_at: 0,
            recovered_at: 0,
        }
    }

    pub(super) fn note(&mut self, event: Event, site: &Site<'_>) {
        self.changed_at = site.now;
        match event {
            // Time without power proves nothing, so each start of the node is another attempt.
            Event::PowerCut => {
                self.loss = None;
                self.absent_since = self.absent_since.map(|_| site.now);
            }
            Event::Meter(_, -1) | Event::Broker(-1) | Event::Link(-1) | Event::Admit(_) => {
                self.has_recovered |= self.absent_since.is_some();
                self.recovered_at = site.now;
            }
            _ => {}
        }
    }

    pub(super) fn check(&mut self, site: &Site<'_>, status: &Status) -> Result<(), String> {
        let pod = site.pod.ok_or("there is no pod")?;
        let containers = site.containers();
        let previous = self.pod.filter(|previous| previous.serial != pod.serial);

        if std::mem::replace(&mut self.wanted, site.wanted) != site.wanted {
            self.attempts = 0;
            self.loss = None;
            self.absent_since = None;
        }
        self.attempts += u32::from(previous.is_some() && !pod.is_pinned);
        self.restarts += u32::from(previous.is_some());
        self.has_had_outage |= site.possible(self.fallback()) != site.intended(self.baseline);
        self.has_had_outage |= pod.is_pinned && site.possible(pod.parts) != site.intended(pod.parts);

        self.check_status(site, status, &containers)?;
        self.check_loss(site, pod, previous.is_some())?;
        self.check_absence(site, pod, previous)?;
        self.check_login(site, pod, previous, status.shown)?;

        if status.shown == Shown::Committed {
            self.undropped &= site.intended(pod.parts);
        }
        if status.shown == Shown::Committed && self.is_good(pod.parts) && site.accepts(pod.parts.login) {
            self.baseline = pod.parts;
            self.undropped = u32::MAX;
            self.has_had_outage &= site.possible(pod.parts) != site.intended(pod.parts);
            self.restarts = 0;
        }

        // A version that is older than the baseline may have done better, if only because an outage has just ended.
        let is_better = site.possible(pod.parts) & !site.possible(self.fallback()) != 0;
        let is_older = pod.parts.map < self.baseline.map || pod.parts.login < self.worked;
        if status.shown == Shown::Reverted && is_older && (is_better || self.recovered_at >= pod.created) {
            self.baseline = pod.parts;
            self.worked = pod.parts.login;
        }
        self.pod = Some(pod);
        self.containers = containers;
        Ok(())
    }

    /// Checks the state in which the node has come to rest.
    pub(super) fn finish(&self, site: &Site<'_>, status: &Status) -> Result<(), String> {
        let pod = site.pod.ok_or("there is no pod")?;
        if self.lost(site) != 0 && !self.is_good(site.wanted) {
            return Err(format!("the duties {:#x} are lost for good to {pod:?}", self.lost(site)));
        }

        let is_complete = site.possible(site.wanted) == site.intended(site.wanted);
        let does_better = site.possible(pod.parts) & !site.possible(site.wanted) != 0;
        match status.shown {
            _ if !self.is_good(site.wanted) => Ok(()),
            _ if pod.is_pinned && (is_complete || !(does_better || self.may_be_mistyped(site, pod))) => {
                Err(format!("the good change does not run, but {pod:?}"))
            }
            shown if is_complete && shown != Shown::Committed => Err(format!("the good change is {shown:?}")),
            _ => Ok(()),
        }
    }

    fn is_good(&self, parts: Parts) -> bool {
        let releases = &self.history.releases;
        let mut combined = releases[parts.map].clone();
        combined.code = releases[parts.template].code;
        combined.has_wrong_login = releases[parts.login].has_wrong_login;
        combined.is_good()
    }

    fn fallback(&self) -> Parts {
        Parts { login: self.worked.max(self.baseline.login), ..self.baseline }
    }

    /// Returns the duties that are still wanted and that the last good release would fulfil, but the pod does not.
    fn lost(&self, site: &Site<'_>) -> u32 {
        let newer = site.pod.map(|pod| pod.parts).filter(|parts| parts.map > self.baseline.map);
        let intended = site.intended(site.wanted) & newer.map_or(u32::MAX, |parts| site.intended(parts));
        site.possible(self.fallback()) & intended & self.undropped & !site.delivered()
    }

    /// Returns the duties whose failure no outage could explain to a reader of the guests' reports.
    fn evident(&self, site: &Site<'_>, pod: Pod) -> u32 {
        let typos = site.devices(pod.parts).iter().filter(|device| !device.has_wrong_address);
        let named = typos.fold(BROKER, |all, device| all | u32::from(device.typos) << (4 * device.meter));

        match site.code(pod.parts) {
            Code::Sound | Code::NeverReady if self.history.has_names => named,
            Code::Sound | Code::NeverReady => 0,
            Code::Hangs | Code::Crashes | Code::CannotStart => u32::MAX,
        }
    }

    /// The status names each failing duty, and tells which version runs.
    fn check_status(&self, site: &Site<'_>, status: &Status, containers: &[Container; 2]) -> Result<(), String> {
        for (container, state) in ["bridge", "poller"].into_iter().zip(containers) {
            let duties = state.report.iter().flat_map(|(_, _, duties)| duties);
            for (duty, _) in duties.filter(|(_, symptom)| symptom.is_some()) {
                if !status.duties.contains(if self.history.has_names { duty } else { container }) {
                    return Err(format!("the status {:?} omits {duty}", status.duties));
                }
            }
        }

        let is_pinned = site.pod.is_some_and(|pod| pod.is_pinned);
        match status.shown {
            Shown::Reverted if !is_pinned => Err("the wanted version runs, and is shown as reverted".into()),
            Shown::Committed | Shown::Failed if is_pinned => {
                Err(format!("a restored pod is shown as {:?}", status.shown))
            }
            _ => Ok(()),
        }
    }

    /// A bad change costs a duty one deadline and one restart per attempt, and its attempts are bounded.
    fn check_loss(&mut self, site: &Site<'_>, pod: Pod, is_new: bool) -> Result<(), String> {
        if let Some(loss) = self.loss.as_ref().filter(|loss| site.now - loss.since > loss.allowed) {
            return Err(format!("{:?} has cost a duty {} s in one attempt", self.pod, site.now - loss.since));
        }

        let limit = if self.has_had_outage { ATTEMPTS } else { QUIET_ATTEMPTS };
        if self.attempts > limit && !self.is_good(site.wanted) && self.lost(site) != 0 && !pod.is_pinned {
            return Err(format!("the bad change gets attempt {}", self.attempts));
        }

        if is_new || self.loss.as_ref().is_some_and(|loss| loss.duties & self.lost(site) != loss.duties) {
            self.loss = None;
        }
        if self.lost(site) == 0 || self.is_good(pod.parts) {
            self.loss = None;
        } else if self.loss.is_none() {
            // An outage can hide a mistake. If its end changes no symptom, only a later comparison reveals the mistake, and
            // the intervals between those double.
            let has_missed_it =
                (pod.created.saturating_sub(COMPARISON)..pod.created + RESTART).contains(&self.recovered_at);
            let is_hidden = self.has_had_outage && (has_missed_it || self.lost(site) & self.evident(site, pod) == 0);
            let allowed = if is_hidden { DEADLINE << (self.restarts / 2 + 1).min(9) } else { DEADLINE };
            let allowed = allowed + RESTART;
            self.loss = Some(Loss { duties: self.lost(site), since: site.now, allowed });
        }
        Ok(())
    }

    /// A good change is replaced only while it fails a duty, and only for a comparison.
    fn check_absence(&mut self, site: &Site<'_>, pod: Pod, previous: Option<Pod>) -> Result<(), String> {
        let since = self.absent_since.filter(|_| !self.has_recovered);
        if since.is_some_and(|since| site.now - since > COMPARISON) {
            return Err(format!("the good change has not run since {since:?}"));
        }

        if let Some(stopped) = previous.filter(|it| pod.is_pinned && it.parts == site.wanted && self.is_good(it.parts))
        {
            let lacks = site.intended(stopped.parts) & !site.possible(stopped.parts);
            if lacks == 0
                && site.now > stopped.created + RESTART
                && self.containers.iter().all(|it| it.report.as_ref().is_some_and(|it| it.1 == 0))
            {
                return Err("a pod that works is restarted".into());
            }
            let is_repeated =
                self.attempts > 1 && !self.has_recovered && self.changed_at + COMPARISON < stopped.created;
            if is_repeated && site.now - stopped.created < 2 * DEADLINE {
                return Err("the comparisons do not grow apart".into());
            }
            self.absent_since = Some(site.now);
            // A short run is another look at a version that is already reverted.
            self.has_recovered &= site.now - stopped.created < DEADLINE;
        }

        // A change may arrive before the login or the meter that it needs.
        let does_better = (site.possible(pod.parts) | site.readable(pod.parts)) & !site.possible(site.wanted) != 0;
        self.has_recovered |= does_better || self.may_be_mistyped(site, pod);
        self.absent_since = self.absent_since.filter(|_| pod.is_pinned);
        Ok(())
    }

    /// Returns whether a device is silent under a new name, while one that works for this pod has lost its name. No observer
    /// can tell that from a renamed device with a wrong address.
    fn may_be_mistyped(&self, site: &Site<'_>, pod: Pod) -> bool {
        let [old, new] = [pod.parts, site.wanted].map(|parts| site.devices(parts));
        let lacks = |all: &[Device], device: &Device| all.iter().all(|other| other.name != device.name);

        new.iter().any(|device| lacks(old, device) && !site.responds(device))
            && old.iter().any(|device| lacks(new, device) && site.responds(device))
    }

    /// A login that has worked is not withdrawn while it works.
    fn check_login(&mut self, site: &Site<'_>, pod: Pod, previous: Option<Pod>, shown: Shown) -> Result<(), String> {
        if let Some((login, _)) = self.connected.filter(|(_, since)| site.now - since > SETTLE) {
            self.worked = self.worked.max(login);
        }
        let connected = self.connected.filter(|(login, _)| pod.connection == Some(*login));

        // The node cannot see which version of an edited file an open connection has used.
        let is_known = pod.connection == Some(pod.first_login) || shown == Shown::Committed;
        self.connected = connected.or(pod.connection.filter(|_| is_known).map(|login| (login, site.now)));

        let was_connected = previous.is_some_and(|it| it.connection == Some(self.worked)) && site.accepts(self.worked);
        if was_connected && pod.is_pinned && pod.parts.login < self.worked {
            return Err(format!("the login {} has worked, and is withdrawn from {pod:?}", self.worked));
        }
        Ok(())
    }
}
