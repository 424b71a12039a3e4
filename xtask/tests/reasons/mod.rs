//! Generates `docs/reference/reasons.md`, and checks that it has exactly the reasons that the product reports.
//!
//! A reason is a plain string that reaches the API through dozens of functions and tuples, so its position does not
//! identify it. Instead, every CamelCase literal of the product must be classified: in `table` as a reason, or in
//! `others` as another word. That also catches a misspelled reason, and adds nothing to the binary.

mod others;
mod scan;
mod table;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use self::scan::Scan;
use self::table::{INTRODUCTION, SECTIONS};

const PAGE: &str = "docs/reference/reasons.md";
const UPDATE_COMMAND: &str = "HUSK_UPDATE_DOCS=1 cargo test -p xtask --test xtask reasons";

#[test]
fn page_is_up_to_date() {
    let mut page = INTRODUCTION.to_owned();
    for section in SECTIONS {
        page += &format!("\n## {}\n\n|Reason|{}|\n|---|---|\n", section.heading, section.column);
        for (reasons, text) in section.rows {
            page += &format!("|`{}`|{text}|\n", reasons.replace(' ', "`, `"));
        }
    }

    let path = repository().join(PAGE);
    if std::env::var_os("HUSK_UPDATE_DOCS").is_some_and(|value| value == "1") {
        fs::write(&path, &page).expect("the page is writable");
    }

    let stored = fs::read_to_string(&path).expect("the page is readable");
    assert!(stored == page, "{PAGE} is out of date: run `{UPDATE_COMMAND}`");
}

#[test]
fn table_matches_the_sources() {
    let words = Scan::from_product(&repository()).into_words();
    let classified = BTreeSet::from_iter(documented().chain(other_words()));

    let mut problems = Vec::new();
    for (word, file) in &words {
        if !classified.contains(word.as_str()) {
            let file = file.display();
            problems.push(format!("{file}: add `{word}` to table.rs if it is a reason, or else to others.rs"));
        }
    }
    for reason in documented().filter(|reason| !words.contains_key(*reason)) {
        problems.push(format!("nothing reports `{reason}`; remove it from table.rs"));
    }

    assert!(problems.is_empty(), "xtask/tests/reasons does not match the sources:\n{}", problems.join("\n"));
}

#[test]
fn each_word_is_listed_once() {
    let mut seen = BTreeSet::new();
    let repeated = Vec::from_iter(documented().chain(other_words()).filter(|word| !seen.insert(*word)));

    assert!(repeated.is_empty(), "{repeated:?}");
}

#[test]
fn reason_is_found_in_every_form() {
    for (source, reason) in [
        (r#"fn f() { warn("NewReason", "Some text") }"#, "NewReason"),
        (r#"fn f() { json!({"reason": "NewReason"}) }"#, "NewReason"),
        (r#"fn f() { match x { "Old" | "Older" => ("NewReason", 1) } }"#, "NewReason"),
        (r#"fn f() { x["reason"] = y.unwrap_or_else(|| "NewReason") }"#, "NewReason"),
        (r#"pub const NEW: &str = "NewReason"; fn f() { warn(NEW) }"#, "NewReason"),
        (r#"fn f() { format!("OutOf{name}") }"#, "OutOf…"),
    ] {
        assert_eq!(words_in(source), [reason], "{source}");
    }
}

#[test]
fn mention_is_not_a_report() {
    for source in [
        r#"fn f() { x == "Old" || x != "Older" || "Oldest" == x }"#,
        r#"fn f() { matches!(x, "Old" | "Older") }"#,
        r#"pub const OLD: &str = "Old";"#,
        r#"mod tests { fn f() { warn("Old") } }"#,
        "/// \"Old\"\nfn f() {}",
    ] {
        assert_eq!(words_in(source), [""; 0], "{source}");
    }
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Returns the reasons of the page.
fn documented() -> impl Iterator<Item = &'static str> {
    SECTIONS.iter().flat_map(|section| section.rows).flat_map(|row| row.0.split(' '))
}

/// Returns the CamelCase words that are not reasons.
fn other_words() -> impl Iterator<Item = &'static str> {
    others::WORDS.iter().copied().flat_map(str::split_whitespace)
}

fn words_in(source: &str) -> Vec<String> {
    let mut scan = Scan::default();
    scan.read_tokens(source.parse().expect("the example is Rust"), Path::new("example.rs"));
    scan.into_words().into_keys().collect()
}
