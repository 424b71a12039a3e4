//! Assembles the status page from the files in `ui`: one compressed HTML document, and the Content-Security-Policy
//! that allows only its own script and style sheet.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::{env, fs};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use flate2::Compression;
use flate2::write::GzEncoder;
use sha2::{Digest as _, Sha256};

/// The JavaScript modules, each after those that it imports. They are concatenated, so their top-level names must be
/// distinct and each `import` must be on one line.
const MODULES: &[&str] =
    &["dom", "format", "api", "chart", "timeline", "log", "pods", "sections", "workloads", "overview", "pod", "main"];

/// The beginnings of the lines that the document omits: comments and imports.
const OMITTED: &[&str] = &["//", "/**", "* ", "*/", "import "];

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=ui");
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("OUT_DIR is not set"))?);

    let style = read("style.css", &[])?;
    let script = MODULES.iter().map(|name| read(&format!("{name}.js"), OMITTED)).collect::<io::Result<String>>()?;
    let page = read("index.html", &[])?
        .replace("</style>", &format!("{style}</style>"))
        .replace("</script>", &format!("{script}</script>"));
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(page.as_bytes())?;
    fs::write(out.join("page.html.gz"), encoder.finish()?)?;

    let [script, style] = [script, style].map(|text| BASE64_STANDARD.encode(Sha256::digest(text)));
    let policy = format!(
        "default-src 'none'; script-src 'sha256-{script}'; style-src 'sha256-{style}'; connect-src 'self'; \
         img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'"
    );
    fs::write(out.join("page-policy.txt"), policy)
}

/// Reads a source file, without indentation, empty lines and the lines that start with one of `omitted`.
fn read(name: &str, omitted: &[&str]) -> io::Result<String> {
    let text = fs::read_to_string(Path::new("ui").join(name));
    let text = text.map_err(|error| io::Error::new(error.kind(), format!("cannot read ui/{name}: {error}")))?;
    let is_kept =
        |line: &&str| !line.is_empty() && *line != "*" && !omitted.iter().any(|start| line.starts_with(start));
    Ok(text.lines().map(str::trim).filter(is_kept).flat_map(|line| [line, "\n"]).collect())
}
