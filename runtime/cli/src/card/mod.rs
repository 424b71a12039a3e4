//! `husk card`: turns a board's kit and one YAML file into a card image and a signed update, and boots cards.

mod console_password;
mod description;
mod drivers;
#[cfg(feature = "cluster")]
mod run;
mod secure_boot;
mod settings;
mod system;

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use husk_card::{CardOptions, Kit, System, VendorLoader, read_file, write_card};
use husk_images::bundle::PrivateKey;
use husk_update::{EXTENSION, UpdateSpec, write_update};

use self::description::Description;
use crate::out::{err, out};

pub(crate) const HELP: &str = "\
A description needs only a kit and a key. Its paths are relative to its own directory:

  kit: husk-kit-VERSION-uefi-x86-64.tar.gz
  key: release.pem                       # from `husk bundle keygen release`
  network: {interfaces: [{name: eth1, address: 192.168.7.1/24}]}
  proxy: http://user:password@proxy.example:3128
  join: kubeadm join 10.0.0.1:6443 --token … --discovery-token-ca-cert-hash sha256:…
  pods: [pods]
  consolePassword: \"…\"                   # without one, the console shows only the status

The card contains the secrets of the description until its first boot. Only you can read the card and the updates.

Examples:
  husk card run gateway.yaml
  husk card build gateway.yaml -o out
  husk card build gateway.yaml -o new --delta-from out/uefi-x86-64-1.0.0.huskup";

/// Arguments of `husk card`.
#[derive(Args)]
pub(crate) struct Card {
    #[command(subcommand)]
    verb: CardCommand,
}

#[derive(Subcommand)]
enum CardCommand {
    /// Write card.img and a signed update from a kit and a description
    #[command(after_help = HELP)]
    Build(Build),
    /// Boot a card or a description under QEMU, and write a kubeconfig for it
    #[command(after_help = run::HELP)]
    #[cfg(feature = "cluster")]
    Run(run::Run),
    /// Internal: connect the socket on standard input to the simulator of `husk card run`
    #[command(name = run::relay::SUBCOMMAND, hide = true)]
    #[cfg(feature = "cluster")]
    Relay,
    /// Print the key that opens the locked data of a verified board
    RecoveryKey {
        /// The description of the board's system, with its secureBoot key
        #[arg(value_name = "FILE")]
        description: PathBuf,
        /// The recovery ID from the board's console or its report.txt
        id: String,
    },
}

/// Arguments of `husk card build`.
#[derive(Args)]
struct Build {
    /// The description of the card, in YAML
    #[arg(value_name = "FILE")]
    description: PathBuf,
    /// Directory for the card and the update
    #[arg(short, long, value_name = "DIR", default_value = ".")]
    output: PathBuf,
    /// The board's kit, instead of the one in the description
    #[arg(long, value_name = "FILE")]
    kit: Option<PathBuf>,
    /// A full update that boards run; a delta against it is also written
    #[arg(long, value_name = "FILE")]
    delta_from: Vec<PathBuf>,
    /// A signed bundle with native code for the kit's engine, to include in the update
    #[arg(long, value_name = "FILE")]
    code_bundle: Vec<PathBuf>,
}

/// Prints each step as it starts.
struct Progress(Instant);

impl Progress {
    fn step(&self, text: impl Display) {
        err(format_args!("[{:4.1} s] {text}", self.0.elapsed().as_secs_f32()));
    }
}

impl Card {
    /// Runs the subcommand.
    pub(crate) fn run(self) -> Result<ExitCode> {
        match self.verb {
            CardCommand::Build(build) => build.run()?,
            #[cfg(feature = "cluster")]
            CardCommand::Run(run) => return run.run(),
            #[cfg(feature = "cluster")]
            CardCommand::Relay => return Ok(run::relay::run()),
            CardCommand::RecoveryKey { description, id } => out(recovery_key(&description, &id)?),
        }
        Ok(ExitCode::SUCCESS)
    }
}

fn recovery_key(path: &Path, id: &str) -> Result<String> {
    let description = Description::read(path).with_context(|| path.display().to_string())?;
    let files = description.secure_boot.context("secureBoot: missing; name the description of a verified board")?;

    let secret = secure_boot::recovery_secret(&secure_boot::signer(&files)?)?;
    secret.recovery_key(id).context("the recovery ID is not valid; copy all 64 digits from the board's report.txt")
}

/// A description with its key and its kit.
struct Inputs<'a> {
    /// The path of the description.
    path: &'a Path,
    description: Description,
    key_path: PathBuf,
    key: PrivateKey,
    kit: Kit,
}

impl<'a> Inputs<'a> {
    /// Reads a description. `kit` replaces the one that it names.
    fn read(path: &'a Path, kit: Option<&Path>, progress: &Progress) -> Result<Self> {
        let in_file = || path.display().to_string();
        let description = Description::read(path).with_context(in_file)?;
        let key_path = description.key.clone().context("key: missing; name a key from `husk bundle keygen`");
        let key_path = key_path.with_context(in_file)?;
        let key = PrivateKey::read(&key_path)?;

        let kit = kit.or(description.kit.as_deref());
        let kit = kit.context("kit: missing; name the board's kit, or pass --kit").with_context(in_file)?;
        progress.step(format_args!("reading {}", kit.display()));
        let kit = Kit::open(kit)?;
        Ok(Self { path, description, key_path, key, kit })
    }

    /// Returns the system, and the other parts of the card.
    fn assemble(&self, progress: &Progress) -> Result<(System, CardOptions)> {
        let Self { description, kit, key, .. } = self;
        let in_file = || self.path.display().to_string();
        let settings = settings::gather(description, kit, key, progress).with_context(in_file)?;

        progress.step(format_args!("assembling the system for {}", kit.info.release.board));
        let mut options = system::options(description, kit, settings.system).with_context(in_file)?;
        drivers::load_by_name(&description.kernel.load, kit, &mut options).with_context(in_file)?;
        drivers::warnings(kit, &options)?.iter().for_each(crate::out::err);

        let system = System::build(kit, &options).with_context(in_file)?;
        system.warnings.iter().for_each(crate::out::warn);
        Ok((system, card_options(description, settings.partition)?))
    }
}

impl Build {
    fn run(&self) -> Result<()> {
        let progress = Progress(Instant::now());
        let inputs = Inputs::read(&self.description, self.kit.as_deref(), &progress)?;
        let (system, options) = inputs.assemble(&progress)?;

        std::fs::create_dir_all(&self.output).with_context(|| format!("cannot create {}", self.output.display()))?;
        progress.step("writing the card");
        let card = self.output.join("card.img");
        write_card(&inputs.kit, &system, &options, &card)?;
        out(format_args!("{}: for a card or a disk of at least 2 GB", card.display()));

        self.write_updates(&system, &inputs.key_path, &progress)?;
        progress.step("done");
        Ok(())
    }

    fn write_updates(&self, system: &System, key: &Path, progress: &Progress) -> Result<()> {
        let release = &system.release;
        let prefix = format!("{}-", release.board);

        // The full update comes last, because it replaces a base of the same version.
        for base in self.delta_from.iter().map(|base| Some(base.as_path())).chain([None]) {
            let stem = base.and_then(Path::file_stem).map(|stem| stem.to_string_lossy());
            let suffix = stem.map(|stem| format!("-from-{}", stem.strip_prefix(&prefix).unwrap_or(&stem)));
            let path =
                self.output.join(format!("{prefix}{}{}.{EXTENSION}", release.version, suffix.unwrap_or_default()));

            progress.step(if base.is_some() { "writing a delta" } else { "writing the update" });
            let spec = UpdateSpec { release, image: &system.image, base, bundles: &self.code_bundle, key };
            out(format_args!("{}: {}", path.display(), write_update(&spec, &path)?));
        }
        Ok(())
    }
}

fn card_options(description: &Description, settings: husk_card::Files) -> Result<CardOptions> {
    let read = |loader: &description::VendorLoader| {
        Ok(VendorLoader { offset: loader.offset, content: read_file(&loader.file)? })
    };
    let vendor_loaders = description.vendor_loaders.iter().map(read).collect::<Result<_>>()?;
    Ok(CardOptions { settings, vendor_loaders, watchdog_seconds: description.loader_watchdog_seconds })
}
