//! `modbus read`, `scan` and `trace` beside a running poller.

use std::process::Output;

use husk_test_support::world::World;

use crate::modbus::site::{Site, example_with};

/// Runs `modbus` in the poller's container.
fn exec(world: &World, arguments: &str) -> Output {
    world.husk(&["exec", "modbus", "--", "modbus"]).args(arguments.split(' ')).output().expect("starts")
}

fn until_printed(site: &mut Site, arguments: &str, text: &str) -> String {
    site.world
        .until(text, |world| String::from_utf8(exec(world, arguments).stdout).ok().filter(|all| all.contains(text)))
}

#[test]
fn subcommands_share_the_bus_with_the_poller() {
    let Some(mut site) = Site::start() else { return };
    site.apply(&example_with("{name: OUTPUT, value: stdout}"));
    site.until_logged(r#""voltage":230.1"#);

    let table = until_printed(&mut site, "read meter input 4", "input 4-7: d687 0012");
    let row = table.lines().find(|line| line.starts_with("uint32")).expect("a row");
    assert_eq!(row.split_whitespace().nth(2), Some("1234567"), "{table}");

    // Only two registers remain at this address.
    until_printed(&mut site, "read tcp:boiler holding 103", "holding 103-104: 0000 0000");
    let refused = exec(&site.world, "read boiler holding 40101 --timeout 60s");
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && error.contains("exception 2") && error.contains("`address: 100`"), "{error}");

    let units = until_printed(&mut site, "scan serial:rs485 --units 1-3", "unit 1 (meter): responds");
    assert!(!units.contains("unit 2: responds"), "{units}");

    let frames = until_printed(&mut site, "trace meter --for 2s", "> 01 04 00 00 00 06 70 08 (input 0-5)");
    assert!(!frames.contains("boiler"), "{frames}");
    site.until_page("/metrics", r#"modbus_requests_total{device="boiler",result="exception"} 0"#);
}
