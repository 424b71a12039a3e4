use std::fs;

use super::parse::parse;
use super::*;

/// Returns the device with these fields.
pub(crate) fn device(fields: &str) -> Rc<Device> {
    parse(&format!("devices: [{{{fields}}}]"), None).expect(fields).remove(0)
}

#[track_caller]
fn assert_rejected(text: &str, line: usize, message: &str) {
    let error = parse(text, Some(&["serial.husk.dev/bus".to_owned()])).expect_err(text);
    assert!(error.line == line && error.message.contains(message), "{text}\n{error}");
}

#[test]
fn wrong_register_is_reported_with_its_line() {
    for (fields, message) in [
        ("adress: 1", "unknown field \"adress\""),
        ("type: int16", "`address` is missing"),
        ("address: 1, address: 2", "set twice"),
        ("address: 65535, type: int32", "0 to 65534"),
        ("address: 1, type: float", "float32"),
        ("address: 1, type: string", "`count` is missing"),
        ("address: 1, bit: 3", "`type: bit`"),
        ("address: 1, type: bit, bit: 16", "0 to 15"),
        ("address: 1, type: bit, bit: 1, writable: true", "whole holding"),
        ("address: 1, table: input, writable: true", "coils"),
        ("address: 1, table: coil, type: int16", "bool"),
        ("address: 1, table: coil, scale: 2", "numbers"),
        ("address: 1, scale: 0", "cannot be 0"),
        ("address: 1, scale: nan", "a number"),
        ("address: 1, interval: 500", "with a unit"),
        ("address: 1, writable: true, min: 2, max: 1", "swap"),
        ("address: ]", "invalid syntax"),
    ] {
        let text =
            format!("devices:\n- name: a\n  tcp: plc\n  table: holding\n  registers:\n  - {{name: r, {fields}}}");
        assert_rejected(&text, 6, message);
    }
}

#[test]
fn wrong_device_is_reported_with_its_line() {
    for (fields, message) in [
        ("name: a, tcp: plc", "two devices"),
        ("name: b, serial: bus", "same bus and unit"),
        ("name: b, serial: bus, unit: 0", "1 to 255"),
        ("name: b, serial: other", "resources.limits"),
        ("name: b, serial: /dev/ttyUSB0", "serial.husk.dev/NAME"),
        ("name: b, serial: bus, tcp: plc", "exactly one"),
        ("name: b/c, tcp: plc", "letters"),
        ("name: b, tcp: 'plc:0'", "HOST:PORT"),
    ] {
        let first = "{name: a, serial: bus, registers: &list [{name: r, table: coil, address: 0}]}";
        assert_rejected(&format!("devices:\n- {first}\n- {{{fields}, registers: *list}}"), 3, message);
    }
}

#[test]
fn malformed_and_oversized_documents_are_rejected() {
    assert_rejected("devices:\n- name:\u{a0}a\n  tcp: h", 3, "no-break space in line 2");
    assert_rejected("# nothing", 1, "empty");
    assert_rejected("devices: []\n---\ndevices: []", 3, "second document");
    assert_rejected("devices: &a [*a]", 1, "alias");
    assert_rejected(&"- ".repeat(10_000), 1, "too deeply");

    let chain: String = (0..99).map(|n| format!("- &a{} [*a{n}]\n", n + 1)).collect();
    assert_rejected(&format!("- &a0 x\n{chain}"), 18, "too deeply");

    let entry = |n| format!("- {{name: d{n}, tcp: h{n}, registers: [{{name: r, table: coil, address: 0}}]}}\n");
    assert_rejected(&format!("devices:\n{}", (0..300).map(entry).collect::<String>()), 258, "256 devices");
}

#[test]
fn each_change_is_loaded_once() {
    let temporary = tempfile::NamedTempFile::new().unwrap();
    let mut file = MapFile::new(temporary.path().to_str().unwrap(), None);
    let mut change = |content: &[u8]| {
        fs::write(temporary.path(), content).unwrap();
        assert!(file.reload().is_none());
        let loaded = file.reload().expect("a change");
        assert!(file.reload().is_none());
        loaded.map_err(|error| error.to_string())
    };

    assert!(change(b"devices: []\n\0").unwrap_err().contains("line 2: found a NUL"));
    assert!(change(&vec![b'#'; 300_000]).unwrap_err().contains("256 KiB"));
    assert_eq!(change(b"\xef\xbb\xbf# \xb0C\r\ndevices: []\r\n---\r\n"), Ok(Vec::new()));
}
