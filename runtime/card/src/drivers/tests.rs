use super::*;

fn node(name: &str, compatible: &str, properties: &[(&str, &[u32])], children: Vec<Node>) -> Node {
    let mut node = Node { name: name.into(), properties: Vec::new(), children };
    if !compatible.is_empty() {
        node.set("compatible", format!("{compatible} ").replace(' ', "\0").into_bytes());
    }

    for (name, cells) in properties {
        node.set(name, cells.iter().flat_map(|cell| cell.to_be_bytes()).collect());
    }
    node
}

/// Returns a board whose SD slot is powered by a chip on I2C, which needs the clock that it supplies.
fn board() -> DeviceTree {
    let regulator = node("ldo", "", &[("phandle", &[2])], vec![]);
    let port = node("port@1", "", &[("reset-gpios", &[0, 4, 1])], vec![]);
    let mut unused = node("sata@0", "sata", &[], vec![]);
    unused.set("status", b"disabled\0".into());

    let devices = vec![
        node("clock", "clock syscon", &[("phandle", &[1]), ("#clock-cells", &[1]), ("vdd-supply", &[2])], vec![]),
        // The clock's argument equals the phandle of the sensor.
        node("i2c@0", "i2c", &[("clocks", &[1, 3])], vec![node("pmic@30", "pmic", &[], vec![regulator])]),
        node("gpio@0", "gpio", &[("phandle", &[4]), ("#gpio-cells", &[1])], vec![]),
        node("mmc@0", "newer-mmc mmc", &[("bus-width", &[8])], vec![]),
        node("mmc@1", "mmc", &[("vmmc-supply", &[2])], vec![]),
        node("ethernet@0", "mac", &[], vec![port]),
        node("watchdog@0", "wdt", &[], vec![]),
        node("tmu@0", "tmu", &[("phandle", &[3])], vec![]),
        unused,
    ];
    let zone = node("cpu-thermal", "", &[("thermal-sensors", &[3])], vec![]);

    let mut tree = DeviceTree::default();
    tree.root.children = vec![node("soc", "simple-bus", &[], devices), zone];
    tree
}

fn drivers_without(absent: &str) -> Drivers {
    let names = "clock syscon i2c pmic gpio mmc mac wdt tmu".split(' ').filter(|name| *name != absent);
    names.fold(Drivers::default(), |drivers, name| drivers.with_modules(&format!("alias of:N*T*C{name} module\n")))
}

fn failures(early: &Drivers, all: &Drivers) -> Vec<(Role, String)> {
    let devices = board().check(early, all).into_iter();
    devices.flat_map(|Device { role, missing, .. }| missing.into_iter().map(move |name| (role, name))).collect()
}

#[test]
fn missing_driver_fails_only_its_consumers() {
    for (absent, role) in [
        ("pmic", Role::Sd),
        ("i2c", Role::Sd),
        ("clock", Role::Sd),
        ("gpio", Role::Ethernet),
        ("wdt", Role::Watchdog),
        ("tmu", Role::ThermalSensor),
    ] {
        let drivers = drivers_without(absent);
        assert_eq!(failures(&drivers, &drivers), [(role, absent.to_owned())]);
    }
}

#[test]
fn only_disks_need_early_drivers() {
    let all = drivers_without("");
    assert_eq!(failures(&drivers_without("mac"), &all), []);
    assert_eq!(failures(&drivers_without("mmc"), &all), [(Role::Emmc, "newer-mmc".into()), (Role::Sd, "mmc".into())]);
}

#[test]
fn strings_outside_match_tables_are_not_drivers() {
    let image = [&b"a,quirk\0"[..], &[0; 64], b"a,clock\0", &[0; 192], b"a,message\0next", &[0; 200]].concat();
    assert_eq!(Vec::from_iter(Drivers::built_in(&image).0), ["a,clock"]);
}

#[test]
fn device_needs_the_firmware_of_its_suppliers() {
    let mut tree = board();
    for (index, files) in [(2, "gpio.bin\0"), (5, "a.elf\0b.elf\0"), (8, "disabled.bin\0")] {
        tree.root.children[0].children[index].set("firmware-name", files.into());
    }

    let drivers = drivers_without("");
    for Device { role, firmware, .. } in tree.check(&drivers, &drivers) {
        assert_eq!(
            Vec::from_iter(firmware).join(" "),
            if role == Role::Ethernet { "a.elf b.elf gpio.bin" } else { "" }
        );
    }
}
