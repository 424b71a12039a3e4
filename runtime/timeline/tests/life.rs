//! Timelines recorded from a real core whose actions complete immediately.

use std::time::Duration;

use husk_core::admission::NodeState;
use husk_core::io::{InstanceRef, Outcome, PodUid, ProbeOutcome};
use husk_core::record::Interruption as After;
use husk_core::spec::{ContainerSpec, Handler, PodMeta, PodSpec, Probe, ProbeKind};
use husk_core::{Action, Input, Instant, Node, NodeConfig};
use husk_timeline::{Document, Interruption, Kind, LaneState, Recorder, SavedTimeline, Timeline, rows};
use jiff::Timestamp;

const RECORDER_LIMIT_BYTES: usize = 8 << 10;
const UID: &str = "0b1c6f0e-6a3e-4a55-9d8b-2f7f7f0d0a11";

/// A node with one pod, whose containers run until they are stopped.
struct World {
    node: Node,
    now: Instant,
    recorder: Recorder,
    /// Run time and exit code of each instance, if instances exit by themselves.
    runs: Option<(Duration, i32)>,
    scheduled_exits: Vec<(Instant, InstanceRef)>,
    probes_succeed: bool,
}

impl World {
    fn new(spec: &PodSpec) -> Self {
        Self::with(spec, None)
    }

    /// Creates a world in which each instance exits with `code` after the given number of seconds.
    fn with_exiting_instances(spec: &PodSpec, after: u64, code: i32) -> Self {
        Self::with(spec, Some((Duration::from_secs(after), code)))
    }

    fn with(spec: &PodSpec, runs: Option<(Duration, i32)>) -> Self {
        // Like a real clock, start at a fraction of a microsecond.
        let (meta, now) = (meta(), Instant::from_nanos(1_000_000_000_777));
        let recorder = Recorder::bounded(now, &meta, spec, RECORDER_LIMIT_BYTES);
        let node = Node::new(NodeConfig { node_name: "edge-7".into(), ..NodeConfig::default() });
        let mut world = Self { node, now, recorder, runs, scheduled_exits: Vec::new(), probes_succeed: true };
        world.send(Input::NodeChanged { state: Box::new(NodeState { os: "linux".into(), ..NodeState::default() }) });
        world.send(Input::Applied { meta, spec: Box::new(spec.clone()) });
        world
    }

    fn send(&mut self, input: Input) {
        self.recorder.input(self.now, &input);
        self.node.handle(self.now, input);
        self.settle();
    }

    fn settle(&mut self) {
        let mut answers = Vec::new();
        while let Some(action) = self.node.poll_action() {
            self.recorder.action(self.now, &action);
            answers.extend(self.response_to(action));
        }
        if let Some(status) = self.node.status(&UID.into()) {
            self.recorder.settled(self.now, status);
        }
        for answer in answers {
            self.now = self.now + Duration::from_micros(1500);
            self.send(answer);
        }
    }

    fn response_to(&mut self, action: Action) -> Option<Input> {
        Some(match action {
            Action::SetUp { pod, attempt } => Input::SandboxReady { pod, attempt, ips: vec!["127.1.0.1".into()] },
            Action::PullImage { instance } => Input::ImageReady { instance, image_id: "sha256:1".into(), pulled: None },
            Action::Start { instance } => {
                if let Some((time, _)) = self.runs {
                    self.scheduled_exits.push((self.now + time, instance.clone()));
                }
                Input::Started { instance, id: "husk://1".into() }
            }
            Action::Signal { instance, .. } | Action::Kill { instance } => {
                self.scheduled_exits.retain(|(_, other)| *other != instance);
                Input::Exited { instance, outcome: Outcome::Signal(15), message: String::new() }
            }
            Action::RunProbe { instance, kind, run, .. } => {
                let result = if self.probes_succeed { ProbeOutcome::Success } else { ProbeOutcome::Failure };
                Input::ProbeResult { instance, kind, run, result, message: "it doesn't answer".into() }
            }
            Action::Teardown { pod, attempt } => Input::TornDown { pod, attempt },
            _ => return None,
        })
    }

    /// Advances the simulated time.
    fn wait(&mut self, time: Duration) {
        let until = self.now + time;
        loop {
            let end = self.scheduled_exits.iter().map(|(at, _)| *at).min();
            let next = [end, self.node.next_wake()].into_iter().flatten().min();
            let Some(next) = next.filter(|next| *next <= until) else { break };
            self.now = self.now.max(next);
            if end == Some(next)
                && let Some(index) = self.scheduled_exits.iter().position(|(at, _)| *at == next)
            {
                let (_, instance) = self.scheduled_exits.remove(index);
                let code = self.runs.map_or(0, |(_, code)| code);
                self.send(Input::Exited { instance, outcome: Outcome::Code(code), message: String::new() });
            } else {
                self.node.advance(self.now);
                self.settle();
            }
        }
        self.now = self.now.max(until);
    }

    fn timeline(&self) -> Timeline {
        self.recorder.timeline(self.now)
    }
}

fn meta() -> PodMeta {
    PodMeta { namespace: "default".into(), name: "web".into(), uid: UID.into(), ..PodMeta::default() }
}

fn spec() -> PodSpec {
    let container = ContainerSpec { name: "app".into(), image: "busybox".into(), ..ContainerSpec::default() };
    PodSpec { containers: vec![container], ..PodSpec::default() }
}

fn probed(kind: ProbeKind) -> PodSpec {
    let mut spec = spec();
    let probe = Some(Probe {
        handler: Handler::HttpGet,
        initial_delay_seconds: 0,
        period_seconds: 10,
        timeout_seconds: 1,
        success_threshold: 1,
        failure_threshold: 3,
        termination_grace_period_seconds: None,
    });
    match kind {
        ProbeKind::Liveness => spec.containers[0].liveness_probe = probe,
        ProbeKind::Readiness => spec.containers[0].readiness_probe = probe,
        ProbeKind::Startup => spec.containers[0].startup_probe = probe,
    }
    spec
}

/// Round-trips a timeline through JSON, as between an agent and a client.
fn round_trip(timeline: &Timeline) -> Timeline {
    let json = serde_json::to_string(&Document::of(timeline)).expect("JSON");
    let document: Document = serde_json::from_str(&json).expect("a document");
    document.timeline().expect("a timeline")
}

#[test]
fn idle_pod_stays_under_one_kilobyte() {
    let mut world = World::new(&probed(ProbeKind::Liveness));
    world.wait(Duration::from_secs(60));
    let size = world.recorder.size();
    assert!(size <= 1024, "{size}");
    world.wait(Duration::from_secs(24 * 3600));
    assert_eq!(world.recorder.size(), size);
    let timeline = world.timeline();
    let [probes] = timeline.lanes[0].probes.as_slice() else { panic!("{:?}", timeline.lanes[0].probes) };
    assert!(probes.ok && probes.count > 8_000, "{probes:?}");
    let drawn: Vec<_> = probes.times(Duration::from_secs(3600)).collect();
    assert_eq!((drawn.len(), drawn[0]), (25, probes.at));
}

#[test]
fn month_of_crashes_keeps_newest_within_limit() {
    let mut world = World::with_exiting_instances(&probed(ProbeKind::Readiness), 20, 3);
    world.wait(Duration::from_secs(30 * 24 * 3600));
    let size = world.recorder.size();
    assert!(size <= RECORDER_LIMIT_BYTES + 1024, "{size}");
    let timeline = world.timeline();
    let since = timeline.complete_since.expect("the log was compacted");
    assert!(since > timeline.begin);
    let lane = &timeline.lanes[0];
    assert!(lane.restarts > 5_000, "{}", lane.restarts);
    let newest = lane.exits.iter().filter(|exit| exit.code == 3 && exit.at >= since).count();
    assert!(newest >= 8, "{newest}");
    assert!(lane.states.iter().any(|(_, state)| *state == LaneState::BackOff("CrashLoopBackOff".into())));
    // Conditions that are still in effect survive compaction.
    for kind in ["PodScheduled", "Initialized"] {
        assert!(timeline.conditions.iter().any(|condition| condition.kind == kind), "{kind}");
    }
    assert_eq!(timeline.phases.len(), 1);
}

#[test]
fn document_round_trips() {
    let mut world = World::with_exiting_instances(&probed(ProbeKind::Readiness), 50, 3);
    world.wait(Duration::from_secs(300));
    world.probes_succeed = false;
    world.wait(Duration::from_secs(60));
    world.send(Input::DeleteRequested { pod: PodUid::from(UID), grace_seconds: None });
    world.wait(Duration::from_secs(60));
    let timeline = world.timeline();
    assert!(timeline.gone.is_some());
    let received = round_trip(&timeline);
    let json = |timeline: &Timeline| serde_json::to_value(Document::of(timeline)).expect("JSON");
    assert_eq!(json(&received), json(&timeline));
    // A second round trip changes no field.
    assert_eq!(round_trip(&received), received);
    let lane = (&timeline.lanes[0], &received.lanes[0]);
    assert_eq!(
        (lane.0.states.len(), lane.0.probes.len(), lane.0.exits.len()),
        (lane.1.states.len(), lane.1.probes.len(), lane.1.exits.len())
    );
    let nonsense = r#"{"kind":"Timeline","apiVersion":"husk.dev/v1","pod":"a/b","seconds":1,"phase":"Running","gone":false,
        "containers":[],"changes":[{"seconds":0,"kind":"phase","what":"Flying"}]}"#;
    let nonsense: Document = serde_json::from_str(nonsense).expect("a document");
    assert!(nonsense.timeline().expect_err("no phase").to_string().contains("Flying"));
}

#[test]
fn restored_timeline_starts_from_the_record() {
    let mut world = World::with_exiting_instances(&spec(), 20, 3);
    world.wait(Duration::from_secs(75));
    let record = world.node.record(&UID.into()).expect("a record");
    let before = world.timeline();
    let now = Instant::from_nanos((world.now + Duration::from_secs(30)).as_nanos() / 1_000 * 1_000);
    for (after, interruption) in
        [(After::AgentRestart, Interruption::AgentRestarted), (After::Reboot, Interruption::NodeRebooted)]
    {
        let since = now + Duration::from_nanos(700);
        let timeline = Recorder::restored(since, &record, after, RECORDER_LIMIT_BYTES).timeline(since);
        let received = round_trip(&timeline);
        assert_eq!(
            received.complete_since,
            Some(received.interruptions[0].0),
            "the two instants are equal after the round trip"
        );
        assert_eq!(timeline.interruptions, [(now, interruption)]);
        assert_eq!((timeline.complete_since, timeline.origin), (Some(now), before.origin));
        let (known, all) = (&timeline.lanes[0], &before.lanes[0]);
        assert_eq!(known.restarts, all.restarts);
        // Exits are compared at microsecond resolution.
        assert_eq!(known.exits.last(), all.exits.last());
        let reasons = |timeline: &Timeline| {
            let events = rows(timeline).into_iter().filter(|row| row.kind == Kind::Event);
            events.map(|row| row.what).collect::<std::collections::BTreeSet<_>>()
        };
        assert_eq!(reasons(&timeline), reasons(&before));
    }
}

fn wall(seconds: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + seconds).expect("a time")
}

/// Returns a pod that has crashed several times, and its timeline as saved at `wall(0)`.
fn saved_after_crashes() -> (World, Vec<u8>) {
    let mut world = World::with_exiting_instances(&spec(), 20, 3);
    world.wait(Duration::from_secs(200));
    let bytes = world.recorder.save(world.now, wall(0));
    (world, bytes)
}

/// Returns the wall-clock time of each exit, in seconds.
fn exit_times(timeline: &Timeline) -> Vec<i64> {
    let millis = timeline.lanes[0].exits.iter().map(|exit| timeline.wall(exit.at).expect("a time").as_millisecond());
    millis.map(|millis| (millis + 500) / 1000).collect()
}

#[test]
fn saved_exits_keep_their_wall_clock_times() {
    let (world, bytes) = saved_after_crashes();
    let record = world.node.record(&UID.into()).expect("a record");
    let before = exit_times(&world.recorder.timeline_at(world.now, wall(0)));
    assert!(before.len() > 2, "{before:?}");
    // Node time may resume before or after the save.
    for now in [record.saved_at().min(Instant::from_secs(5)), world.now + Duration::from_secs(30)] {
        let saved = SavedTimeline::from_bytes(&bytes);
        let recorder = Recorder::resumed(now, &record, After::Reboot, RECORDER_LIMIT_BYTES, saved);
        let timeline = recorder.timeline_at(now, wall(36_000));
        assert_eq!(exit_times(&timeline), before);
        let [(at, Interruption::NodeRebooted)] = timeline.interruptions[..] else { panic!("{timeline:?}") };
        assert_eq!(timeline.wall(at), Some(wall(36_000)));

        let saved = SavedTimeline::from_bytes(&recorder.save(now, wall(36_000)));
        let again = Recorder::resumed(now, &record, After::Reboot, RECORDER_LIMIT_BYTES, saved);
        let timeline = again.timeline_at(now, wall(72_000));
        assert_eq!((&exit_times(&timeline)[..before.len()], timeline.interruptions.len()), (&before[..], 2));
    }
}

#[test]
fn record_supplies_exits_after_the_save() {
    let (mut world, bytes) = saved_after_crashes();
    let (saved_at, saved_exits) = (world.now, world.timeline().lanes[0].exits.len());
    for _ in 0..400 {
        if world.timeline().lanes[0].exits.len() == saved_exits {
            world.wait(Duration::from_secs(1));
        }
    }
    let (record, saved) = (world.node.record(&UID.into()).expect("a record"), SavedTimeline::from_bytes(&bytes));
    let resumed = Recorder::resumed(world.now, &record, After::AgentRestart, RECORDER_LIMIT_BYTES, saved);
    let exits = resumed.timeline(world.now).lanes[0].exits.clone();
    assert_eq!((exits.len(), &exits), (saved_exits + 1, &world.timeline().lanes[0].exits));

    let end = wall(0) + world.now.saturating_since(saved_at);
    let after_ten_hours_off = resumed.timeline_at(world.now, end + Duration::from_secs(36_000));
    assert_eq!(exit_times(&after_ten_hours_off), exit_times(&world.recorder.timeline_at(world.now, end)));
}

#[test]
fn saved_timeline_of_removed_pod_is_finished() {
    let (world, bytes) = saved_after_crashes();
    let timeline = SavedTimeline::from_bytes(&bytes).expect("intact").into_timeline();
    assert!(timeline.gone.is_some());
    assert_eq!(timeline.lanes, world.timeline().lanes);
}

#[test]
fn damaged_saved_timeline_is_rejected() {
    let (_, bytes) = saved_after_crashes();
    for index in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[index] ^= 1;
        assert!(SavedTimeline::from_bytes(&damaged).is_none(), "byte {index}");
        assert!(SavedTimeline::from_bytes(&bytes[..index]).is_none(), "length {index}");
    }
}

#[test]
fn since_keeps_states_in_effect_at_start() {
    let mut world = World::with_exiting_instances(&spec(), 20, 3);
    world.wait(Duration::from_secs(75));
    let begin = Instant::ZERO + (world.now.since_epoch() - Duration::from_secs(15));
    let whole = world.timeline();
    let end = whole.clone().since(begin);
    assert_eq!((end.begin, end.end), (begin, whole.end));
    assert_eq!(end.phases, [(begin, whole.last_phase())]);
    let before = whole.lanes[0].states.iter().rev().find(|(at, _)| *at <= begin).expect("a state");
    assert_eq!(end.lanes[0].states.first(), Some(&(begin, before.1.clone())));
    assert!(end.events.iter().all(|event| event.at >= begin));
    assert!(end.conditions.iter().any(|condition| condition.kind == "PodScheduled" && condition.at == begin));
}
