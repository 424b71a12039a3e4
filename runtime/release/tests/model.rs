//! Seeded histories of releases, outages and power cuts. `HUSK_SEED` selects others.

use fastrand::Rng;
use husk_release::{Side, Verdict};
use husk_test_support::random;

use crate::site::{Address, Code, Migration, Release, Site, Workload, release, workload};

#[test]
fn short_histories_end_on_a_release_that_works() {
    play_all(2_000);
}

#[test]
fn long_histories_end_on_a_release_that_works() {
    play_all(100_000);
}

fn play_all(count: u64) {
    let first = random::seed() * 1_000_000;
    let failures =
        Vec::from_iter((first..first + count).filter_map(|seed| Some(format!("seed {seed}: {}", play(seed).err()?))));
    assert!(
        failures.is_empty(),
        "{} histories fail:\n{}",
        failures.len(),
        failures[..failures.len().min(4)].join("\n")
    );
}

/// Derives a release from a good one. Returns it without and with its mistake.
fn draw(rng: &mut Rng, base: &Release, build: u32) -> (Release, Release) {
    let mut good = Release { migration: None, ..base.clone() };
    let [server, client, gateway, app] = &mut good.workloads[..] else { unreachable!("a site has four workloads") };

    if rng.u8(..3) == 0 {
        (server.serves, client.calls) = (Some(build), Some(build));
        server.startup = if rng.bool() { rng.u64(..200) } else { 0 };
    }
    if rng.bool() {
        gateway.build = build;
        gateway.name = if rng.u8(..4) == 0 { "poller" } else { "gateway" };
    }
    (app.build, app.code) = (build, Code::Works);
    if rng.u8(..4) == 0 {
        app.code = Code::NeedsSchema(build);
        good.migration = Some(Migration { schema: build, takes: rng.u64(1..400), fails: false });
    }

    let mut shipped = good.clone();
    let victim = rng.usize(..4);
    match rng.u8(..16) {
        0 | 1 => shipped.workloads[victim].code = Code::CrashesAfter(rng.u64(1..50)),
        2 => shipped.workloads[victim].code = Code::NeverReady,
        3 => shipped.workloads[2].polls = Some(Address::WrongRegister),
        4 => shipped.workloads[2].polls = Some(Address::WrongHost),
        5 => shipped.has_wrong_service = true,
        6 => drop(shipped.workloads.remove(0)),
        7 => shipped.migration = Some(Migration { schema: build, takes: rng.u64(1..100), fails: true }),
        _ => {}
    }
    (good, shipped)
}

fn play(seed: u64) -> Result<(), String> {
    let mut rng = Rng::with_seed(seed);
    let mut base = release([
        Workload { serves: Some(0), ..workload("server") },
        Workload { calls: Some(0), ..workload("client") },
        Workload { polls: Some(Address::Right), ..workload("gateway") },
        workload("app"),
    ]);
    let mut site = Site::running(base.clone());
    let mut working = vec![base.clone()];
    site.stop_time = if rng.bool() { rng.u64(..=30) } else { 0 };

    for build in 1..=rng.u32(1..=3) {
        let (good, shipped) = draw(&mut rng, &base, build);
        let is_good = good == shipped;
        if is_good {
            base = good.clone();
            working.push(good);
        }

        let mut story = format!("build {build}");
        let has_outage = rng.u8(..3) == 0;
        if has_outage && rng.bool() {
            site.is_meter_off = true;
            site.run(rng.u64(..60));
        }
        site.ship(shipped);

        let events = if has_outage { 3 } else { rng.u8(..3) };
        for event in 0..events {
            let longest = if rng.u8(..4) == 0 { 20_000 } else { 200 };
            site.run(rng.u64(1..longest));
            story += &format!(", at {}", site.now);
            match event {
                0 | 2 if has_outage => site.is_meter_off = event == 0,
                _ => site.cut_power(),
            }
        }

        let fail = |site: &Site, promise: &str| {
            Err(format!(
                "{promise}; {story}; outage: {has_outage}; {:?}\n{:?}\n{:?}",
                site.verdicts, site.diary, site.current
            ))
        };

        // A release that arrives during the trial of another one is judged by itself.
        if !has_outage && rng.u8(..4) == 0 {
            continue;
        }
        site.run(2 * 86_400);

        let was_committed = site.verdicts.iter().any(|(verdict, _)| *verdict == Verdict::Committed);
        if !is_good && was_committed && (!has_outage || site.committed_with_meter) {
            return fail(&site, "a release is committed while work fails that its predecessor does");
        } else if is_good && !has_outage && site.switches > 0 {
            return fail(&site, "a good release is interrupted");
        } else if site.switches > 50 {
            return fail(&site, "the node keeps changing between the releases");
        }

        let expected = if is_good { (Side::Current, Verdict::Committed) } else { (Side::Previous, Verdict::Reverted) };
        if (site.side(), site.verdict()) != expected || !working.contains(site.release_that_runs()) {
            return fail(&site, "the node has not settled on the latest release that works");
        }
    }
    Ok(())
}
