//! The libraries that compilers link into a program: Rust's standard library, libgcc and the C library.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::licenses::{self, Text};
use super::{Component, Inventory, debian, purl};
use crate::run::{output, root, rustc, sysroot_in_use};

pub(super) const GLIBC_LICENSE: &str = "LGPL-2.1-or-later";
const LIBGCC_LICENSE: &str = "GPL-3.0-or-later WITH GCC-exception-3.1";
/// The standard library includes Unicode's tables, and parts of LLVM's runtime in `compiler_builtins`.
const RUST_LICENSE: &str = "(MIT OR Apache-2.0) AND BSD-2-Clause AND Unicode-3.0 AND Apache-2.0 WITH LLVM-exception";
const WASI_LIBC_LICENSE: &str =
    "(Apache-2.0 WITH LLVM-exception OR Apache-2.0 OR MIT) AND MIT AND BSD-2-Clause AND CC0-1.0";

impl Inventory {
    /// Adds the standard library of the active compiler.
    pub(crate) fn add_rust(&mut self) -> Result<()> {
        let banner = output(rustc().arg("--version"))?;
        let version = banner.split(' ').nth(1).with_context(|| format!("`{banner}` is not a version of rustc"))?;

        let mut texts = rust_notices(&sysroot_in_use()?)?;
        texts.extend(licenses::standard(RUST_LICENSE)?);
        self.add(Component {
            name: "rust-std".into(),
            version: version.into(),
            purl: Some(purl("generic", "rust-std", version)),
            license: Some(RUST_LICENSE.into()),
            origin: "https://github.com/rust-lang/rust".into(),
            texts,
            ..Component::default()
        });
        Ok(())
    }

    /// Adds the runtime library of a C compiler.
    pub(crate) fn add_libgcc(&mut self, gcc: &str) -> Result<()> {
        let version = output(Command::new(gcc).arg("-dumpfullversion"))?;
        self.add_installed(gcc, "libgcc.a", gnu_library("libgcc", &version, LIBGCC_LICENSE)?)
    }

    /// Adds the static glibc that a C compiler links by default.
    pub(crate) fn add_glibc(&mut self, gcc: &str) -> Result<()> {
        let macros = output(Command::new(gcc).args(["-E", "-dM", "-include", "features.h", "-xc", "/dev/null"]))?;
        let number = |name: &str| {
            let value = macros.lines().find_map(|line| line.strip_prefix(&format!("#define {name} ")));
            value.with_context(|| format!("{gcc} does not use glibc; build on a system that does"))
        };

        let version = format!("{}.{}", number("__GLIBC__")?, number("__GLIBC_MINOR__")?);
        self.add_installed(gcc, "libc.a", gnu_library("glibc", &version, GLIBC_LICENSE)?)
    }

    /// Adds a compiler's library as the package that installed it, or as `generic` on a system without dpkg.
    fn add_installed(&mut self, gcc: &str, file: &str, generic: Component) -> Result<()> {
        let path = output(Command::new(gcc).arg(format!("-print-file-name={file}")))?;
        self.add(match debian::installed(Path::new(&path))? {
            Some(mut package) => {
                package.texts.extend(generic.texts);
                Component { license: generic.license, ..package }
            }
            None => generic,
        });
        Ok(())
    }

    /// Adds the C library of Wasm guests. Rust's WASI targets include it without its version and its notices.
    pub(super) fn add_wasi_libc(&mut self) -> Result<()> {
        let mut texts = vec![Text::read(&root().join("packaging/licenses/wasi-libc.txt"), "copyright")?];
        texts.extend(licenses::standard(WASI_LIBC_LICENSE)?);
        self.add(Component {
            name: "wasi-libc".into(),
            license: Some(WASI_LIBC_LICENSE.into()),
            origin: "https://github.com/WebAssembly/wasi-libc".into(),
            texts,
            ..Component::default()
        });
        Ok(())
    }
}

fn gnu_library(name: &str, version: &str, license: &str) -> Result<Component> {
    Ok(Component {
        name: name.into(),
        version: version.into(),
        purl: Some(purl("generic", name, version)),
        license: Some(license.into()),
        origin: "the GNU project".into(),
        texts: licenses::standard(license)?,
        ..Component::default()
    })
}

/// Returns the notices that a toolchain has for its standard library and the crates in it.
fn rust_notices(sysroot: &Path) -> Result<Vec<Text>> {
    if let Ok(page) = Text::read(&sysroot.join("share/doc/rust/COPYRIGHT-library.html"), "") {
        return Ok(split_page(&page.body));
    }

    let packaged = debian::installed(&sysroot.join("bin/rustc"))?.map(|package| package.texts);
    packaged.filter(|texts| !texts.is_empty()).with_context(|| {
        format!("{}: the Rust toolchain has no copyright notices; use one from rustup or Debian", sysroot.display())
    })
}

/// Splits Rust's copyright page into its prose and its licence texts, most of which are duplicates.
fn split_page(html: &str) -> Vec<Text> {
    let mut texts = Vec::new();
    let mut prose = String::new();
    let mut heading = String::new();
    for part in html.split("</pre>") {
        let (before, license) = part.split_once("<pre>").unwrap_or((part, ""));
        prose += &plain_text(before);
        if let Some((_, rest)) = before.rsplit_once("<h3>") {
            heading = plain_text(rest.split("</h3>").next().unwrap_or_default()).trim_start_matches(['📦', ' ']).into();
        }
        texts.extend((!license.is_empty()).then(|| Text { title: heading.clone(), body: plain_text(license) }));
    }

    let lines: Vec<_> = prose.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    texts.insert(0, Text { title: "COPYRIGHT-library".into(), body: lines.join("\n") });
    texts
}

/// Removes the tags from HTML, and decodes the entities that Rust's copyright page uses.
fn plain_text(html: &str) -> String {
    const ENTITIES: [(&str, &str); 5] =
        [("&#34;", "\""), ("&#39;", "'"), ("&#60;", "<"), ("&#62;", ">"), ("&#38;", "&")];
    let text: String = html.split('<').map(|part| part.split_once('>').map_or(part, |(_, text)| text)).collect();
    ENTITIES.iter().fold(text, |text, (entity, character)| text.replace(entity, character))
}
