//! Formats the licence notices of an artefact as plain text.

use std::collections::HashMap;
use std::io::Write as _;

use anyhow::Result;
use flate2::Compression;
use flate2::write::GzEncoder;

use super::Inventory;

const INTRODUCTION: &str = "\
This file lists each component with its licence and the origin of its source code. The numbers in
brackets refer to the texts after the list. A text that several components share appears once.
";

/// The list of components, and each distinct text that it refers to.
pub(super) struct Notices {
    list: String,
    texts: String,
}

impl Notices {
    pub(super) fn to_text(&self) -> String {
        format!("{}{}", self.list, self.texts)
    }

    /// Returns the text as a gzip file. The licence texts are a member of their own, so that a new version number in
    /// the list does not make them part of a delta.
    pub(super) fn compress(&self) -> Result<Vec<u8>> {
        let mut file = Vec::new();
        for part in [&self.list, &self.texts] {
            let mut member = GzEncoder::new(&mut file, Compression::default());
            member.write_all(part.as_bytes())?;
            member.finish()?;
        }
        Ok(file)
    }
}

/// Returns the notices for all components of an inventory.
pub(super) fn render(inventory: &Inventory) -> Notices {
    let mut lines = vec![format!("Licence notices for {} {}\n\n{INTRODUCTION}", inventory.name, inventory.version)];
    let mut numbers = HashMap::new();
    let mut bodies = Vec::new();
    for component in inventory.components.values() {
        lines.push(format!("{} {}", component.name, component.version).trim_end().to_owned());
        lines.extend(component.license.iter().map(|license| format!("  Licence: {license}")));
        lines.push(format!("  Source: {}", component.origin));

        for text in &component.texts {
            // Copies of a licence often differ only in their indentation and line breaks.
            let words: Vec<_> = text.body.split_whitespace().collect();
            let number = numbers.entry(words).or_insert_with(|| {
                bodies.push(text.body.trim_start_matches('\n').trim_end());
                bodies.len()
            });
            lines.push(format!("  [{number}] {}", text.title));
        }
        lines.push(String::new());
    }

    let texts = bodies.iter().zip(1..).map(|(body, number)| format!("\n{:=^80}\n\n{body}\n", format!(" [{number}] ")));
    Notices { list: lines.join("\n"), texts: texts.collect() }
}
