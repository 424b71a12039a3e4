//! Tests of named time zones. The reference is busybox, which uses the C library and the machine's tzdata.

use std::fs;
use std::path::Path;
use std::process::Command;

use husk_prerequisites::{BUSYBOX, TZDATA, find_program};

use crate::common::{check, toolbox};

const ZONEINFO: &str = "/usr/share/zoneinfo";

/// Returns the file of a zone, or reports the test as skipped.
fn zone_file(name: &str) -> Option<Vec<u8>> {
    TZDATA.check_some(fs::read(Path::new(ZONEINFO).join(name)).ok())
}

#[test]
fn names_work_without_files() {
    let cases = [
        ("date -d @1711846799 '+%T %Z'; date -d @1711846800 '+%T %Z'", "01:59:59 CET\n03:00:00 CEST\n"),
        ("date -d '2024-07-01 12:00' +%s; date -u -d @0 +%H", "1719828000\n00\n"),
        ("date -d '2024-03-31 02:30' +%T; date -d '2024-10-27 02:30' +%Z", "03:30:00\nCET\n"),
        ("touch -d '2024-07-01 12:00' f; stat -c '%Y %y' f", "1719828000 2024-07-01 12:00:00.000000000 +0200\n"),
        ("touch -d @1719828000 f; ls -l --full-time f | grep -o '2024.*'", "2024-07-01 12:00:00 +0200 f\n"),
        ("touch -d @1719828000 f; tar c f | tar tv | grep -o '2024.*'", "2024-07-01 12:00:00 f\n"),
        ("awk 'BEGIN { print strftime(\"%H\", 1719828000), mktime(\"2024 7 1 12 0 0\") }'", "12 1719828000\n"),
        ("date -d @0 +%z; TZ=:Asia/Kathmandu date -d @1719828000 +%z; TZ= date +%Z", "+0100\n+0545\nUTC\n"),
        ("TZ=Australia/Sydney date -d @1704067200 +%Z", "AEDT\n"),
    ];
    for (script, output) in cases {
        check(&[(&format!("export TZDIR=/nonexistent TZ=Europe/Berlin; {script}"), output, 0)]);
    }
}

#[test]
fn every_built_in_rule_is_valid() {
    let table = include_str!("../../../runtime/api/src/schedule/zones.txt");
    let rows: Vec<_> = table.lines().skip(1).map(|line| line.split_once(' ').unwrap()).collect();
    let script = "export TZDIR=/nonexistent; while read -r zone; do TZ=$zone date -d @1720000000 +%Z%z || exit; done";
    let offsets = |zones: Vec<&str>| toolbox(Path::new("/"), &["sh", "-c", script], &(zones.join("\n") + "\n")).stdout;

    let by_name = offsets(rows.iter().flat_map(|(_, names)| names.split(' ')).collect());
    let by_rule = offsets(rows.iter().flat_map(|(rule, names)| names.split(' ').map(|_| *rule)).collect());
    assert_eq!(by_name, by_rule);
    assert_eq!(by_name.lines().count(), rows.iter().map(|(_, names)| names.split(' ').count()).sum());
}

#[test]
fn files_and_unknown_names_match_busybox() {
    let Some(busybox) = BUSYBOX.check_some(find_program("busybox")) else { return };
    let Some(_) = zone_file("Europe/Berlin") else { return };

    // About every 100 days from 1890 to 2050, which covers the time before the first change and after the last.
    let program = r#"BEGIN {
        for (t = -2524521600; t < 2524608000; t += 8643600) print strftime("%F %T %Z %z", t)
        for (year = 1975; year < 2037; year++) print mktime(year " 1 15 12 0 0"), mktime(year " 7 15 12 0 0")
    }"#;
    let zones = "Europe/Berlin :Europe/Dublin America/Sao_Paulo Pacific/Apia Australia/Lord_Howe Africa/Casablanca \
                 Asia/Kathmandu Etc/GMT+5 UTC /usr/share/zoneinfo/Europe/Moscow Mars/Base europe/berlin Europe";
    for zone in zones.split(' ') {
        let expected = Command::new(&busybox).args(["awk", program]).env_clear().env("TZ", zone).output().unwrap();
        let actual = toolbox(Path::new("/"), &["env", &format!("TZ={zone}"), "awk", program], "");

        let expected = String::from_utf8(expected.stdout).unwrap();
        assert_eq!(actual.stdout.lines().count(), expected.lines().count(), "{zone}: {}", actual.stderr);
        assert_eq!(actual.stdout.lines().zip(expected.lines()).find(|(ours, theirs)| ours != theirs), None, "{zone}");
    }
}

#[test]
fn damaged_file_falls_back_to_the_built_in_rule() {
    let Some(tokyo) = zone_file("Asia/Tokyo") else { return };
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("Europe")).unwrap();
    let zone_with = |bytes: &[u8]| {
        fs::write(dir.path().join("Europe/Berlin"), bytes).unwrap();
        let run = toolbox(dir.path(), &["sh", "-c", "TZDIR=$PWD TZ=Europe/Berlin date -d @0 +%Z"], "");
        assert_eq!(run.code, Some(0), "{run:?}");
        run.stdout
    };

    assert_eq!(zone_with(&tokyo), "JST\n");
    for at in 0..tokyo.len() {
        assert_eq!(zone_with(&tokyo[..at]), "CET\n", "cut at {at}");

        let mut changed = tokyo.clone();
        changed[at] ^= 0x7f;
        zone_with(&changed);
    }
    check(&[("TZ=/dev/zero date +%Z", "UTC\n", 0)]);
}
