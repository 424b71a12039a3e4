//! Every released subcommand and flag is still recognized.

use std::collections::BTreeSet;
use std::fs;

use husk_test_support::fixtures;
use husk_test_support::world::World;

/// Returns whether the argument parser recognizes the subcommand and the flag.
fn is_recognized(world: &World, command: &[&str], flag: &str) -> bool {
    // Nothing is executed: if the flag consumes the first `--help` as its value, the second one still prints the help.
    let output = world.husk(command).args([flag, "--help", "--help"]).output().expect("husk starts");
    let error = String::from_utf8_lossy(&output.stderr);
    let is_unknown =
        error.contains(&format!("unexpected argument '{flag}'")) || error.contains("unrecognized subcommand");
    !is_unknown
}

#[test]
fn every_released_flag_is_recognized() {
    let world = World::without_agent(&[]);
    assert!(!is_recognized(&world, &["agent"], "--no-such-flag"));
    assert!(!is_recognized(&world, &["bundle", "no-such-subcommand"], "--help"));

    let list = fs::read_to_string(fixtures::path("../v6/flags.txt")).expect("the fixture exists");
    let mut released = BTreeSet::new();
    for line in list.lines() {
        let (flags, command): (Vec<_>, Vec<_>) = line.split(' ').skip(1).partition(|word| word.starts_with('-'));
        released.extend(flags.into_iter().map(|flag| (command.clone(), flag)));
    }

    let unknown = released.iter().filter(|(command, flag)| !is_recognized(&world, command, flag));
    let missing: Vec<_> = unknown.map(|(command, flag)| format!("husk {} {flag}", command.join(" "))).collect();
    assert!(missing.is_empty(), "released subcommands or flags are no longer recognized: {missing:#?}");
}
