//! Builds this project's own kernel modules (`boards/linux/modules`) against the headers of a board's kernel.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use super::board::{Board, boards_dir};
use super::cross::Cross;
use super::disk::tree;
use super::kernel::{self, Unpacked};
use crate::debian::{self, Deb};
use crate::run::output;

/// Builds the modules that the board lists, in order.
pub(super) fn build(board: &Board, kernel: &Unpacked) -> Result<Vec<(String, Vec<u8>)>> {
    if board.kernel.own.is_empty() {
        return Ok(Vec::new());
    }
    let headers = headers(board, kernel)?;
    board.kernel.own.iter().map(|name| compile(board, name, &headers)).collect()
}

fn compile(board: &Board, name: &str, headers: &Path) -> Result<(String, Vec<u8>)> {
    let source = boards_dir().join("modules").join(name);
    let build_dir = board.output().join("modules").join(name);
    fs::create_dir_all(&build_dir).with_context(|| format!("{}", build_dir.display()))?;
    for file in source.read_dir().with_context(|| format!("{}", source.display()))? {
        let file = file?;
        fs::copy(file.path(), build_dir.join(file.file_name()))?;
    }
    let gcc = Cross::find(&board.target)?.gcc;
    let prefix = gcc.trim_end_matches("gcc");
    let mut make = debian::program("make", "make")?;
    make.arg("-C").arg(headers).arg(format!("M={}", build_dir.display())).arg("modules");
    make.arg(format!("ARCH={}", architecture(&board.kernel.architecture)?));
    // Any gcc version works: a module does not depend on the one that built the kernel.
    make.arg(format!("CROSS_COMPILE={prefix}")).arg(format!("CC={gcc}"));
    // Skip BTF type information for tracers, which would need another tool.
    make.arg("CONFIG_DEBUG_INFO_BTF_MODULES=");
    // Make the output independent of the build path.
    make.arg(format!(
        "KCFLAGS=-ffile-prefix-map={}= -ffile-prefix-map={}=",
        build_dir.display(),
        headers.ancestors().nth(3).unwrap_or(headers).display()
    ));
    output(&mut make).with_context(|| format!("the module {name}"))?;
    let module = build_dir.join(format!("{name}.ko"));
    let content = fs::read(&module).with_context(|| format!("{}", module.display()))?;
    Ok((format!("{}.ko", name.replace('-', "_")), content))
}

/// Maps a Debian architecture to the kernel's `ARCH`.
fn architecture(debian: &str) -> Result<&'static str> {
    Ok(match debian {
        "arm64" => "arm64",
        "armhf" => "arm",
        "riscv64" => "riscv",
        "amd64" => "x86_64",
        other => bail!("kernel.architecture: cannot build this project's modules for {other}"),
    })
}

/// Returns the kernel's headers, with build tools for the host.
fn headers(board: &Board, kernel: &Unpacked) -> Result<PathBuf> {
    let name = kernel.name.replace("linux-image-", "linux-headers-");
    let debs = debian::fetch(&kernel::request(board))?;
    let host = output(debian::program("dpkg", "dpkg")?.arg("--print-architecture"))?;
    let for_host = |prefix: &str| {
        let found = debs.iter().find(|deb| deb.package.name.starts_with(prefix) && deb.package.architecture == host);
        found.with_context(|| format!("debian.lock has no kernel build tools for {host}; build on amd64 or arm64"))
    };
    let tools = for_host("linux-kbuild-")?;
    let libc = for_host("libc6")?;
    let is_headers = |deb: &&Deb| deb.package.name.starts_with("linux-headers-");

    let tree = tools.derive(&format!("{name}_libc{}", libc.package.version), |new, cached| {
        debs.iter().filter(is_headers).chain([tools]).try_for_each(|deb| deb.unpack(new))?;
        libc.unpack(&new.join("libc"))?;
        with_own_libc(new, &Path::new("usr/lib").join(&tools.package.name).join("scripts/mod"), cached)?;

        // The Makefile refers to the absolute install path.
        let makefile = new.join("usr/src").join(&name).join("Makefile");
        let text = fs::read_to_string(&makefile).with_context(|| format!("{}", makefile.display()))?;
        Ok(fs::write(&makefile, text.replace("/usr/src/", "../"))?)
    })?;
    Ok(tree.join("usr/src").join(name))
}

/// Wraps the programs in a directory so that they run with their own suite's C library, which may be newer than the
/// host's.
fn with_own_libc(unpacked: &Path, programs: &Path, cached: &Path) -> Result<()> {
    let is_loader = |path: &PathBuf| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("ld-linux"))
            && !unpacked.join("libc").join(path).is_symlink()
    };
    let loader = cached
        .join("libc")
        .join(tree(&unpacked.join("libc"))?.into_iter().find(is_loader).context("libc6 has no loader")?);
    let libraries = loader.with_file_name("");
    for name in tree(&unpacked.join(programs))? {
        let program = unpacked.join(programs).join(name);
        if fs::read(&program).is_ok_and(|bytes| bytes.starts_with(b"\x7fELF")) {
            fs::rename(&program, program.with_added_extension("elf"))?;
            let (loader, libraries) = (loader.display(), libraries.display());
            fs::write(
                &program,
                format!("#!/bin/sh\nexec '{loader}' --library-path '{libraries}' --argv0 \"$0\" \"$0.elf\" \"$@\"\n"),
            )?;
            fs::set_permissions(&program, fs::Permissions::from_mode(0o755))?;
        }
    }
    Ok(())
}
