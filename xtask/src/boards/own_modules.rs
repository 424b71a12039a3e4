//! Builds this project's own kernel modules (`boards/linux/modules`) against the headers of a board's kernel.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::board::{Board, boards_dir};
use super::cross::Cross;
use super::disk::tree;
use super::kernel::Unpacked;
use crate::debian::{self, Apt};
use crate::run::{cache_dir, output};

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
    let mut make = Command::new("make");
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
        cache_dir()?.display()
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

/// Returns the kernel's headers, with build tools for the host. Fetches them unless they are cached.
fn headers(board: &Board, kernel: &Unpacked) -> Result<PathBuf> {
    let name = kernel.name.replace("linux-image-", "linux-headers-");
    let cached = cache_dir()?.join("headers").join(&name);
    if !cached.is_dir() {
        eprintln!("boards: fetching the headers of the kernel of {} ({name}; unpacked into the cache)", board.name);
        let scratch = cache_dir()?.join(format!("apt-{}-{}", board.name, std::process::id()));
        let fetched = fetch(board, &name, &scratch, &cached);
        let _ = fs::remove_dir_all(&scratch);
        fetched.with_context(|| {
            format!(
                "no headers for {}: the kernel may have been superseded; remove {} to fetch a newer one",
                kernel.name,
                kernel.path().display()
            )
        })?;
    }
    Ok(cached.join("usr/src").join(name))
}

fn fetch(board: &Board, name: &str, scratch: &Path, cached: &Path) -> Result<()> {
    if !debian::is_debian() {
        bail!("the headers come from Debian packages, which need a Debian-based system");
    }
    debian::install(&["make"])?;
    let (board_apt_dir, host_apt_dir, unpacked) =
        (scratch.join("board"), scratch.join("here"), scratch.join("unpacked"));
    let apt = Apt::new(&board_apt_dir, &board.kernel.suite, Some(&board.kernel.architecture))?;
    apt.unpack(name, &unpacked)?;
    apt.unpack(&apt.resolve_metapackage(name, "linux-headers-")?, &unpacked)?;
    let tools = apt.resolve_metapackage(name, "linux-kbuild-")?;
    // The build tools run on the host, regardless of the board's architecture.
    let apt = Apt::new(&host_apt_dir, &board.kernel.suite, None)?;
    apt.unpack(&tools, &unpacked)?;
    apt.unpack("libc6", &unpacked.join("libc"))?;
    with_own_libc(&unpacked, &Path::new("usr/lib").join(&tools).join("scripts/mod"), cached)?;
    // The Makefile refers to the absolute install path.
    let makefile = unpacked.join("usr/src").join(name).join("Makefile");
    let text = fs::read_to_string(&makefile).with_context(|| format!("{}", makefile.display()))?;
    fs::write(&makefile, text.replace("/usr/src/", "../"))?;
    let parent = cached.parent().context("the cache path has no parent directory")?;
    fs::create_dir_all(parent)?;
    Ok(fs::rename(&unpacked, cached)?)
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
