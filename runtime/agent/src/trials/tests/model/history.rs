//! Draws the releases and the faults of one history.

use fastrand::Rng;

pub(super) const METERS: usize = 4;
/// Seconds before the first change, in which the first release passes its trial.
const START: u64 = 1000;
/// Seconds without any event at the end. They outlast all timers of the node.
const QUIET: u64 = 30 * 86_400;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// A manifest file or a bundle's Pod
    Static,
    /// A DaemonSet, a Deployment or a StatefulSet of a standalone node
    Controller(&'static str),
    Cluster(&'static str),
}

/// The way in which the map and the credentials reach the pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    /// The map is edited in place. The password is a variable, and its change also changes the template.
    Password,
    /// Both are edited in place, and the node reads a certificate for each connection.
    Certificate,
    /// Each version of an object has its own name, as with kustomize and `husk fleet rollout`.
    Hashed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Code {
    Sound,
    Crashes,
    NeverReady,
    Hangs,
    CannotStart,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Device {
    pub(super) name: u8,
    /// The meter that its author means.
    pub(super) meter: usize,
    pub(super) has_wrong_address: bool,
    /// One bit for each register, and for each one with a wrong address.
    pub(super) registers: u8,
    pub(super) typos: u8,
}

/// Each part has the number of the release that has last changed it.
#[derive(Clone, Debug)]
pub(super) struct Release {
    pub(super) template: usize,
    pub(super) map: usize,
    pub(super) login: usize,
    pub(super) code: Code,
    pub(super) devices: Vec<Device>,
    pub(super) has_wrong_login: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// The objects of a release arrive, at the same time as its template or just before it.
    Objects(usize),
    Template(usize),
    /// The number of causes for which something is unavailable changes.
    Meter(usize, i8),
    Broker(i8),
    Link(i8),
    /// The broker restarts, and from then on accepts no login that is older than this one.
    Retire(usize),
    /// The broker begins to accept a login.
    Admit(usize),
    PowerCut,
}

#[derive(Debug)]
pub(super) struct History {
    pub(super) source: Source,
    pub(super) delivery: Delivery,
    /// Whether the guests name their duties, or only count them.
    pub(super) has_names: bool,
    pub(super) releases: Vec<Release>,
    pub(super) events: Vec<(u64, Event)>,
    pub(super) end: u64,
    /// The number of meters that any release has had.
    meters: usize,
    /// The meters that were replaced, each with its successor.
    replaced: Vec<(usize, usize)>,
}

impl Release {
    pub(super) fn is_good(&self) -> bool {
        let is_right = |device: &Device| !device.has_wrong_address && device.typos == 0;
        self.code == Code::Sound && !self.has_wrong_login && self.devices.iter().all(is_right)
    }
}

impl History {
    pub(super) fn draw(seed: u64) -> Self {
        let rng = &mut Rng::with_seed(seed);
        let kind = ["DaemonSet", "Deployment", "StatefulSet"][rng.usize(..3)];
        let device =
            |meter: usize| Device { name: meter as u8, meter, has_wrong_address: false, registers: 3, typos: 0 };
        let devices = (0..rng.usize(1..=2)).map(device).collect();

        let mut history = Self {
            source: [Source::Static, Source::Controller(kind), Source::Cluster(kind)][rng.usize(..3)],
            delivery: [Delivery::Password, Delivery::Certificate, Delivery::Hashed][rng.usize(..3)],
            has_names: rng.u8(..5) > 0,
            releases: vec![Release {
                template: 0,
                map: 0,
                login: 0,
                code: Code::Sound,
                devices,
                has_wrong_login: false,
            }],
            events: vec![(0, Event::Admit(0)), (0, Event::Objects(0)), (0, Event::Template(0))],
            end: 0,
            meters: 2,
            replaced: Vec::new(),
        };
        if rng.u8(..5) == 0 {
            history.events.push((rng.u64(200..START), Event::Meter(1, 1)));
        }

        let mut time = START;
        for _ in 0..rng.u8(1..=3) {
            history.add_change(rng, time);
            history.add_faults(rng, time);
            time += 20 + span(rng);
        }

        history.events.sort_by_key(|(time, _)| *time);
        history.end = history.events.last().map_or(0, |(time, _)| *time) + QUIET;
        history
    }

    /// Adds a release, which corrects the previous one if that was bad, or else keeps its mistake.
    fn add_change(&mut self, rng: &mut Rng, time: u64) {
        let number = self.releases.len();
        let last = self.releases.last().expect("a release").clone();
        let corrected = self.releases.iter().rfind(|release| release.is_good()).filter(|_| rng.u8(..4) > 0);
        let mut release = corrected.unwrap_or(&last).clone();

        // No operator returns to a login or a meter that is being retired.
        release.login = if release.has_wrong_login { release.login } else { self.latest_login() };
        for (old, new) in &self.replaced {
            release.devices.iter_mut().filter(|device| device.meter == *old).for_each(|device| device.meter = *new);
        }
        for _ in 0..rng.u8(..3) {
            self.improve(rng, &mut release, time);
        }
        if rng.bool() {
            spoil(rng, &mut release, number, self.has_names);
        }

        release.map = if release.devices == last.devices { last.map } else { number };
        // In a cluster, the return of an object to its good value counts as a rollback, after which pods are replaced.
        let is_earlier = |old: &Release| {
            (old.map != last.map && old.map == release.map) || (old.login != last.login && old.login == release.login)
        };
        let is_rollback = matches!(self.source, Source::Cluster(_)) && self.releases.iter().any(is_earlier);
        let is_new_template = is_rollback
            || release.code != last.code
            || self.delivery == Delivery::Hashed
            || (self.delivery == Delivery::Password && release.login != last.login)
            || rng.bool();
        release.template = if is_new_template { number } else { last.template };

        self.releases.push(release);
        self.events.push((time, Event::Objects(number)));
        self.events.push((time + rng.u64(..2) * rng.u64(..15), Event::Template(number)));
    }

    fn latest_login(&self) -> usize {
        self.releases.iter().filter(|release| !release.has_wrong_login).map(|release| release.login).max().unwrap_or(0)
    }

    fn improve(&mut self, rng: &mut Rng, release: &mut Release, time: u64) {
        let number = self.releases.len();
        let index = rng.usize(..release.devices.len());
        let spare = Some(self.meters).filter(|meter| *meter < METERS);

        // A guest without names can be judged only while its duties stay the same.
        match (rng.u8(..if self.has_names { 8 } else { 2 }), spare) {
            (0 | 1, _) if release.login != number => {
                release.login = number;
                release.has_wrong_login = false;

                // The broker accepts the login at once, or only when it retires the old one.
                let retired = time + 20 + span(rng);
                let is_early = rng.u8(..4) == 0;
                self.events.push((if is_early { retired } else { time - 1 }, Event::Admit(number)));
                if is_early || rng.bool() {
                    self.events.push((retired, Event::Retire(number)));
                }
            }
            (2, _) => release.devices[index].registers |= 4 << rng.u8(..2),
            (3, _) if release.devices[index].registers & 2 != 0 && release.devices[index].typos == 0 => {
                release.devices[index].registers &= !2;
            }
            (4, _) if release.devices.len() > 1 => drop(release.devices.remove(index)),
            (5, _) => release.devices[index].name = (10 * number + release.devices[index].meter) as u8,
            (6, Some(meter)) => {
                self.meters += 1;
                release.devices.push(Device {
                    name: meter as u8,
                    meter,
                    has_wrong_address: false,
                    registers: 3,
                    typos: 0,
                });
            }
            // The meter is replaced, shortly before or after the change.
            (7, Some(meter)) => {
                self.meters += 1;
                let replaced = time - 300 + span(rng);
                let old = std::mem::replace(&mut release.devices[index].meter, meter);
                self.events.extend([(0, Event::Meter(meter, 1)), (replaced, Event::Meter(meter, -1))]);
                self.events.push((replaced, Event::Meter(old, 1)));
                self.replaced.push((old, meter));
            }
            _ => {}
        }
    }

    /// Adds outages of seconds, minutes or hours that begin around a change or long after it, and power cuts.
    fn add_faults(&mut self, rng: &mut Rng, time: u64) {
        for _ in 0..rng.u8(..4) {
            let start = time - 300 + span(rng);
            let meter = rng.usize(..METERS - 1);
            let kind = rng.u8(..5);

            let outage = |change| match kind {
                0 | 1 => Event::Meter(meter, change),
                2 | 3 => Event::Broker(change),
                _ => Event::Link(change),
            };
            self.events.extend([(start, outage(1)), (start + 1 + span(rng), outage(-1))]);
        }
        for _ in 0..rng.u8(..3) {
            self.events.push((time + span(rng), Event::PowerCut));
        }
    }
}

fn spoil(rng: &mut Rng, release: &mut Release, number: usize, has_names: bool) {
    let index = rng.usize(..release.devices.len());
    match rng.u8(..if has_names { 10 } else { 9 }) {
        0 => release.code = Code::Crashes,
        1 => release.code = Code::NeverReady,
        2 => release.code = Code::Hangs,
        3 => release.code = Code::CannotStart,
        4 | 5 if release.login != number => {
            release.login = number;
            release.has_wrong_login = true;
        }
        4..=6 => release.devices[index].has_wrong_address = true,
        7 | 8 => release.devices[index].typos |= 1,
        _ => {
            release.devices[index].name = (100 + 10 * number + release.devices[index].meter) as u8;
            release.devices[index].has_wrong_address = true;
        }
    }
}

/// Returns a time within a trial, within an hour, or within half a day.
fn span(rng: &mut Rng) -> u64 {
    let longest = [200, 600, 3600, 43_200][rng.usize(..4)];
    rng.u64(..longest)
}
