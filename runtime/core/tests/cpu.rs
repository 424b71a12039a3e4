//! CPU shares and limits, on simulated CPUs.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;

use husk_core::Instant;
use husk_core::cpu::{CpuShare, Member, Pod, QUANTUM, RunQueue, Turn, Usage};
use proptest::prelude::*;

/// CPU time that a program runs between two checks of whether it must yield.
const SLICE: Duration = Duration::from_micros(70);

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn request(request: u64) -> CpuShare {
    CpuShare { request, limit: None }
}

fn limit(limit: u64) -> CpuShare {
    CpuShare { request: limit, limit: Some(limit) }
}

/// A workload that alternates between computing and sleeping for fixed durations.
#[derive(Clone, Copy)]
struct Program {
    computes: Duration,
    sleeps: Duration,
}

const BUSY: Program = Program { computes: Duration::MAX, sleeps: Duration::ZERO };

/// The state of a started program.
struct Running {
    program: Program,
    member: Member,
    left: Duration,
    /// Time since which the program has been runnable.
    runnable_since: Instant,
    longest_wait: Duration,
}

/// A simulation event: a program wakes up, a CPU finishes a slice, or a quota is refilled.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SimEvent {
    Wakes(usize),
    /// The program, the length of the slice, and the time used in this turn including the slice.
    Done(usize, Duration, Duration),
    Refill,
}

struct Machine {
    queue: RunQueue<usize>,
    now: Instant,
    idle_cpus: usize,
    programs: Vec<Running>,
    next: BinaryHeap<Reverse<(Instant, SimEvent)>>,
}

impl Machine {
    fn new(cpus: usize) -> Self {
        Self {
            queue: RunQueue::default(),
            now: Instant::ZERO,
            idle_cpus: cpus,
            programs: Vec::new(),
            next: BinaryHeap::new(),
        }
    }

    fn pod(&mut self, share: CpuShare) -> Pod {
        self.queue.add_pod(self.now, share)
    }

    /// Adds a container and starts a program in it.
    fn run(&mut self, pod: Pod, share: CpuShare, program: Program) -> Member {
        let member = self.queue.add(self.now, pod, share).expect("the pod exists");
        self.start(member, program);
        member
    }

    fn start(&mut self, member: Member, program: Program) {
        let left = program.computes;
        self.programs.push(Running { program, member, left, runnable_since: self.now, longest_wait: Duration::ZERO });
        self.next.push(Reverse((self.now, SimEvent::Wakes(self.programs.len() - 1))));
    }

    /// Adds a pod with one container, both with the same share.
    fn add_single_container_pod(&mut self, share: CpuShare, program: Program) -> Member {
        let pod = self.pod(share);
        self.run(pod, share, program)
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(Reverse((at, next))) = self.next.peek().copied() {
            if at > end {
                break;
            }
            self.next.pop();
            self.now = at;
            match next {
                SimEvent::Wakes(number) => self.enqueue(number),
                SimEvent::Done(number, slice, turn) => self.finish_slice(number, slice, turn),
                SimEvent::Refill => {}
            }
            self.dispatch_to_idle_cpus();
        }
        self.now = end;
    }

    fn enqueue(&mut self, number: usize) {
        self.programs[number].runnable_since = self.now;
        self.queue.wait(self.now, self.programs[number].member, number);
    }

    fn finish_slice(&mut self, number: usize, slice: Duration, turn: Duration) {
        let running = &mut self.programs[number];
        running.left = running.left.saturating_sub(slice);
        self.queue.spend(self.now, running.member, slice);
        if running.left.is_zero() {
            running.left = running.program.computes;
            let wakes = self.now + running.program.sleeps;
            self.next.push(Reverse((wakes, SimEvent::Wakes(number))));
        } else if self.queue.may_continue(self.now, running.member, turn) {
            return self.start_slice(number, turn);
        } else {
            self.enqueue(number);
        }
        self.idle_cpus += 1;
    }

    fn start_slice(&mut self, number: usize, turn: Duration) {
        let slice = SLICE.min(self.programs[number].left);
        self.next.push(Reverse((self.now + slice, SimEvent::Done(number, slice, turn + slice))));
    }

    fn dispatch_to_idle_cpus(&mut self) {
        while self.idle_cpus > 0 {
            let Some(Turn { task: number, .. }) = self.queue.next(self.now) else { break };
            self.idle_cpus -= 1;
            let running = &mut self.programs[number];
            running.longest_wait = running.longest_wait.max(self.now - running.runnable_since);
            self.start_slice(number, Duration::ZERO);
        }
        if self.idle_cpus > 0
            && let Some(wake) = self.queue.next_wake()
        {
            self.next.push(Reverse((wake, SimEvent::Refill)));
        }
    }

    fn usage(&self, member: Member) -> Usage {
        self.queue.usage(member).expect("the container exists")
    }

    /// Runs for `time` and returns each member's usage during it, in percent of one CPU.
    fn shares<const N: usize>(&mut self, members: [Member; N], time: Duration) -> [f64; N] {
        let before = members.map(|member| self.usage(member).cpu);
        self.run_for(time);
        let mut before = before.into_iter();
        members.map(|member| {
            let used = self.usage(member).cpu - before.next().expect("same length");
            used.as_secs_f64() / time.as_secs_f64() * 100.0
        })
    }
}

#[track_caller]
fn assert_near(shares: &[f64], expected: &[f64], points: f64) {
    let is_near =
        shares.len() == expected.len() && shares.iter().zip(expected).all(|(is, want)| (is - want).abs() <= points);
    assert!(is_near, "{shares:?} is not {expected:?}");
}

#[test]
fn weights_and_quotas_match_cgroups() {
    let weights = [(0, 2), (1, 2), (100, 102), (1000, 1024), (4000, 4096), (u64::MAX, 262_144)];
    for (millis, weight) in weights {
        assert_eq!(request(millis).weight(), weight, "{millis}m");
    }
    let quotas = [(50, Some(ms(5))), (1000, Some(ms(100))), (2500, Some(ms(250))), (1, Some(ms(1))), (0, None)];
    for (millis, quota) in quotas {
        assert_eq!(limit(millis).quota(), quota, "{millis}m");
    }
    assert_eq!(request(100).quota(), None);
}

#[test]
fn cpu_is_shared_in_proportion_to_requests() {
    for cpus in [1, 2] {
        let mut machine = Machine::new(cpus);
        let members = [100, 200, 400, 300].map(|millis| machine.add_single_container_pod(request(millis), BUSY));
        let all = 100.0 * cpus as f64;
        assert_near(
            &machine.shares(members, ms(10_000)),
            &[10.0, 20.0, 40.0, 30.0].map(|part| part * all / 100.0),
            0.6,
        );
    }
}

#[test]
fn containers_divide_their_pods_share() {
    let mut machine = Machine::new(1);
    let pod = machine.pod(request(200));
    let other = machine.add_single_container_pod(request(200), BUSY);
    let first = machine.run(pod, request(50), BUSY);
    let second = machine.run(pod, request(150), Program { computes: ms(3), sleeps: ms(9_000) });
    machine.run_for(ms(1000));
    // CPU time that a container leaves unused goes to its own pod first.
    assert_near(&machine.shares([other, first, second], ms(5000)), &[50.0, 50.0, 0.0], 0.5);
    machine.start(second, BUSY);
    assert_near(&machine.shares([other, first, second], ms(10_000)), &[50.0, 12.5, 37.5], 0.5);
}

#[test]
fn zero_request_gets_leftovers_and_never_starves() {
    let mut machine = Machine::new(1);
    let least = machine.add_single_container_pod(request(0), BUSY);
    assert_near(&machine.shares([least], ms(1000)), &[100.0], 0.1);
    let other = machine.add_single_container_pod(request(1000), BUSY);
    let shares = machine.shares([least, other], ms(60_000));
    assert_near(&shares, &[0.2, 99.8], 0.1);
    assert!(shares[0] > 0.1, "{shares:?}");
}

#[test]
fn limit_holds_under_any_load() {
    for millis in [10, 50, 100, 250, 500, 900, 1000] {
        for busy in [0, 1, 3] {
            for cpus in [1, 2] {
                let mut machine = Machine::new(cpus);
                // Low requests, so that the limited container can reach its limit.
                let others: Vec<_> = (0..busy).map(|_| machine.add_single_container_pod(request(10), BUSY)).collect();
                let member = machine.add_single_container_pod(CpuShare { request: 100_000, limit: Some(millis) }, BUSY);
                let expected = millis as f64 / 10.0;
                // A container that needs a whole CPU and yields briefly gets it back after one quantum.
                assert_near(&machine.shares([member], ms(10_000)), &[expected], 1.0);
                // The others get the CPU time above the limit.
                let others_usage: Duration = others.iter().map(|other| machine.usage(*other).cpu).sum();
                let rest = (100.0 * cpus.min(busy + 1) as f64 - expected).min(100.0 * busy as f64);
                assert_near(&[others_usage.as_secs_f64() * 10.0], &[rest], 1.0);
            }
        }
    }
}

#[test]
fn throttling_is_reported_in_stats() {
    let mut machine = Machine::new(1);
    let limited = machine.add_single_container_pod(limit(250), BUSY);
    let modest = machine.add_single_container_pod(limit(500), Program { computes: ms(2), sleeps: ms(48) });
    let free = machine.add_single_container_pod(request(100), Program { computes: ms(2), sleeps: ms(48) });
    machine.run_for(ms(10_050));
    let Usage { cpu, quota } = machine.usage(limited);
    assert_near(&[cpu.as_secs_f64()], &[2.525], 0.03);
    assert!((100..=101).contains(&quota.periods) && (100..=101).contains(&quota.throttled_periods), "{quota:?}");
    assert_near(&[quota.throttled.as_secs_f64()], &[7.1], 0.2);
    let quota = machine.usage(modest).quota;
    assert!(quota.periods >= 99 && quota.throttled_periods == 0 && quota.throttled.is_zero(), "{quota:?}");
    assert_eq!(machine.usage(free).quota, Default::default());
}

#[test]
fn pod_limit_caps_all_containers_together() {
    let mut machine = Machine::new(2);
    let pod = machine.pod(limit(600));
    let members = [machine.run(pod, request(100), BUSY), machine.run(pod, request(200), BUSY)];
    let other = machine.add_single_container_pod(request(1), BUSY);
    let [first, second, other] = machine.shares([members[0], members[1], other], ms(10_000));
    assert_near(&[first + second], &[60.0], 0.5);
    assert!(first > 15.0 && second > 15.0, "{first} {second}");
    // The other pod waits while both containers run, and has a whole CPU otherwise.
    assert_near(&[other], &[70.0], 1.0);
    let usage = machine.queue.usage_of_pod(pod).expect("the pod exists");
    assert!(usage.quota.throttled_periods >= 99, "{usage:?}");
}

#[test]
fn share_change_takes_effect_immediately() {
    let mut machine = Machine::new(1);
    let pod = machine.pod(limit(100));
    let member = machine.run(pod, limit(100), BUSY);
    assert_near(&machine.shares([member], ms(5000)), &[10.0], 0.3);
    machine.queue.change_pod(machine.now, pod, limit(400));
    machine.queue.change(machine.now, member, limit(400));
    assert_near(&machine.shares([member], ms(5000)), &[40.0], 0.5);
    machine.queue.change_pod(machine.now, pod, request(100));
    machine.queue.change(machine.now, member, request(100));
    machine.start(member, BUSY);
    assert_near(&machine.shares([member], ms(5000)), &[100.0], 0.1);
    let other = machine.add_single_container_pod(request(100), BUSY);
    assert_near(&machine.shares([member, other], ms(5000)), &[50.0, 50.0], 0.5);
    machine.queue.change(machine.now, other, request(300));
    let pod = machine.pod(request(300));
    let third = machine.run(pod, request(1), BUSY);
    assert_near(&machine.shares([member, other, third], ms(10_000)), &[20.0, 20.0, 60.0], 0.5);
}

#[test]
fn waking_task_does_not_wait_behind_busy_ones() {
    let mut machine = Machine::new(1);
    for _ in 0..10 {
        machine.add_single_container_pod(request(100), BUSY);
    }
    machine.add_single_container_pod(request(100), Program { computes: Duration::from_micros(200), sleeps: ms(20) });
    let web = machine.programs.len() - 1;
    // All start with the same virtual time, so skip the first second.
    machine.run_for(ms(1000));
    machine.programs[web].longest_wait = Duration::ZERO;
    machine.run_for(ms(20_000));
    let longest = machine.programs[web].longest_wait;
    assert!(longest <= QUANTUM * 2, "{longest:?}");
}

#[test]
fn briefly_sleeping_task_keeps_its_share() {
    let micros = Duration::from_micros;
    for (computes, sleeps) in
        [(ms(1), micros(10)), (micros(200), micros(50)), (micros(50), micros(10)), (ms(5), micros(1))]
    {
        for others in [10, 100, 400] {
            let mut machine = Machine::new(1);
            let busy = machine.add_single_container_pod(request(others), BUSY);
            let blocks = machine.add_single_container_pod(request(400), Program { computes, sleeps });
            machine.run_for(ms(1000));
            // The other program finishes any slice that it started in the meantime.
            let max_share = computes.as_secs_f64() / (computes + sleeps.max(SLICE)).as_secs_f64() * 100.0;
            let expected = (400.0 / (400.0 + others as f64) * 100.0_f64).min(max_share);
            let [blocks, busy] = machine.shares([blocks, busy], ms(10_000));
            assert!(
                blocks > expected * 0.9 && blocks < expected * 1.05,
                "{computes:?} {sleeps:?} {others}m: {blocks} {busy}"
            );
            // The CPU never idles while a program is runnable.
            assert_near(&[blocks + busy], &[100.0], 0.2);
        }
    }
}

#[test]
fn unused_share_does_not_accumulate() {
    // Each program is single-threaded, so the first can use at most one of the two CPUs, although its share is larger.
    let mut machine = Machine::new(2);
    let members = [4000, 200, 100].map(|millis| machine.add_single_container_pod(request(millis), BUSY));
    assert_near(&machine.shares(members, ms(60_000)), &[100.0, 66.7, 33.3], 0.5);
    // A sleeping program does not accumulate credit either.
    let sleeper = machine.add_single_container_pod(request(100), Program { computes: ms(1), sleeps: ms(100_000) });
    machine.run_for(ms(90_000));
    let late = machine.add_single_container_pod(request(100), BUSY);
    machine.start(sleeper, BUSY);
    let [first, second, third] = members;
    assert_near(
        &machine.shares([first, second, third, sleeper, late], ms(1000)),
        &[100.0, 40.0, 20.0, 20.0, 20.0],
        2.0,
    );
}

#[test]
fn tasks_of_one_container_divide_its_share() {
    let mut machine = Machine::new(1);
    let member = machine.add_single_container_pod(request(100), BUSY);
    machine.start(member, BUSY);
    machine.start(member, Program { computes: ms(1), sleeps: ms(10) });
    let other = machine.add_single_container_pod(request(100), BUSY);
    assert_near(&machine.shares([member, other], ms(10_000)), &[50.0, 50.0], 0.5);
    let longest = machine.programs.iter().map(|program| program.longest_wait).max();
    assert!(longest.is_some_and(|longest| longest < ms(20)), "{longest:?}");
}

/// An operation on a run queue.
#[derive(Clone, Debug)]
enum Step {
    AddPod(CpuShare),
    Add(usize, CpuShare),
    Remove(usize),
    RemovePod(usize),
    Change(usize, CpuShare),
    ChangePod(usize, CpuShare),
    Wait(usize),
    Next,
    Spend(usize, Duration),
    Pass(Duration),
}

fn share() -> impl Strategy<Value = CpuShare> {
    let millis = || prop_oneof![Just(0), 1..50_u64, 50..4000_u64, Just(u64::MAX)];
    (millis(), proptest::option::of(millis())).prop_map(|(request, limit)| CpuShare { request, limit })
}

fn step() -> impl Strategy<Value = Step> {
    let time = || prop_oneof![4 => 0..3_000_000_u64, 1 => 0..400_000_000_u64].prop_map(Duration::from_nanos);
    prop_oneof![
        1 => share().prop_map(Step::AddPod),
        2 => (any::<usize>(), share()).prop_map(|(pod, share)| Step::Add(pod, share)),
        1 => any::<usize>().prop_map(Step::Remove),
        1 => any::<usize>().prop_map(Step::RemovePod),
        1 => (any::<usize>(), share()).prop_map(|(member, share)| Step::Change(member, share)),
        1 => (any::<usize>(), share()).prop_map(|(pod, share)| Step::ChangePod(pod, share)),
        8 => any::<usize>().prop_map(Step::Wait),
        8 => Just(Step::Next),
        6 => (any::<usize>(), time()).prop_map(|(member, used)| Step::Spend(member, used)),
        4 => time().prop_map(Step::Pass),
    ]
}

proptest! {
    #[test]
    fn every_waiting_task_is_scheduled_exactly_once(steps in proptest::collection::vec(step(), 1..120)) {
        let mut queue = RunQueue::default();
        let (mut now, mut tasks) = (Instant::ZERO, 0_u64);
        let (mut pods, mut members) = (Vec::new(), Vec::<(Pod, Member)>::new());
        let mut waiting = BTreeMap::<u64, Member>::new();
        for step in steps {
            match step {
                Step::AddPod(share) => pods.push(queue.add_pod(now, share)),
                Step::Add(pod, share) if !pods.is_empty() => {
                    let pod = pods[pod % pods.len()];
                    members.push((pod, queue.add(now, pod, share).expect("the pod exists")));
                }
                Step::Remove(which) if !members.is_empty() => {
                    let (_, member) = members.swap_remove(which % members.len());
                    queue.remove(member);
                    waiting.retain(|_, owner| *owner != member);
                }
                Step::RemovePod(which) if !pods.is_empty() => {
                    let gone = pods.swap_remove(which % pods.len());
                    queue.remove_pod(gone);
                    let removed: Vec<_> = members.extract_if(.., |(pod, _)| *pod == gone).map(|(_, member)| member).collect();
                    waiting.retain(|_, owner| !removed.contains(owner));
                    prop_assert_eq!(queue.add(now, gone, CpuShare::default()), None);
                }
                Step::Change(which, share) if !members.is_empty() => queue.change(now, members[which % members.len()].1, share),
                Step::ChangePod(which, share) if !pods.is_empty() => queue.change_pod(now, pods[which % pods.len()], share),
                Step::Wait(which) if !members.is_empty() => {
                    let (_, member) = members[which % members.len()];
                    tasks += 1;
                    prop_assert!(queue.wait(now, member, tasks));
                    waiting.insert(tasks, member);
                }
                Step::Next => {
                    if let Some(turn) = queue.next(now) {
                        prop_assert_eq!(waiting.remove(&turn.task), Some(turn.member));
                    } else if !waiting.is_empty() {
                        prop_assert!(queue.next_wake().is_some_and(|wake| wake > now), "{:?} wait for nothing", waiting);
                    }
                }
                Step::Spend(which, used) if !members.is_empty() => queue.spend(now, members[which % members.len()].1, used),
                Step::Pass(time) => now = now + time,
                _ => {}
            }
        }
        // As time passes, every task is scheduled. A container with a large quota debt waits longer, but only until the
        // debt is repaid.
        for _ in 0..200_000 {
            while let Some(turn) = queue.next(now) {
                prop_assert_eq!(waiting.remove(&turn.task), Some(turn.member));
            }
            match queue.next_wake() {
                Some(wake) if !waiting.is_empty() => now = now.max(wake),
                _ => break,
            }
        }
        prop_assert!(waiting.is_empty(), "{:?}", waiting);
    }
}
