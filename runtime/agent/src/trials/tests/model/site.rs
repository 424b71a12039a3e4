//! The meters, the broker and the guests: what really happens.

use super::history::{Code, Delivery, Device, Event, History, METERS};

/// Seconds from the decision to replace a pod until the next one's containers run, and until its guests report.
pub(super) const START_TIME: u64 = 3;
pub(super) const REPORT_TIME: u64 = START_TIME + 3;
/// Seconds between the starts of a container that crashes. It runs for the first two.
const CRASH_PERIOD: u64 = 15;
/// The bit of the broker in a set of duties. Each meter has four of the lower bits.
pub(super) const BROKER: u32 = 1 << 16;

/// The numbers of the releases from which a pod has each part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Parts {
    pub(super) template: usize,
    pub(super) map: usize,
    pub(super) login: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pod {
    /// The number of pods before this one.
    pub(super) serial: u64,
    pub(super) parts: Parts,
    /// Whether edits do not reach it.
    pub(super) is_pinned: bool,
    pub(super) created: u64,
    pub(super) power_cuts: u64,
    /// The login with which it was created.
    pub(super) first_login: usize,
    /// The login with which its bridge is connected.
    pub(super) connection: Option<usize>,
}

/// The duties that a guest reports, each with the symptom of its failure.
pub(super) type Duties = Vec<(String, Option<&'static str>)>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Container {
    pub(super) is_running: bool,
    pub(super) is_ready: bool,
    pub(super) restarts: u64,
    /// The numbers of fulfilled and of failing duties, and their names.
    pub(super) report: Option<(u32, u32, Duties)>,
}

pub(super) struct Site<'a> {
    pub(super) history: &'a History,
    pub(super) now: u64,
    pub(super) pod: Option<Pod>,
    /// The parts that the operator has applied, and those that have reached the node.
    pub(super) applied: Parts,
    pub(super) wanted: Parts,
    meter_outages: [i8; METERS],
    broker_outages: i8,
    link_outages: i8,
    admitted: Vec<usize>,
    oldest_login: usize,
}

impl<'a> Site<'a> {
    pub(super) fn new(history: &'a History) -> Self {
        let parts = Parts { template: 0, map: 0, login: 0 };
        Self {
            history,
            now: 0,
            pod: None,
            applied: parts,
            wanted: parts,
            meter_outages: [0; METERS],
            broker_outages: 0,
            link_outages: 0,
            admitted: Vec::new(),
            oldest_login: 0,
        }
    }

    pub(super) fn apply(&mut self, event: Event) {
        let history = self.history;
        match event {
            Event::Objects(_) if history.delivery == Delivery::Hashed => {}
            Event::Objects(number) => {
                self.applied.map = history.releases[number].map;
                self.applied.login = history.releases[number].login;
            }
            Event::Template(number) => self.applied = self.parts(number),
            Event::Meter(meter, change) => self.meter_outages[meter] += change,
            Event::Broker(change) => self.broker_outages += change,
            Event::Link(change) => self.link_outages += change,
            Event::Admit(login) => self.admitted.push(login),
            Event::Retire(login) => {
                self.oldest_login = self.oldest_login.max(login);
                self.pod.iter_mut().for_each(|pod| pod.connection = None);
            }
            Event::PowerCut => {
                let login = self.wanted.login;
                if let Some(pod) = &mut self.pod {
                    *pod = Pod { created: self.now, power_cuts: pod.power_cuts + 1, connection: None, ..*pod };
                    if !pod.is_pinned && history.delivery == Delivery::Password {
                        pod.parts.login = login;
                    }
                }
            }
        }

        if self.has_link() {
            self.wanted = self.applied;
        }
        if let Some(pod) = self.pod.as_mut().filter(|pod| !pod.is_pinned && history.delivery != Delivery::Hashed) {
            pod.parts.map = self.wanted.map;
            if history.delivery == Delivery::Certificate {
                pod.parts.login = self.wanted.login;
            }
        }
    }

    pub(super) fn parts(&self, number: usize) -> Parts {
        let release = &self.history.releases[number];
        Parts { template: release.template, map: release.map, login: release.login }
    }

    /// Returns whether changes reach the node. Without the link, so does nothing else.
    pub(super) fn has_link(&self) -> bool {
        self.link_outages == 0
    }

    pub(super) fn has_broker(&self) -> bool {
        self.broker_outages == 0 && self.has_link()
    }

    pub(super) fn accepts(&self, login: usize) -> bool {
        self.has_broker() && self.admitted.contains(&login) && login >= self.oldest_login
    }

    pub(super) fn replace_pod(&mut self, parts: Parts, is_pinned: bool) {
        let serial = self.pod.map_or(0, |pod| pod.serial + 1);
        self.pod = Some(Pod {
            serial,
            parts,
            is_pinned,
            created: self.now,
            power_cuts: 0,
            first_login: parts.login,
            connection: None,
        });
    }

    /// A bridge keeps its connection for as long as the broker does.
    pub(super) fn reconnect(&mut self) {
        let Some(mut pod) = self.pod else { return };
        let can_connect = self.now >= pod.created + REPORT_TIME && self.code(pod.parts) != Code::CannotStart;

        let new = Some(pod.parts.login).filter(|login| can_connect && self.accepts(*login));
        pod.connection = pod.connection.filter(|_| self.has_broker()).or(new);
        self.pod = Some(pod);
    }

    pub(super) fn code(&self, parts: Parts) -> Code {
        self.history.releases[parts.template].code
    }

    pub(super) fn devices(&self, parts: Parts) -> &'a [Device] {
        &self.history.releases[parts.map].devices
    }

    /// Returns the duties that the author of these parts means them to have.
    pub(super) fn intended(&self, parts: Parts) -> u32 {
        self.devices(parts).iter().fold(BROKER, |all, device| all | u32::from(device.registers) << (4 * device.meter))
    }

    /// Returns the duties that a pod with these parts would fulfil now, once it has started.
    pub(super) fn possible(&self, parts: Parts) -> u32 {
        let readings = self.readable(parts);
        let broker = if self.accepts(parts.login) { BROKER } else { 0 };

        match self.code(parts) {
            Code::Sound => readings | broker,
            Code::CannotStart => 0,
            Code::Crashes | Code::NeverReady | Code::Hangs => broker,
        }
    }

    /// Returns the registers that sound code would read with the map of these parts.
    pub(super) fn readable(&self, parts: Parts) -> u32 {
        let devices = self.devices(parts).iter().filter(|device| self.responds(device));
        devices.fold(0, |all, it| all | u32::from(it.registers & !it.typos) << (4 * it.meter))
    }

    /// Returns the duties that the pod fulfils, or will as soon as it has started.
    pub(super) fn delivered(&self) -> u32 {
        self.pod.map_or(0, |pod| self.possible(pod.parts) | pod.connection.map_or(0, |_| BROKER))
    }

    pub(super) fn responds(&self, device: &Device) -> bool {
        !device.has_wrong_address && self.meter_outages[device.meter] == 0
    }

    /// Returns the states of the bridge and of the poller.
    pub(super) fn containers(&self) -> [Container; 2] {
        let Some(pod) = self.pod else { return Default::default() };
        let age = self.now - pod.created;
        let code = self.code(pod.parts);
        let is_running = age >= START_TIME && code != Code::CannotStart;
        let has_tried = is_running && age >= REPORT_TIME;
        let base = Container { is_running, is_ready: is_running, restarts: pod.power_cuts, report: None };

        let symptom = if self.has_broker() { "rejected" } else { "unreachable" };
        let symptom = pod.connection.is_none().then_some(symptom);
        let report = (u32::from(symptom.is_none()), u32::from(symptom.is_some()), vec![("broker".into(), symptom)]);
        let bridge = Container { report: has_tried.then_some(report), ..base.clone() };

        let poller = match code {
            Code::Crashes if is_running => Container {
                is_running: (age - START_TIME) % CRASH_PERIOD < 2,
                is_ready: false,
                restarts: pod.power_cuts + (age - START_TIME) / CRASH_PERIOD,
                report: None,
            },
            Code::Hangs => base,
            _ => {
                let report = has_tried.then(|| self.readings(pod.parts));
                let is_ready = code == Code::Sound && report.as_ref().is_some_and(|(working, ..)| *working > 0);
                Container { is_ready, report, ..base }
            }
        };
        [bridge, poller]
    }

    fn readings(&self, parts: Parts) -> (u32, u32, Duties) {
        let mut counts = [0, 0];
        let mut duties = Duties::new();
        for device in self.devices(parts) {
            let failing = if self.responds(device) { device.typos } else { device.registers };
            counts[0] += (device.registers & !failing).count_ones();
            counts[1] += failing.count_ones();

            // A wrong address looks like an outage.
            duties.push((format!("meter{}", device.name), (!self.responds(device)).then_some("timeout")));
            if self.responds(device) && device.typos != 0 {
                duties.push((format!("meter{}/voltage", device.name), Some("refused")));
            }
        }
        (counts[0], counts[1], duties)
    }

    /// Returns the time at which the pod next changes by itself.
    pub(super) fn next_change(&self) -> Option<u64> {
        let pod = self.pod?;
        let age = self.now - pod.created;

        let crash = (self.code(pod.parts) == Code::Crashes && age >= START_TIME).then(|| {
            let phase = (age - START_TIME) % CRASH_PERIOD;
            age - phase + if phase < 2 { 2 } else { CRASH_PERIOD }
        });
        [START_TIME, REPORT_TIME]
            .into_iter()
            .chain(crash)
            .filter(|next| *next > age)
            .min()
            .map(|next| pod.created + next)
    }
}
