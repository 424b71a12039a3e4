//! Checks the documents for programs of this repository.

use flate2::read::MultiGzDecoder;
use serde_json::Value;

use super::*;
use crate::run::{output, root};

fn husk(features: Features) -> Inventory {
    let host = output(std::process::Command::new("rustc").args(["--print", "host-tuple"])).expect("a compiler");
    let mut inventory = Inventory::new(Kind::Application, "husk", "1.2.3");
    let program = Program { package: "husk", features };
    inventory.add_programs(&root().join("Cargo.toml"), &host, &[program]).expect("the crates");
    inventory
}

fn has(inventory: &Inventory, name: &str) -> bool {
    inventory.components.values().any(|component| component.name == name)
}

#[test]
fn only_linked_crates_are_listed() {
    let inventory = husk(Features::Only("terse"));
    assert!(has(&inventory, "wasmtime"));

    // A disabled feature, a macro, a build dependency, another platform, and the built-in guests.
    for name in ["ratatui", "serde_derive", "cc", "windows-sys", "toolbox", "wasi-libc"] {
        assert!(!has(&inventory, name), "{name}");
    }
}

#[test]
fn default_build_lists_guests_and_a_text_for_everything() {
    let mut inventory = husk(Features::Default);
    inventory.add_rust().expect("the standard library");
    for name in ["cranelift-codegen", "toolbox", "wasi-libc", "rust-std"] {
        assert!(has(&inventory, name), "{name}");
    }
    for (id, component) in &inventory.components {
        assert!(component.texts.iter().any(|text| text.body.len() > 500), "{id} has no licence text");
        assert!(component.dependencies.iter().all(|it| inventory.components.contains_key(it)), "{id}");
    }

    let documents = inventory.render().expect("documents");
    let checkout = root().display().to_string();
    assert!(!documents.sbom.contains(&checkout) && !documents.notices.to_text().contains(&checkout));
}

#[test]
fn shared_text_appears_once() {
    let mut inventory = Inventory::new(Kind::Firmware, "board", "1.0.0");
    for (name, body) in [("a", "Some terms."), ("b", "  Some\nterms.\n"), ("c", "Other terms.")] {
        let texts = vec![Text { title: "LICENSE".into(), body: body.into() }];
        inventory.add(Component { name: name.into(), texts, ..Component::default() });
    }

    let notices = notices::render(&inventory).to_text();
    assert_eq!(notices.matches("Some").count(), 1);
    assert_eq!(notices.matches("[1] LICENSE").count(), 2);
    assert!(notices.contains("[2] LICENSE") && notices.contains("Other terms."), "{notices}");
}

#[test]
fn sbom_depends_only_on_content_and_date() {
    let render = |module: &str| -> Value {
        let mut inventory = Inventory::new(Kind::Firmware, "board", "1.0.0");
        inventory.add_kernel_module(module).expect("a licence");
        serde_json::from_str(&cyclonedx::render(&inventory, source_date::EARLIEST).expect("an SBOM")).expect("JSON")
    };

    let document = render("a");
    assert_eq!(document, render("a"));
    assert_ne!(document["serialNumber"], render("b")["serialNumber"]);
    assert_eq!(document["metadata"]["timestamp"], "2026-01-01T00:00:00Z");
    assert_eq!(document["components"][0]["licenses"][0]["expression"], "GPL-2.0-only");
}

#[test]
fn common_licenses_are_included_in_full() {
    let body = "See `/usr/share/common-licenses/GPL-2'. Also /usr/share/common-licenses/LGPL-2.1.".into();
    let texts = licenses::with_common_licenses(Text { title: "copyright".into(), body }).expect("texts");

    let titles: Vec<_> = texts.iter().map(|text| text.title.as_str()).collect();
    assert_eq!(titles, ["copyright", "GPL-2.0-only", "LGPL-2.1-only"]);
    assert!(texts[1].body.contains("NO WARRANTY"));
}

#[test]
fn new_version_keeps_the_compressed_texts() {
    let compress = |version: &str| {
        let mut inventory = Inventory::new(Kind::Firmware, "board", version);
        inventory.add_kernel_module("module").expect("a licence");
        let notices = notices::render(&inventory);

        let file = notices.compress().expect("compressed");
        assert_eq!(std::io::read_to_string(MultiGzDecoder::new(&file[..])).expect("gzip"), notices.to_text());
        file
    };

    let old = compress("1.0.0");
    assert!(compress("1.10.0").ends_with(&old[500..]));
}
