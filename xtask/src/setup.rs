//! Installs the prerequisites of the tasks.

mod conda;
pub(crate) mod languages;
pub mod wasmtime;

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use husk_prerequisites::{PYMODBUS, PYTHON_CLIENT, find_program, kubectl, pymodbus, python_client};

use crate::clang::Clang;
use crate::debian;
use crate::missing::{self, Missing};
use crate::packages::{self, Manager};
use crate::run::{cache_dir, cargo, output, run, which};
use crate::sysroot;
use crate::toolchain::{BARE_WASM, Source, Toolchain, WASIP1, WASIP2};

/// Debian's name for the registry of the Distribution project.
const REGISTRY: &str = "docker-registry";

/// Debian's suite with a recent kubectl. That of Debian 12 is version 1.20.
const KUBECTL_SUITE: &str = "trixie";

/// Version of cargo-nextest that is installed if there is none, and the oldest that is accepted.
const NEXTEST_VERSION: &str = "0.9.143";

/// Packages with programs that tests start.
const TEST_PACKAGES: &[&str] = &[
    "bash",
    "bsdutils",
    "busybox",
    "curl",
    "dnsmasq-base",
    "dpkg",
    "e2fsprogs",
    "iproute2",
    "iptables",
    "mosquitto",
    "mosquitto-clients",
    "mount",
    "nodejs",
    "openssl",
    "procps",
    "python3",
    "systemd",
    "tinyproxy-bin",
    "tmux",
    "tzdata",
    "util-linux",
];

/// Packages of Debian and Ubuntu that compile C for WASI, with the distribution's default version of LLVM.
const C_PACKAGES: &[&str] = &["clang", "lld", "wasi-libc", "libclang-rt-dev-wasm32"];

/// Installs the prerequisites of `cargo xtask test --quick`.
pub(crate) fn install_basic() -> Result<()> {
    targets(&[WASIP2, WASIP1, BARE_WASM])?;
    nextest()?;
    kubectl().map_err(|cause| Missing::tool("kubectl", &cause))
}

/// Installs the prerequisites of the tests, and `more_packages`. Tries all of them, and returns one [`Missing`] for
/// those that only some tests need.
pub(crate) fn install(more_packages: &[String]) -> Result<()> {
    let mut wanted: Vec<&str> = more_packages.iter().map(String::as_str).collect();
    wanted.extend(TEST_PACKAGES);
    wanted.extend(c_packages());
    wanted.extend(venv_package());
    let installed = packages::install(&wanted);

    targets(&[WASIP2, WASIP1, BARE_WASM])?;
    nextest()?;

    let tool = |name, result: Result<()>| result.map_err(|cause| Missing::tool(name, &cause));
    let results = [
        installed,
        Clang::require().map(|clang| eprintln!("setup: C for Wasm: {}", clang.program.display())),
        tool("kubectl", kubectl()),
        tool(PYTHON_CLIENT.name, python_client()),
        tool(PYMODBUS.name, pymodbus()),
        tool(REGISTRY, registry().context("put it on the PATH")),
        tool("chrony", chrony().context("put chronyd on the PATH")),
        tool("the control plane", control_plane()),
    ];
    let reasons: Vec<_> = results.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    Missing::all(&reasons)
}

/// Returns the packages that would provide a C compiler for Wasm, unless there is one.
fn c_packages() -> &'static [&'static str] {
    let is_needed =
        Manager::current() == Manager::Apt && env::var_os("WASI_SDK_PATH").is_none() && Clang::find().is_none();
    if is_needed { C_PACKAGES } else { &[] }
}

/// Returns the package with the part of Python's `venv` that Debian ships separately, unless Python has it.
fn venv_package() -> Option<&'static str> {
    let has_venv = || output(Command::new("python3").args(["-c", "import ensurepip"])).is_ok();
    (Manager::current() == Manager::Apt && !has_venv()).then_some("python3-venv")
}

/// Installs etcd and the Kubernetes servers into the cache, unless they are available.
pub fn control_plane() -> Result<()> {
    conda::install("etcd", "etcd=3.4.16")?;
    conda::install("kube-apiserver", "kubernetes-server=1.34.3 kubernetes-client=1.34.3")
}

/// Installs the oldest supported Kubernetes into the cache, and returns a `PATH` that starts with its programs.
pub(crate) fn old_control_plane() -> Result<std::ffi::OsString> {
    const VERSION: &str = "1.29.4";
    let prefix = cache_dir()?.join(format!("kubernetes-{VERSION}"));
    let programs = prefix.join("bin");
    if !programs.join("kube-apiserver").is_file() {
        conda::create(&prefix, &format!("kubernetes-server={VERSION} kubernetes-client={VERSION}"))?;
    }

    let path = env::var_os("PATH").unwrap_or_default();
    Ok(env::join_paths(std::iter::once(programs).chain(env::split_paths(&path)))?)
}

/// Installs the programs that only the step `clients` needs.
pub(crate) fn clients() -> Result<()> {
    missing::warn(packages::install(&["buildah", "skopeo"]))?;
    conda::PROGRAMS.iter().try_for_each(|(program, package)| optional(program, conda::install(program, package)))
}

/// Installs the programs that the step `slow-tests` needs: Helm, and the receivers of metrics and logs.
pub(crate) fn slow_tests() -> Result<()> {
    use husk_prerequisites::rotel;

    let (helm, package) = conda::HELM;
    optional(helm, conda::install(helm, package))?;

    optional("prometheus", conda::install("prometheus", "prometheus=2.34.0"))?;
    if rotel::installed().is_some() {
        return Ok(());
    }
    let environment = rotel::environment().context("there is no cache directory; set HOME")?;
    optional("Rotel", python_environment(&environment, &rotel::REQUIREMENTS).map(drop))
}

/// Installs Renode into the cache, unless it is available.
pub(crate) fn renode() -> Result<()> {
    conda::install("renode", "renode-cli=1.16.1")
}

/// Turns the failure to install a prerequisite of some tests into a warning, except under CI.
pub(crate) fn optional(name: &str, installed: Result<()>) -> Result<()> {
    missing::warn(installed.map_err(|cause| Missing::tool(name, &cause)))
}

/// Ensures that a compiler and standard library exist for each target.
pub fn targets(targets: &[&str]) -> Result<()> {
    for source in Source::allowed()? {
        let missing = missing(targets)?;
        if missing.is_empty() {
            break;
        }
        let outcome = match source {
            Source::Rustup => install_with_rustup(&missing),
            Source::Debian => build_from_sources(&missing),
        };
        if let Err(problem) = outcome {
            eprintln!("setup: installing from {source:?} failed: {problem:#}");
        }
    }
    let missing = missing(targets)?;
    if !missing.is_empty() {
        bail!(
            "there is no compiler for {0} and none could be installed, for the reasons above.\n\
             On a machine with rustup and a network, `rustup target add {0}` is all that is needed.\n\
             Without rustup, install the distribution's Rust standard library for these targets.",
            missing.join(" "),
        );
    }
    for target in targets {
        if let Some(toolchain) = Toolchain::find(target)? {
            eprintln!("setup: {target}: {}", toolchain.origin());
        }
    }
    Ok(())
}

fn missing<'a>(targets: &[&'a str]) -> Result<Vec<&'a str>> {
    let mut missing = Vec::new();
    for target in targets {
        if Toolchain::find(target)?.is_none() {
            missing.push(*target);
        }
    }
    Ok(missing)
}

fn install_with_rustup(targets: &[&str]) -> Result<()> {
    let rustup = which("rustup").context("there is no rustup on the PATH")?;
    eprintln!("setup: rustup target add {}", targets.join(" "));
    // Add the targets one at a time, so that an unavailable one does not block the others.
    let outcomes: Vec<_> =
        targets.iter().map(|target| run(Command::new(&rustup).args(["target", "add", target]))).collect();
    outcomes.into_iter().collect()
}

fn build_from_sources(targets: &[&str]) -> Result<()> {
    sysroot::sources()?;

    for target in targets {
        eprintln!("setup: building Rust's standard library for {target} (a minute or two, once)");
        match *target {
            // Debian 12's own wasi-libc lacks functions that the standard library calls, such as `realpath`.
            WASIP1 | WASIP2 => {
                ensure!(
                    debian::is_debian(),
                    "the C library for {target} comes from Debian, and this is another system"
                );

                let scratch = cache_dir()?.join(format!("apt-{}", std::process::id()));
                let outcome =
                    debian::newer_wasi_libc(&scratch).and_then(|libc| sysroot::build(target, Some(&libc.join(target))));
                let _ = fs::remove_dir_all(&scratch);
                outcome?;
            }
            _ => sysroot::build(target, None)?,
        }
    }
    Ok(())
}

/// Unpacks a registry into the cache unless there is one. Installing the package would start a service at boot.
pub(crate) fn registry() -> Result<()> {
    match find_program(REGISTRY) {
        Some(_) => Ok(()),
        None => debian::unpack(REGISTRY, None, "main", &cache_dir()?.join(REGISTRY)),
    }
}

/// Unpacks chrony into the cache unless it is installed. Installing the package would replace the machine's time service.
pub(crate) fn chrony() -> Result<()> {
    match find_program("chronyd") {
        Some(_) => Ok(()),
        None => debian::unpack("chrony", None, "main", &cache_dir()?.join("chronyd")),
    }
}

/// Unpacks kubectl into the cache unless a recent enough version is installed.
pub(crate) fn kubectl() -> Result<()> {
    if !kubectl::is_installed() {
        eprintln!("setup: fetching kubectl (into the cache, not installed)");
        let dir = cache_dir()?.join("kubectl");
        debian::unpack("kubectl", Some(KUBECTL_SUITE), "main", &dir)
            .or_else(|_| conda::create(&dir.join("usr"), "kubernetes-client=1.34.3"))
            .context("put version 1.30 or newer on the PATH; it could not be fetched from Debian or conda-forge")?;
        ensure!(kubectl::is_installed(), "the fetched kubectl does not run; put version 1.30 or newer on the PATH");
    }
    Ok(())
}

/// Installs the Kubernetes client for Python into a virtual environment in the cache, unless it is there.
fn python_client() -> Result<()> {
    if python_client::installed().is_some() {
        return Ok(());
    }
    let environment = python_client::environment().context("there is no cache directory; set HOME")?;
    python_environment(&environment, &[&format!("kubernetes=={}", python_client::VERSION)])?;
    python_client::installed().map(drop).context("the client was installed but cannot be imported")
}

/// Installs pymodbus into a virtual environment in the cache, unless it is there.
pub(crate) fn pymodbus() -> Result<()> {
    if pymodbus::installed().is_some() {
        return Ok(());
    }

    let environment = pymodbus::environment().context("there is no cache directory; set HOME")?;
    python_environment(&environment, &pymodbus::REQUIREMENTS)?;
    pymodbus::installed().map(drop).context("pymodbus was installed but cannot be imported")
}

/// Creates a virtual environment with the given packages.
pub(crate) fn python_environment(environment: &Path, requirements: &[&str]) -> Result<()> {
    eprintln!("setup: installing {} into {}", requirements.join(" and "), environment.display());
    packages::install(venv_package().as_slice())?;
    run(packages::program("python3", "python3")?.args(["-m", "venv", "--clear"]).arg(environment))?;
    run(Command::new(environment.join("bin/python")).args(["-m", "pip", "install", "--quiet"]).args(requirements))
}

/// Returns the path of cargo-nextest, which is built into the cache unless a recent enough version is installed.
pub(crate) fn nextest() -> Result<PathBuf> {
    if let Some(found) = find_nextest() {
        return Ok(found);
    }
    eprintln!("setup: building cargo-nextest {NEXTEST_VERSION} (several minutes, once)");
    let mut install = cargo();
    install.args(["install", "--locked", "--force", "cargo-nextest", "--version", NEXTEST_VERSION, "--root"]);
    // Light optimisation shortens the build; the runner spends its time waiting for tests.
    run(install.arg(nextest_root()?).env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "1"))?;
    find_nextest().context("cargo-nextest was installed but does not run")
}

/// Returns the path of a cargo-nextest that is at least [`NEXTEST_VERSION`].
pub(crate) fn find_nextest() -> Option<PathBuf> {
    let cached = nextest_root().ok().map(|root| root.join("bin/cargo-nextest"));
    [which("cargo-nextest"), cached].into_iter().flatten().find(|program| {
        let text = output(Command::new(program).arg("--version")).unwrap_or_default();
        text.split_whitespace().nth(1).is_some_and(|version| is_at_least(version, NEXTEST_VERSION))
    })
}

fn nextest_root() -> Result<PathBuf> {
    Ok(cache_dir()?.join("nextest"))
}

fn is_at_least(version: &str, oldest: &str) -> bool {
    let numbers = |version: &str| version.split('.').map_while(|part| part.parse().ok()).collect::<Vec<u32>>();
    numbers(version) >= numbers(oldest)
}

/// Ensures that C guests can be compiled.
pub(crate) fn clang() -> Result<()> {
    packages::install(c_packages()).context("there is no C compiler for Wasm")?;
    Clang::require().map(drop)
}

/// Ensures that a C++ compiler exists. Only the fuzz targets need it, for libFuzzer.
pub(crate) fn cxx() -> Result<()> {
    if env::var_os("CXX").is_some() {
        return Ok(());
    }
    packages::install(&["g++"]).context("libFuzzer needs a C++ compiler")
}

/// Installs the broker, the meter's library and kubectl, for the demo site.
pub(crate) fn site_peers() -> Result<()> {
    packages::install(&["mosquitto", "mosquitto-clients"])?;
    pymodbus()?;
    kubectl()
}

#[cfg(test)]
mod tests {
    use super::is_at_least;

    #[test]
    fn versions_are_compared_by_number() {
        assert!(is_at_least("0.9.143", "0.9.143") && is_at_least("0.10.1", "0.9.143"));
        assert!(!is_at_least("0.9.99", "0.9.143") && !is_at_least("unknown", "0.9.143"));
    }
}
