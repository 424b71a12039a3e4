//! Truncation of termination messages.

use husk_core::termination_message::{from_file, from_log, join};

// spec: STATE-06
// spec: EDGE-25
#[test]
fn edge_25_file_tail_is_kept_at_char_boundary() {
    assert_eq!(from_file(b"well\n"), "well\n");
    assert_eq!(from_file(b""), "");
    let long = "x".repeat(5000) + "end";
    let kept = from_file(long.as_bytes());
    assert!(kept.len() == 4096 && kept.ends_with("xend"));
    // 4,096 is not a multiple of three, so the first byte read is the last byte of a character.
    let wide = "\u{20ac}".repeat(2000);
    let read = &wide.as_bytes()[wide.len() - 4096..];
    assert_eq!(from_file(read), "\u{20ac}".repeat(1365));
}

// spec: STATE-06
#[test]
fn invalid_utf8_is_replaced_and_truncated() {
    assert_eq!(from_file(b"a\xff\xfeb"), "a\u{fffd}\u{fffd}b");
    let binary = from_file(&[0xff; 4096]);
    assert_eq!(binary, "\u{fffd}".repeat(1365));
}

// spec: STATE-06
// spec: EDGE-25
#[test]
fn edge_25_log_tail_is_80_lines_or_2048_bytes() {
    let lines = |count: usize, width: usize| -> Vec<String> { (0..count).map(|n| format!("{n:0width$}\n")).collect() };
    let message = |lines: &[String]| from_log(lines.iter().map(String::as_str));
    assert_eq!(message(&lines(81, 5)), lines(81, 5)[1..].concat());
    let wide = lines(80, 50).concat();
    assert_eq!(message(&lines(80, 50)), wide[wide.len() - 2048..]);
    assert_eq!(message(&["\u{20ac}".repeat(1000)]), "\u{20ac}".repeat(682));
    assert_eq!(message(&[]), "");
}

// spec: STATE-06
#[test]
fn runtime_message_comes_first() {
    assert_eq!(join("unreachable", "goodbye"), "unreachable: goodbye");
    assert_eq!(join("", "goodbye"), "goodbye");
    assert_eq!(join("unreachable", ""), "unreachable");
}
