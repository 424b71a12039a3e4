//! `vectors [--dir DIR] [--show N] [--pack] [FAMILY…]`: runs upstream's test vectors against Husk.

#![forbid(unsafe_code)]

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::Parser;
use husk_tests::vectors::{Exclusions, FAMILIES, Source, pack, run};

/// Compare Husk's results with test vectors recorded from upstream Kubernetes.
#[derive(Parser)]
struct Options {
    /// Read FAMILY.json (JSON Lines) from this directory instead of the packed copy.
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Number of differences to print per family.
    #[arg(long, default_value_t = 3)]
    show: usize,
    /// Regenerate the packed copy from --dir first.
    #[arg(long, requires = "dir")]
    pack: bool,
    /// Families to run; all if none is given.
    families: Vec<String>,
}

fn main() -> anyhow::Result<ExitCode> {
    let options = Options::parse();
    let unknown = options.families.iter().find(|name| !FAMILIES.iter().any(|(family, _)| family == name));
    ensure!(
        unknown.is_none(),
        "unknown family {}; expected one of {}",
        unknown.map_or("", |name| name),
        family_names()
    );
    let source = options.dir.clone().map_or(Source::Packed, Source::Directory);
    let exclusions = Exclusions::load()?;
    let is_selected = |family: &str| options.families.is_empty() || options.families.iter().any(|name| name == family);

    // A panic counts as one failed case. Its backtrace would drown out the table.
    std::panic::set_hook(Box::new(|_| {}));
    println!("{:<20}{:>8}{:>8}{:>10}", "family", "passed", "failed", "excluded");
    let mut total = [0; 3];
    for (family, answer) in FAMILIES.iter().filter(|(family, _)| is_selected(family)) {
        if let (true, Some(dir)) = (options.pack, &options.dir) {
            pack(family, dir).with_context(|| format!("packing {family}"))?;
        }
        let report = run(family, *answer, &source, &exclusions)?;
        let counts = [report.passed, report.failed.len(), report.excluded];
        println!("{family:<20}{:>8}{:>8}{:>10}", counts[0], counts[1], counts[2]);
        for difference in report.failed.iter().take(options.show) {
            println!("{difference}");
        }
        total = std::array::from_fn(|n| total[n] + counts[n]);
    }
    println!("{:<20}{:>8}{:>8}{:>10}", "all", total[0], total[1], total[2]);
    Ok(if total[1] == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn family_names() -> String {
    FAMILIES.iter().map(|(family, _)| *family).collect::<Vec<_>>().join(", ")
}
