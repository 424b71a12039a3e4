//! A seeded model of a gateway that receives good and bad changes during outages and power cuts.
//!
//! [`site`] knows what each release would deliver at any time, and [`judge`] compares that with what the node delivers.
//! Neither uses the rules. Only [`agent`] does, together with a small imitation of each source of pods.

mod agent;
mod history;
mod judge;
mod site;

use std::fmt;

use self::agent::Agent;
use self::history::{Event, History};
use self::judge::Judge;
use self::site::Site;

/// Seconds of the trial's time and of its deadline, which are the defaults.
const SETTLE: u64 = 60;
const DEADLINE: u64 = 120;
/// Maximum number of failing histories that are printed.
const MAX_FAILURES: usize = 8;

/// Plays one history, and returns its first violation. `trace` gets each event and each change of the pod.
fn play(seed: u64, trace: &mut dyn FnMut(fmt::Arguments<'_>)) -> Result<(), String> {
    let history = History::draw(seed);
    trace(format_args!("{:?}, {:?}, names: {}", history.source, history.delivery, history.has_names));
    history.releases.iter().for_each(|release| trace(format_args!("{release:?}")));

    let mut traced = None;
    let mut site = Site::new(&history);
    let mut agent = Agent::new(&history);
    let mut judge = Judge::new(&history);
    let mut events = history.events.iter().peekable();

    for _ in 0..100_000 {
        while let Some((_, event)) = events.next_if(|(time, _)| *time <= site.now) {
            trace(format_args!("{:7} {event:?}", site.now));
            site.apply(*event);
            judge.note(*event, &site);
            if *event == Event::PowerCut {
                agent.restart();
            }
        }

        site.reconnect();
        agent.run(&mut site);
        site.reconnect();

        let state = site.pod.map(|pod| (pod.serial, pod.parts, pod.is_pinned, agent.status().shown));
        if std::mem::replace(&mut traced, state) != state {
            trace(format_args!("{:7}   {state:?}", site.now));
        }

        let explain = |violation| format!("seed {seed} at {} s: {violation}", site.now);
        judge.check(&site, agent.status()).map_err(explain)?;
        if site.now == history.end {
            return judge.finish(&site, agent.status()).map_err(explain);
        }

        let times = [events.peek().map(|(time, _)| *time), site.next_change(), agent.next_wake()];
        site.now = times.into_iter().flatten().fold(history.end, u64::min).max(site.now + 1);
    }
    Err(format!("seed {seed}: the node never comes to rest"))
}

fn assert_histories(seeds: std::ops::Range<u64>) {
    let failures = seeds.filter_map(|seed| Some((seed, play(seed, &mut |_| {}).err()?)));
    let failures = Vec::from_iter(failures.take(MAX_FAILURES));

    for (seed, violation) in &failures {
        let _ = play(*seed, &mut |line| println!("{line}"));
        println!("{violation}\n");
    }
    assert!(failures.is_empty(), "the histories above break a promise");
}

#[test]
fn short_histories_keep_the_promises() {
    assert_histories(0..3000);
}

#[test]
fn long_histories_keep_the_promises() {
    assert_histories(0..100_000);
}
