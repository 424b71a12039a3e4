//! Schedules and time zones of CronJobs.

use husk_api::schedule::{Schedule, built_in_time_zone, time_zone};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

fn time(text: &str) -> Timestamp {
    format!("{text}Z").parse().unwrap()
}

fn assert_runs(schedule: &str, zone: &TimeZone, after: &str, expected: &[&str]) {
    let parsed = Schedule::parse(schedule).unwrap();
    let runs = std::iter::successors(Some(time(after)), |last| parsed.next(*last, zone));
    let runs: Vec<_> = runs.skip(1).take(expected.len()).collect();
    assert_eq!(runs, expected.iter().map(|text| time(text)).collect::<Vec<_>>(), "{schedule}");
}

#[test]
fn fields_and_macros() {
    // 1 January 2026 is a Thursday.
    for (schedule, expected) in [
        ("* * * * *", ["2026-01-01T00:01", "2026-01-01T00:02"]),
        ("50/5 1-2 ? * *", ["2026-01-01T01:50", "2026-01-01T01:55"]),
        ("0 0 1 Feb,DEC *", ["2026-02-01T00:00", "2026-12-01T00:00"]),
        ("0 9 * * mon-fri/2", ["2026-01-02T09:00", "2026-01-05T09:00"]),
        ("0 0 29 2 *", ["2028-02-29T00:00", "2032-02-29T00:00"]),
        ("@yearly", ["2027-01-01T00:00", "2028-01-01T00:00"]),
        ("@monthly", ["2026-02-01T00:00", "2026-03-01T00:00"]),
        ("@weekly", ["2026-01-04T00:00", "2026-01-11T00:00"]),
        ("@midnight", ["2026-01-02T00:00", "2026-01-03T00:00"]),
        ("@hourly", ["2026-01-01T01:00", "2026-01-01T02:00"]),
        ("@every 1.5h30s", ["2026-01-01T01:30:30", "2026-01-01T03:01"]),
        ("@every 1ms", ["2026-01-01T00:00:01", "2026-01-01T00:00:02"]),
        ("CRON_TZ=Asia/Kolkata @daily", ["2026-01-01T18:30", "2026-01-02T18:30"]),
    ] {
        assert_runs(schedule, &TimeZone::UTC, "2026-01-01T00:00:00.5", &expected);
    }
}

#[test]
fn restricted_day_fields_are_alternatives() {
    let check = |schedule, expected: [&str; 2]| assert_runs(schedule, &TimeZone::UTC, "2026-01-01T00:00", &expected);
    check("0 0 3 * mon", ["2026-01-03T00:00", "2026-01-05T00:00"]);
    check("0 0 */10 * mon", ["2026-01-05T00:00", "2026-01-11T00:00"]);
    check("0 0 */1 * mon", ["2026-01-05T00:00", "2026-01-12T00:00"]);
}

#[test]
fn daylight_saving_skips_and_repeats() {
    for zone in [time_zone("Europe/Berlin").unwrap(), built_in_time_zone("Europe/Berlin").unwrap()] {
        assert_runs("30 2 * * *", &zone, "2026-03-28T00:00", &["2026-03-28T01:30", "2026-03-30T00:30"]);
        let repeated = ["2026-10-25T00:30", "2026-10-25T01:30", "2026-10-26T01:30"];
        assert_runs("30 2 * * *", &zone, "2026-10-24T12:00", &repeated);
    }
}

#[test]
fn impossible_schedules_never_fire() {
    let zone = built_in_time_zone("Europe/Berlin").unwrap();
    for text in ["0 0 30 2 *", "0 0 31 4,6 *", ", * * * *"] {
        let schedule = Schedule::parse(text).unwrap();
        assert_eq!(schedule.next(Timestamp::UNIX_EPOCH, &zone), None);
        assert_eq!(schedule.previous(Timestamp::UNIX_EPOCH, Timestamp::MAX, &zone), None);
    }
    assert_eq!(Schedule::parse("* * * * *").unwrap().next(Timestamp::MAX, &zone), None);
}

#[test]
fn previous_agrees_with_next() {
    let (zone, start) = (built_in_time_zone("Australia/Lord_Howe").unwrap(), time("2026-04-03T00:00"));
    for text in ["*/7 * * * *", "45 1 * * *", "0 0 5 * *", "@every 100m"] {
        let schedule = Schedule::parse(text).unwrap();
        for minutes in (0..5000).step_by(105) {
            let until = start + SignedDuration::from_mins(minutes);
            let runs = std::iter::successors(schedule.next(start, &zone), |last| schedule.next(*last, &zone));
            assert_eq!(schedule.previous(start, until, &zone), runs.take_while(|run| *run <= until).last(), "{text}");
        }
    }
    let latest = Schedule::parse("* * * * *").unwrap().previous(Timestamp::UNIX_EPOCH, start, &zone);
    assert_eq!(latest, Some(start));
}

#[test]
fn errors_are_upstreams() {
    for (schedule, message) in [
        ("", "empty spec string"),
        ("* * * *", "expected exactly 5 fields, found 4: [* * * *]"),
        ("60 * * * *", "end of range (60) above maximum (59): 60"),
        ("* * * * 7", "end of range (7) above maximum (6): 7"),
        ("* * 0 * *", "beginning of range (0) below minimum (1): 0"),
        ("5-1 * * * *", "beginning of range (5) beyond end of range (1): 5-1"),
        ("*/0 * * * *", "step of range should be a positive number: */0"),
        ("*/-1 * * * *", "negative number (-1) not allowed: -1"),
        ("1-2-3 * * * *", "too many hyphens: 1-2-3"),
        ("*/2/3 * * * *", "too many slashes: */2/3"),
        ("* * L * *", r#"failed to parse int from L: strconv.Atoi: parsing "L": invalid syntax"#),
        ("@reboot", "unrecognized descriptor: @reboot"),
        ("@every 1d", r#"failed to parse duration @every 1d: time: unknown unit "d" in duration "1d""#),
        ("@every 5", r#"failed to parse duration @every 5: time: missing unit in duration "5""#),
        ("@every h", r#"failed to parse duration @every h: time: invalid duration "h""#),
        ("TZ=Mars/Base @daily", "provided bad location Mars/Base: unknown time zone Mars/Base"),
        ("TZ=UTC", "expected exactly 5 fields, found 0: []"),
    ] {
        assert_eq!(Schedule::parse(schedule).unwrap_err(), message);
    }
}

#[test]
fn every_built_in_zone_loads() {
    let rows = include_str!("../src/schedule/zones.txt").lines().skip(1);
    let names: Vec<_> = rows.flat_map(|row| row.split(' ').skip(1)).collect();
    assert!(names.len() > 590);
    for name in names {
        assert!(built_in_time_zone(name).is_some(), "{name}");
    }
}

#[test]
fn other_names_are_unknown() {
    for name in ["Local", "localtime", "Europe", "europe/berlin", "Europe/../UTC", "/UTC", "tzdata"] {
        assert_eq!(time_zone(name).unwrap_err(), format!("unknown time zone {name}"));
    }
}
