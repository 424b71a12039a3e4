//! Finds the full texts of licences.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, anyhow};
use spdx::{Expression, ParseMode};

/// Beginnings of the names of licence files, in upper case.
const FILE_NAMES: &[&str] = &["LICENSE", "LICENCE", "UNLICENSE", "COPYING", "COPYRIGHT", "NOTICE"];
/// Directories of a crate that are not compiled into it.
const IGNORED_DIRS: &[&str] = &["benches", "examples", "target", "testdata", "tests"];

/// A licence or a copyright notice.
#[derive(Clone, Debug)]
pub(super) struct Text {
    pub(super) title: String,
    pub(super) body: String,
}

impl Text {
    pub(super) fn read(path: &Path, title: &str) -> Result<Self> {
        let bytes = fs::read(path).with_context(|| format!("cannot read the licence {}", path.display()))?;
        Ok(Self { title: title.into(), body: String::from_utf8_lossy(&bytes).replace("\r\n", "\n") })
    }
}

/// Returns the `license` of a crate as an SPDX expression. Old crates separate alternatives with a slash.
pub(super) fn normalize(license: &str) -> String {
    license.split('/').map(str::trim).collect::<Vec<_>>().join(" OR ")
}

/// Returns the standard text of each licence and exception in an SPDX expression.
pub(super) fn standard(expression: &str) -> Result<Vec<Text>> {
    let parsed = Expression::parse_mode(expression, ParseMode::LAX)
        .map_err(|error| anyhow!("`{expression}` is not an SPDX expression: {}", error.reason))?;

    let mut texts = Vec::new();
    for requirement in parsed.requirements().map(|it| &it.req) {
        let license = requirement.license.id().with_context(|| format!("`{expression}` has no standard text"))?;
        texts.push(Text { title: license.name.into(), body: license.text().into() });

        let exception = requirement.addition.as_ref().and_then(spdx::AdditionItem::id);
        texts.extend(exception.map(|it| Text { title: it.name.into(), body: it.text().into() }));
    }
    Ok(texts)
}

/// Returns the licence files of a crate, including those of code that it bundles, in the order of their paths.
pub(super) fn in_crate(dir: &Path) -> Result<Vec<Text>> {
    let mut texts = Vec::new();
    let mut pending = vec![dir.to_owned()];
    while let Some(current) = pending.pop() {
        for entry in current.read_dir().with_context(|| format!("cannot list {}", current.display()))? {
            let entry = entry?;
            let path = entry.path();
            if entry.file_type()?.is_dir() {
                let is_ignored = IGNORED_DIRS.iter().any(|name| path.ends_with(name));
                pending.extend((!is_ignored).then_some(path));
            } else if is_license(path.strip_prefix(dir)?) {
                texts.push(Text::read(&path, &path.strip_prefix(dir)?.to_string_lossy())?);
            }
        }
    }

    texts.sort_by(|a, b| a.title.cmp(&b.title));
    Ok(texts)
}

/// Returns whether a relative path is a licence file, or is in a directory such as `LICENSES`.
fn is_license(path: &Path) -> bool {
    let has_name = path.iter().any(|part| {
        let part = part.to_string_lossy().to_uppercase();
        FILE_NAMES.iter().any(|name| part.starts_with(name))
    });
    has_name && path.extension().is_none_or(|extension| extension != "rs")
}

/// Returns a Debian copyright file, and the texts in `/usr/share/common-licenses` that it only refers to.
pub(super) fn with_common_licenses(copyright: Text) -> Result<Vec<Text>> {
    let mut ids: Vec<_> = copyright.body.split("/usr/share/common-licenses/").skip(1).filter_map(common_id).collect();
    ids.sort_unstable();
    ids.dedup();

    let mut texts = vec![copyright];
    for id in ids {
        texts.extend(standard(id)?);
    }
    Ok(texts)
}

/// Returns the SPDX identifier of the common licence whose file name starts `text`.
fn common_id(text: &str) -> Option<&'static str> {
    let name = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '.').next()?;
    Some(match name.trim_end_matches('.') {
        "Apache-2.0" => "Apache-2.0",
        "Artistic" => "Artistic-1.0-Perl",
        "BSD" => "BSD-3-Clause",
        "CC0-1.0" => "CC0-1.0",
        "GFDL-1.2" => "GFDL-1.2-only",
        "GFDL" | "GFDL-1.3" => "GFDL-1.3-only",
        "GPL-1" => "GPL-1.0-only",
        "GPL-2" => "GPL-2.0-only",
        "GPL" | "GPL-3" => "GPL-3.0-only",
        "LGPL-2" => "LGPL-2.0-only",
        "LGPL-2.1" => "LGPL-2.1-only",
        "LGPL" | "LGPL-3" => "LGPL-3.0-only",
        "MPL-1.1" => "MPL-1.1",
        "MPL-2.0" => "MPL-2.0",
        _ => return None,
    })
}
