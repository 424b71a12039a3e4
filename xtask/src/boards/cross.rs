//! Cross toolchains for Linux targets. Binaries are linked with musl, which makes them 600 kB smaller than glibc does.
//!
//! 32-bit targets use glibc anyway: on musl, Rust's standard library (1.95) has a 32-bit `time_t`, so PID 1 would exit
//! in 2038.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::board::boards_dir;
use crate::debian::{self, Deb, Request};
use crate::run::{output, run, which};

/// The Debian suite that musl is taken from.
const MUSL_SUITE: &str = "trixie";
/// The Debian suite that the glibc of a board is taken from.
const GLIBC_SUITE: &str = "bookworm";

/// Returns the request for the static C library of a board's husk.
pub(super) fn libc_request(target: &str, architecture: &str) -> Request {
    if target.contains("musl") {
        Request::package(MUSL_SUITE, architecture, "musl-dev")
    } else {
        Request::package(GLIBC_SUITE, architecture, "libc6-dev")
    }
}

/// A cross-compilation target.
pub(crate) struct Cross {
    /// Rust target triple.
    target: &'static str,
    /// Debian architecture name.
    architecture: &'static str,
    /// Debian's C cross compiler.
    pub(crate) gcc: &'static str,
    /// Flags for rustc that reduce code size.
    pub(super) flags: &'static [&'static str],
    /// Flags that every program needs when it is linked.
    pub(super) link_flags: &'static [&'static str],
}

/// Flags with which the compilers find the C library.
pub(super) struct Libc {
    pub(super) rustc: Vec<String>,
    pub(super) gcc: String,
}

const CROSS: &[Cross] = &[
    Cross {
        target: "aarch64-unknown-linux-musl",
        architecture: "arm64",
        gcc: "aarch64-linux-gnu-gcc",
        flags: &[],
        // The Cortex-A53 of a Raspberry Pi 3 has this erratum, which no emulator shows.
        link_flags: &["-Clink-arg=--fix-cortex-a53-843419"],
    },
    Cross {
        target: "riscv64gc-unknown-linux-musl",
        architecture: "riscv64",
        gcc: "riscv64-linux-gnu-gcc",
        flags: &["-Ctarget-feature=+relax,+save-restore", "-Ccode-model=small"],
        link_flags: &[],
    },
    Cross {
        target: "armv7-unknown-linux-gnueabihf",
        architecture: "armhf",
        gcc: "arm-linux-gnueabihf-gcc",
        flags: &["-Ctarget-feature=+thumb-mode"],
        link_flags: &[],
    },
    Cross {
        target: "x86_64-unknown-linux-musl",
        architecture: "amd64",
        gcc: "x86_64-linux-gnu-gcc",
        flags: &[],
        link_flags: &[],
    },
    Cross {
        target: "x86_64-unknown-linux-gnu",
        architecture: "amd64",
        gcc: "x86_64-linux-gnu-gcc",
        flags: &[],
        link_flags: &[],
    },
];

impl Cross {
    /// Returns the toolchain for a Rust target, after installing its C compiler.
    pub(super) fn find(target: &str) -> Result<&'static Self> {
        let cross = CROSS.iter().find(|cross| cross.target == target);
        let cross = cross.with_context(|| format!("no board has the target {target}"))?;
        cross.install_gcc()?;
        Ok(cross)
    }

    /// Returns the toolchain for a Debian architecture, after installing its C compiler and its static glibc.
    pub(crate) fn with_glibc(architecture: &str) -> Result<&'static Self> {
        let cross = CROSS.iter().find(|cross| cross.architecture == architecture);
        let cross = cross.with_context(|| format!("no cross compiler is known for {architecture}"))?;
        cross.install_gcc()?;
        // For a file that it cannot find, gcc prints the bare name.
        if !Path::new(&cross.file("libc.a")?).is_absolute() {
            cross.install_glibc()?;
        }
        Ok(cross)
    }

    /// Returns the Debian packages that a Rust target needs and that are not evidently present.
    pub(super) fn packages(target: &str) -> Vec<String> {
        let Some(cross) = CROSS.iter().find(|cross| cross.target == target) else { return Vec::new() };
        let gcc = which(cross.gcc).is_none().then(|| format!("gcc-{}", cross.triplet().replace('_', "-")));
        let glibc = (!target.contains("musl")).then(|| format!("libc6-dev-{}-cross", cross.architecture));
        gcc.into_iter().chain(glibc).collect()
    }

    fn install_gcc(&self) -> Result<()> {
        if which(self.gcc).is_none() {
            debian::program(self.gcc, &format!("gcc-{}", self.triplet().replace('_', "-")))?;
        }
        Ok(())
    }

    fn install_glibc(&self) -> Result<()> {
        debian::install(&[&format!("libc6-dev-{}-cross", self.architecture)])
    }

    /// Returns the GNU triplet, such as `aarch64-linux-gnu`.
    fn triplet(&self) -> &str {
        self.gcc.trim_end_matches("-gcc")
    }

    /// Returns a command for one of the target's binutils.
    pub(super) fn tool(&self, name: &str) -> Command {
        Command::new(format!("{}-{name}", self.triplet()))
    }

    /// Installs the target's C library and returns the flags that locate it.
    pub(super) fn libc(&self) -> Result<Libc> {
        let deb = debian::fetch_one(&libc_request(self.target, self.architecture))?;
        if self.target.contains("musl") {
            let musl = self.musl(&deb)?.display().to_string();
            let rustc = vec!["-Clink-self-contained=yes".into(), format!("-Lnative={musl}/lib")];
            return Ok(Libc { rustc, gcc: format!("-isystem {musl}/include") });
        }

        // The cross compiler's own glibc gets no security updates, and only provides the kernel's headers here.
        self.install_glibc()?;
        let usr = deb.files()?.join("usr").display().to_string();
        let lib = format!("{usr}/lib/{}", self.triplet());
        let mut rustc = Vec::new();
        // Pass the startup files that gcc would pass to the linker. The libraries are in the same directories.
        for name in ["crt1.o", "crti.o", "crtbeginT.o", "crtend.o", "crtn.o"] {
            let in_libc = format!("{lib}/{name}");
            let file = if Path::new(&in_libc).is_file() { in_libc } else { self.file(name)? };
            rustc.extend([format!("-Clink-arg={file}"), format!("-Lnative={}", file.trim_end_matches(name))]);
        }
        Ok(Libc { rustc, gcc: format!("-isystem {usr}/include -isystem {usr}/include/{}", self.triplet()) })
    }

    /// Returns the path of a file that the C compiler links into programs.
    fn file(&self, name: &str) -> Result<String> {
        output(self.tool("gcc").arg(format!("-print-file-name={name}")))
    }

    /// Returns a directory with musl's `include` and `lib`, and the C compiler's runtime files.
    fn musl(&self, deb: &Deb) -> Result<PathBuf> {
        let gcc_version = output(self.tool("gcc").arg("-dumpfullversion"))?;
        deb.derive(&format!("with-gcc-{gcc_version}"), |new, _| {
            deb.unpack(new)?;
            for part in ["include", "lib"] {
                fs::rename(new.join("usr").join(part).join(self.triplet().replace("gnu", "musl")), new.join(part))?;
            }

            let lib = new.join("lib");
            for name in ["crtbegin.o", "crtend.o", "libgcc.a"] {
                fs::copy(self.file(name)?, lib.join(name))?;
            }
            run(self.tool("gcc").current_dir(&lib).args(["-Os", "-c"]).arg(boards_dir().join("no-unwind.c")))?;
            run(self.tool("ar").current_dir(&lib).args(["rcs", "libunwind.a", "no-unwind.o"]))
        })
    }
}
