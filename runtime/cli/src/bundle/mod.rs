//! `husk bundle`: packs pods and their images into one signed file, for offline nodes.

mod build;
mod cross;
mod host;
mod import;
mod inspect;
mod installed;
mod keys;
#[cfg(target_os = "linux")]
mod local;
#[cfg(feature = "mcu")]
pub(crate) mod mcu;
#[cfg(all(feature = "tools", feature = "cross"))]
mod migrate;
#[cfg(feature = "cross")]
mod native;
#[cfg(target_os = "linux")]
mod node;
mod paths;
#[cfg(all(feature = "tools", feature = "pull"))]
mod push;
mod switch;
mod text;
mod trust;
mod verify;
mod wait;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};
use husk_images::Order;

#[cfg(feature = "tools")]
pub(crate) use self::build::Build;

/// Arguments of `husk bundle`.
#[derive(Args)]
pub(crate) struct Bundle {
    #[command(subcommand)]
    verb: BundleCommand,
}

#[derive(Subcommand)]
enum BundleCommand {
    /// Build a bundle from manifests and the images they reference
    #[command(after_help = BUILD_HELP)]
    #[cfg(feature = "tools")]
    Build(build::Build),
    /// Show the contents of bundles, checking all of it against its digests
    #[cfg(feature = "tools")]
    Inspect(inspect::Inspect),
    /// Verify that bundles are intact and signed by a trusted key
    #[command(after_help = VERIFY_HELP)]
    #[cfg(feature = "tools")]
    Verify(verify::Verify),
    /// Sign bundles with a private key; signatures by other keys are kept
    #[command(after_help = SIGN_HELP)]
    #[cfg(feature = "tools")]
    Sign(keys::Sign),
    /// Add code for this version's engine to a bundle that another version has built
    #[command(after_help = migrate::HELP)]
    #[cfg(all(feature = "tools", feature = "cross"))]
    Migrate(migrate::Migrate),
    /// Push the images of a signed bundle, with their precompiled code, to the registries in their names
    #[command(after_help = push::HELP)]
    #[cfg(all(feature = "tools", feature = "pull"))]
    Push(push::Push),
    /// Generate a signing key pair: NAME.pem (private) and NAME.pub.pem (public, for nodes)
    #[command(after_help = KEYGEN_HELP)]
    #[cfg(feature = "tools")]
    Keygen(keys::Keygen),
    /// Import bundles into an agent's data directory, whether or not the agent is running, or into a remote node
    #[command(after_help = IMPORT_HELP)]
    Import(import::Import),
    /// Start the trial of a bundle's latest release, which was staged, reverted or rolled back
    #[command(after_help = SWITCH_HELP)]
    Switch(switch::Switch),
    /// Return to the release before a bundle's latest one, until the next import or switch
    #[command(after_help = ROLLBACK_HELP)]
    Rollback(switch::Switch),
    /// List the bundles installed on a node
    #[command(visible_alias = "list")]
    Ls(installed::Ls),
    /// Remove bundles and stop their pods; their images stay until the space is needed
    #[command(visible_alias = "remove")]
    Rm(installed::Rm),
}

const BUILD_HELP: &str = "\
Image names resolve as for `husk run`: --image aliases, well-known names (busybox, nginx), or a file or directory of that name next to
the manifest. A path is relative to its manifest, and a bundle for Linux includes that file.

Hidden manifests and subdirectories are left out, with a warning, unless they are named. An image that is a directory omits its
hidden files and must hold no private key, except for the paths in its file .huskinclude. A bundle holds up to 500 manifest files and
500 images. Only its owner can read it.

Builds are reproducible: the same input gives the same bytes, and --native also needs the same version of clang and lld.
Compiled code is cached in HUSK_CACHE (default: ~/.cache/husk/modules).

Examples:
  husk bundle build pods/*.yaml --image sensor=./sensor.wasm -o edge.tar
  husk bundle build pods/*.yaml --image sensor=./sensor.wasm --target aarch64,riscv64 -o edge.tar   (with precompiled code)
  husk bundle build pods/*.yaml --image sensor=./sensor.wasm --version 1.4.0 -o edge.tar   (with a version)
  husk bundle build --add sensor --add busybox --image sensor=./sensor.wasm --target aarch64 -o images.tar   (without pods)
  husk bundle build pods/*.yaml --image sensor=./sensor.wasm --target mcu:netduinoplus2 -o edge.husk   (see `husk board --help`)";

const VERIFY_HELP: &str = "\
Uses the keys given with --key, or else the node's trusted keys. Exit code: 0 if intact and signed, otherwise 2.

Examples:
  husk bundle verify edge.tar --key release.pub.pem";

const SIGN_HELP: &str = "\
Signing records the time, and a node rejects a bundle that was signed before the one it has, unless its version is higher. To return to
an earlier bundle of the same version, sign it again. The time stays as it is if a key that is not given has signed the bundle.

Examples:
  husk bundle sign --key release.pem edge.tar";

const KEYGEN_HELP: &str = "\
Existing files are never overwritten. The format is that of `openssl genpkey -algorithm ed25519`, whose keys also work.

Examples:
  husk bundle keygen release                        writes release.pem and release.pub.pem
  cp release.pub.pem /var/lib/husk/trust.d/         on the node: accept only bundles signed with this key";

const IMPORT_HELP: &str = "\
An import is atomic: the whole bundle is checked first. It replaces an installed bundle of the same name, to which the
node returns if the new one does not work. A node that has a trusted key accepts only bundles that such a key has signed.

The output names each object that is added, replaced or removed. An object that belongs to another bundle, a file or a
client is not applied, and fails the command. Only the bundle `card` of a flashed card gives up its objects.

Exit code: 0 if imported and, with --wait, committed; 1 if in conflict, reverted or stuck; 2 if rejected; 124 without a verdict.

A running agent automatically imports bundles placed in husk.bundlesPath (default: `bundles` in its data directory).

Examples:
  husk bundle import edge.tar
  husk bundle import edge.tar --kubeconfig pump-3.kubeconfig --dry-run   (from a workstation)
  husk bundle import edge.tar --kubeconfig pump-3.kubeconfig --wait
  husk bundle import edge.tar --data-dir /var/lib/husk --config /etc/husk/config.yaml";

const SWITCH_HELP: &str = "\
Exit code: 0 if requested and, with --wait, committed; 1 if reverted or stuck; 2 if rejected; 124 without a verdict.

Examples:
  husk bundle import edge.tar --stage-only --wait
  husk bundle switch edge --wait";

const ROLLBACK_HELP: &str = "\
The node keeps one earlier release. Completed Jobs do not run again, and the data in volumes stays as it is.

Exit code: 0 if requested and, with --wait, the earlier release works; 1 if it does not; 2 if there is none; 124 without a verdict.

Examples:
  husk bundle rollback edge --wait";

impl Bundle {
    /// Runs the subcommand.
    pub(crate) fn run(self) -> Result<ExitCode> {
        match self.verb {
            #[cfg(feature = "tools")]
            BundleCommand::Build(build) => build.run(),
            #[cfg(feature = "tools")]
            BundleCommand::Inspect(inspect) => inspect.run(),
            #[cfg(feature = "tools")]
            BundleCommand::Verify(verify) => verify.run(),
            #[cfg(feature = "tools")]
            BundleCommand::Sign(sign) => sign.run(),
            #[cfg(feature = "tools")]
            BundleCommand::Keygen(keygen) => keygen.run(),
            #[cfg(all(feature = "tools", feature = "cross"))]
            BundleCommand::Migrate(migrate) => migrate.run(),
            #[cfg(all(feature = "tools", feature = "pull"))]
            BundleCommand::Push(push) => push.run(),
            BundleCommand::Import(import) => import.run(),
            BundleCommand::Switch(switch) => switch.run(Order::Run),
            BundleCommand::Rollback(rollback) => rollback.run(Order::RollBack),
            BundleCommand::Ls(ls) => ls.run(),
            BundleCommand::Rm(rm) => rm.run(),
        }
    }
}
