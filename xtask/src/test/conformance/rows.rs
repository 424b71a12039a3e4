//! Reads the conformance rows, each of which is one required pod lifecycle behaviour, and the list of rows that are
//! excluded.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};

pub(crate) const ROWS: &str = "docs/dev/rows.tsv";
pub(crate) const EXCLUSIONS: &str = "docs/dev/conformance-exclusions.txt";

/// A group of related rows.
pub(crate) struct Area {
    pub(crate) name: String,
    pub(crate) title: String,
    pub(crate) rows: Vec<Row>,
}

/// One required behaviour.
pub(crate) struct Row {
    pub(crate) id: String,
    pub(crate) tier: String,
    pub(crate) behaviour: String,
}

/// The layers that a row may require.
pub(crate) const TIERS: [&str; 3] = ["core", "agent", "api"];

pub(crate) fn read_rows(root: &Path) -> Result<Vec<Area>> {
    let file = root.join(ROWS);
    let text = fs::read_to_string(&file).with_context(|| format!("could not read {}", file.display()))?;
    let mut areas: Vec<Area> = Vec::new();
    for (number, line) in text.lines().enumerate().filter(|(_, line)| !line.starts_with('#')) {
        let location = || format!("{ROWS}:{}", number + 1);
        let [id, tier, behaviour] = line.split('\t').collect::<Vec<_>>()[..] else {
            bail!("{}: expected three tab-separated fields: id, tier, behaviour", location());
        };
        match (areas.last_mut(), id.rsplit_once('-')) {
            (_, None) if tier == "area" => {
                areas.push(Area { name: id.to_owned(), title: behaviour.to_owned(), rows: Vec::new() });
            }
            (Some(area), Some((name, _))) if area.name == name && TIERS.contains(&tier) => {
                area.rows.push(Row { id: id.to_owned(), tier: tier.to_owned(), behaviour: behaviour.to_owned() });
            }
            _ => bail!("{}: {id} must follow its area and have tier core, agent or api", location()),
        }
    }
    Ok(areas)
}

/// Returns the reason for each excluded row.
pub(crate) fn read_exclusions(root: &Path) -> Result<BTreeMap<String, String>> {
    let file = root.join(EXCLUSIONS);
    let text = fs::read_to_string(&file).with_context(|| format!("could not read {}", file.display()))?;
    let lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#'));
    let parse = |(number, line): (usize, &str)| match line.split_once(' ') {
        Some((id, reason)) if !reason.trim().is_empty() => Ok((id.to_owned(), reason.trim().to_owned())),
        _ => bail!("{EXCLUSIONS}:{}: expected a row ID and a reason", number + 1),
    };
    lines.map(parse).collect()
}
