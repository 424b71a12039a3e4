//! `husk new`: creates a Cargo project for a guest, with a pod manifest that runs it.

mod sdk;

use std::path::Path;
use std::process::ExitCode;
use std::{env, fs, io};

use anyhow::{Context, Result, bail};
use clap::Args;

use crate::out::out;

/// Text that follows the options in `--help`.
pub(crate) const HELP: &str = "\
Without --sdk, the project has no dependencies. Building it needs Rust and its target wasm32-wasip2.

Example:
  husk new hello
  cd hello
  cargo build --release --target wasm32-wasip2
  husk run pod.yaml";

/// The files of every project and their templates, in which `{{name}}` stands for the project's name.
const FILES: &[(&str, &str)] = &[
    (".gitignore", "/target\n"),
    ("Cargo.toml", include_str!("Cargo.toml.in")),
    ("pod.yaml", include_str!("pod.yaml.in")),
];

/// The kind of project to create.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Template {
    Plain,
    Sdk,
}

/// Name of the SDK's package, and of its directory in a project.
const SDK: &str = "husk-guest";

/// Names that Cargo rejects for a binary, because its build directory has subdirectories of those names.
const RESERVED: &[&str] = &["build", "deps", "examples", "incremental"];

/// Arguments of `husk new`.
#[derive(Args)]
pub(crate) struct New {
    /// Name of the directory, the Cargo package and the pod
    #[arg(value_parser = parse_name)]
    name: String,
    /// Copy the guest SDK into the project and use it: stop signals, readiness, logging and peripherals
    #[arg(long)]
    sdk: bool,
}

impl New {
    /// Creates the project in the current directory and prints the commands that build and run it.
    pub(crate) fn run(&self) -> Result<ExitCode> {
        let name = &self.name;
        if self.sdk && name == SDK {
            bail!("`{SDK}` is the name of the SDK's package; choose another name");
        }

        match fs::create_dir(name) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                bail!("`{name}` already exists; choose another name or remove it")
            }
            created => created.with_context(|| format!("cannot create the directory `{name}`"))?,
        }

        let template = if self.sdk { Template::Sdk } else { Template::Plain };
        if let Err(error) = write_files(name, template) {
            // A partial project would block the next attempt.
            let _ = fs::remove_dir_all(name);
            return Err(error);
        }
        // The manifest refers to ./target, so a shared target directory has to be overridden.
        let is_redirected =
            ["CARGO_TARGET_DIR", "CARGO_BUILD_TARGET_DIR"].iter().any(|name| env::var_os(name).is_some());
        let target_dir = if is_redirected { " --target-dir target" } else { "" };
        let verb = if cfg!(target_os = "linux") { "run" } else { "check" };
        out(format_args!(
            "Created {name}/ with Cargo.toml, src/main.rs and pod.yaml. To build and {verb} it:

  rustup target add wasm32-wasip2
  cd {name}
  cargo build --release --target wasm32-wasip2{target_dir}
  husk {verb} pod.yaml"
        ));
        Ok(ExitCode::SUCCESS)
    }
}

fn write_files(name: &str, template: Template) -> Result<()> {
    let project = Path::new(name);
    fs::create_dir(project.join("src")).with_context(|| format!("cannot create the directory `{name}/src`"))?;

    let (main, dependencies) = match template {
        Template::Plain => (include_str!("main.rs.in"), ""),
        Template::Sdk => (include_str!("main-sdk.rs.in"), "husk-guest = { path = \"husk-guest\" }\n"),
    };
    for (file, text) in FILES.iter().chain(&[("src/main.rs", main)]) {
        let path = project.join(file);
        fs::write(&path, text.replace("{{name}}", name).replace("{{dependencies}}", dependencies))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }

    if template == Template::Sdk {
        sdk::write(&project.join(SDK))?;
    }
    Ok(())
}

/// Accepts names that are valid for a Cargo binary, a pod and a container.
fn parse_name(name: &str) -> Result<String, String> {
    if !husk_core::names::is_dns_label(name) || !name.starts_with(|first: char| first.is_ascii_lowercase()) {
        return Err(
            "use at most 63 lowercase letters, digits and `-`, starting with a letter and not ending with `-`, \
                    as in `my-sensor`"
                .into(),
        );
    }
    if RESERVED.contains(&name) {
        return Err("Cargo reserves this name; choose another".into());
    }
    Ok(name.into())
}
