//! One test for each kind of release.

use husk_release::Side;
use husk_release::Verdict::{self, Committed, Reverted, Stuck};

use crate::site::{Address, Code, Migration, Release, Site, Workload, release, workload};

fn app(build: u32, code: Code) -> Workload {
    Workload { build, code, ..workload("app") }
}

fn gateway(build: u32, address: Address) -> Workload {
    Workload { build, polls: Some(address), ..workload("gateway") }
}

fn pair(protocol: u32) -> [Workload; 2] {
    [
        Workload { serves: Some(protocol), ..workload("server") },
        Workload { calls: Some(protocol), ..workload("client") },
    ]
}

/// Ships a release to a node that runs `old`, and lets some time pass.
fn change(old: impl Into<Vec<Workload>>, new: Release, seconds: u64) -> Site {
    let mut site = Site::running(release(old));
    site.ship(new);
    site.run(seconds);
    site
}

fn verdicts(site: &Site) -> Vec<Verdict> {
    site.verdicts.iter().map(|(verdict, _)| *verdict).collect()
}

#[test]
fn first_release_needs_ten_seconds_and_the_next_a_minute() {
    let mut site = Site::running(release([app(1, Code::Works)]));
    assert_eq!(site.verdicts, [(Committed, 10)]);

    site.ship(release([app(2, Code::Works)]));
    site.run(900);
    assert_eq!((site.verdicts, site.switches), (vec![(Committed, 60)], 0));
}

#[test]
fn crash_at_the_start_is_undone_at_the_third_exit() {
    let site = change([app(1, Code::Works)], release([app(2, Code::CrashesAfter(1))]), 600);
    assert_eq!((site.first_return, verdicts(&site), site.switches), (Some(13), vec![Reverted], 1));
}

#[test]
fn comparison_waits_for_a_pod_that_stops_slowly() {
    let mut site = Site::running(release([gateway(1, Address::Right)]));
    site.stop_time = 30;
    site.ship(release([gateway(2, Address::WrongHost)]));
    site.run(300);
    assert_eq!((verdicts(&site), site.switches), (vec![Reverted], 1));
}

#[test]
fn reverted_release_gets_three_more_trials() {
    let site = change([app(1, Code::Works)], release([app(2, Code::CrashesAfter(25))]), 5 * 86_400);
    assert_eq!((verdicts(&site), site.switches), (vec![Reverted], 7));
}

#[test]
fn crashing_first_release_stays_stuck() {
    let mut site = Site::default();
    site.ship(release([app(1, Code::CrashesAfter(25))]));
    site.run(7200);
    assert_eq!(verdicts(&site), [Committed, Stuck]);
}

#[test]
fn mistake_outside_the_pods_is_undone() {
    let wrong_service = Release { has_wrong_service: true, ..release(pair(1)) };
    for new in [wrong_service, release([pair(1)[1].clone()])] {
        let site = change(pair(1), new, 900);
        assert_eq!((verdicts(&site), site.side()), (vec![Reverted], Side::Previous));
    }
}

#[test]
fn renamed_workload_is_compared_with_its_predecessor() {
    for broken in
        [Workload { code: Code::CrashesAfter(1), ..gateway(2, Address::Right) }, gateway(2, Address::WrongRegister)]
    {
        let site = change([gateway(1, Address::Right)], release([Workload { name: "poller", ..broken }]), 900);
        assert_eq!(verdicts(&site), [Reverted]);
    }
}

#[test]
fn clock_starts_after_jobs_and_startup_probes() {
    let [server, client] = pair(2);
    let site = change(pair(1), release([Workload { startup: 150, ..server }, client]), 900);
    assert_eq!((site.verdicts, site.switches), (vec![(Committed, 210)], 0));

    for takes in [30, 170, 1000] {
        let migration = Some(Migration { schema: 2, takes, fails: false });
        let site =
            change([app(1, Code::Works)], Release { migration, ..release([app(2, Code::NeedsSchema(2))]) }, 3000);
        assert_eq!((verdicts(&site), site.switches), (vec![Committed], 0), "{takes}");
    }
}

#[test]
fn failed_job_is_undone() {
    let migration = Some(Migration { schema: 2, takes: 5, fails: true });
    let site = change([app(1, Code::Works)], Release { migration, ..release([app(2, Code::NeedsSchema(2))]) }, 600);
    assert_eq!((site.first_return, verdicts(&site)), (Some(5), vec![Reverted]));
}

#[test]
fn earlier_failure_of_an_unchanged_pod_is_excused() {
    for neighbour in [gateway(1, Address::WrongHost), Workload { code: Code::CrashesAfter(2), ..workload("other") }] {
        let site = change([neighbour.clone(), app(1, Code::Works)], release([neighbour, app(2, Code::Works)]), 86_400);
        assert_eq!((site.verdicts, site.switches), (vec![(Committed, 60)], 0));
    }
}

#[test]
fn outage_neither_reverts_a_good_release_nor_commits_a_bad_one() {
    let cases = [(Address::Right, Committed), (Address::WrongRegister, Reverted), (Address::WrongHost, Reverted)];
    for ((address, verdict), head_start) in cases.into_iter().flat_map(|case| [(case, 0), (case, 20)]) {
        let mut site = Site::running(release([gateway(1, Address::Right)]));
        site.is_meter_off = true;
        site.run(head_start);
        site.ship(release([gateway(2, address)]));
        site.run(200);
        site.is_meter_off = false;
        site.run(1200);
        assert_eq!(verdicts(&site), [verdict], "{address:?} {head_start}");
    }
}

#[test]
fn outage_after_the_commit_restarts_nothing() {
    let mut site = change([gateway(1, Address::Right)], release([gateway(2, Address::Right)]), 100);
    site.is_meter_off = true;
    site.run(86_400);
    assert_eq!((verdicts(&site), site.switches), (vec![Committed], 0));
}

#[test]
fn comparisons_end_although_an_outage_does_not() {
    let mut site = Site::running(release([gateway(1, Address::Right)]));
    site.is_meter_off = true;
    site.run(20);
    site.ship(release([gateway(2, Address::Right)]));
    site.run(60 * 86_400);
    assert_eq!((verdicts(&site), site.switches, site.side()), (vec![Committed], 40, Side::Current));
}

#[test]
fn added_duty_that_fails_is_stuck_without_a_comparison() {
    let mut site = Site::running(release([app(1, Code::Works)]));
    site.is_meter_off = true;
    site.ship(release([app(1, Code::Works), gateway(1, Address::Right)]));
    site.run(3000);
    site.is_meter_off = false;
    site.run(100);
    assert_eq!((verdicts(&site), site.switches), (vec![Stuck, Committed], 0));
}

#[test]
fn code_that_fails_after_the_commit_is_compared() {
    let mut site = change([app(1, Code::Works)], release([app(2, Code::StartsOnce)]), 100);
    site.cut_power();
    site.run(90);
    assert_eq!((verdicts(&site), site.side()), (vec![Committed, Reverted], Side::Previous));
}

#[test]
fn release_is_stuck_within_a_minute_if_neither_works() {
    let site = change([app(1, Code::StartsOnce)], release([app(2, Code::CrashesAfter(1))]), 60);
    assert_eq!((verdicts(&site), site.side()), (vec![Stuck], Side::Current));
}

#[test]
fn second_bad_release_returns_to_the_last_good_one() {
    let mut site = change([app(1, Code::Works)], release([app(2, Code::NeverReady)]), 30);
    site.ship(release([app(3, Code::CrashesAfter(1))]));
    site.run(100);
    assert_eq!(site.release_that_runs().workloads[0].build, 1);
}

#[test]
fn release_that_keeps_restarting_the_node_is_undone_for_good() {
    let mut site = change([app(1, Code::Works)], release([app(2, Code::Works)]), 5);
    for _ in 0..8 {
        site.cut_power();
        site.run(5);
    }
    site.run(5 * 86_400);
    assert_eq!((verdicts(&site), site.side()), (vec![Reverted], Side::Previous));
}

#[test]
fn rollback_lasts_until_the_next_command() {
    let mut site = change([app(1, Code::Works)], release([app(2, Code::Works)]), 100);
    site.trial.roll_back();
    site.cut_power();
    site.run(5 * 86_400);
    assert_eq!((site.verdict(), site.side()), (Reverted, Side::Previous));

    site.trial.repeat();
    site.cut_power();
    site.run(100);
    assert_eq!((site.verdict(), site.side()), (Committed, Side::Current));
}
