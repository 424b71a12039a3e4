//! Sources of test cases: a directory of JSON Lines files, or the packed copy in this package.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use anyhow::Context;
use flate2::{Compression, GzBuilder};
use serde::Deserialize;
use serde_json::Value;

/// One input and upstream's output for it.
#[derive(Clone, Debug, Deserialize)]
pub struct Case {
    /// Identifier that is unique within the family.
    pub id: String,
    /// Input to the function under test.
    #[serde(rename = "in", default)]
    pub input: Value,
    /// Upstream's output.
    #[serde(default)]
    pub out: Value,
}

/// Location from which cases are read.
#[derive(Clone, Debug)]
pub enum Source {
    /// `tests/vectors/*.json.gz`.
    Packed,
    /// A directory with `FAMILY.json` files.
    Directory(PathBuf),
}

impl Source {
    /// Returns all cases of a family.
    ///
    /// # Errors
    /// Fails if the file is missing or malformed. The error names the file.
    pub fn cases(&self, family: &str) -> anyhow::Result<Vec<Case>> {
        let path = match self {
            Self::Packed => packed(family),
            Self::Directory(dir) => dir.join(format!("{family}.json")),
        };
        let file = File::open(&path)
            .with_context(|| format!("cannot open the cases of family {family}: {}", path.display()))?;
        let text: Box<dyn Read> = match self {
            Self::Packed => Box::new(flate2::read::GzDecoder::new(file)),
            Self::Directory(_) => Box::new(file),
        };
        let mut cases = Vec::new();
        for (number, line) in BufReader::new(text).lines().enumerate() {
            let at = || format!("{} line {}", path.display(), number + 1);
            cases.push(serde_json::from_str(&line.with_context(at)?).with_context(at)?);
        }
        Ok(cases)
    }
}

/// Copies a family from a directory into this package and compresses it. The output is deterministic.
///
/// # Errors
/// Fails if the family cannot be read or the copy cannot be written.
pub fn pack(family: &str, dir: &Path) -> anyhow::Result<()> {
    let path = dir.join(format!("{family}.json"));
    let text = fs::read(&path).with_context(|| path.display().to_string())?;
    let file = BufWriter::new(File::create(packed(family))?);
    let mut gzip = GzBuilder::new().mtime(0).write(file, Compression::best());
    gzip.write_all(&text)?;
    gzip.finish()?.flush()?;
    Ok(())
}

/// Returns the directory of the packed copies.
pub(super) fn packed_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("vectors")
}

fn packed(family: &str) -> PathBuf {
    packed_dir().join(format!("{family}.json.gz"))
}
