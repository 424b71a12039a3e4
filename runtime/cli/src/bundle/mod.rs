//! `husk bundle`: pods and their images in one file, signed, for devices without a network.

mod build;
mod device;
mod import;
mod inspect;
mod keys;
#[cfg(feature = "mcu")]
pub(crate) mod mcu;
mod text;
mod verify;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};

use crate::cells::NO_NAME;

/// What `husk bundle` is asked.
#[derive(Args)]
pub(crate) struct Bundle {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Make a bundle of manifests and the images that they name
    #[command(after_help = BUILD_HELP)]
    #[cfg(feature = "tools")]
    Build(build::Build),
    /// Show what is in bundles, all of which is read and compared with its digests
    #[cfg(feature = "tools")]
    Inspect(inspect::Inspect),
    /// Say whether bundles are whole and signed by a key that is trusted
    #[command(after_help = VERIFY_HELP)]
    #[cfg(feature = "tools")]
    Verify(verify::Verify),
    /// Sign bundles with a private key; signatures of other keys stay
    #[command(after_help = SIGN_HELP)]
    #[cfg(feature = "tools")]
    Sign(keys::Sign),
    /// Make a pair of keys to sign with: NAME.pem, which is secret, and NAME.pub.pem, which devices get
    #[command(after_help = KEYGEN_HELP)]
    #[cfg(feature = "tools")]
    Keygen(keys::Keygen),
    /// Take bundles into an agent's data folder, whether it runs or not
    #[command(after_help = IMPORT_HELP)]
    Import(import::Import),
    /// List the bundles that a device has
    #[command(visible_alias = "list")]
    Ls(import::Ls),
    /// End the pods of bundles and forget these; images stay until there is need for room
    #[command(visible_alias = "remove")]
    Rm(import::Rm),
}

const BUILD_HELP: &str = "\
Images mean what they mean for `husk run`: what --image says, well-known names (busybox, nginx), a file or folder of that name beside
the manifest. Paths don't: a device has no such file. Pods have to be such as static pods are: no controllers, no ConfigMaps.

The same input gives the same bytes.

Examples:
  husk bundle build pods/*.yaml --image sensor=./sensor.wasm -o edge.tar
  husk bundle build pods/*.yaml --image sensor=./sensor.wasm --target aarch64,riscv64 -o edge.tar   (and code for these machines)
  husk bundle build pods/*.yaml --image sensor=./sensor.wasm --target mcu:netduinoplus2 -o edge.husk   (see `husk board --help`)";

const VERIFY_HELP: &str = "\
The keys are those of --key, or those that the device trusts. Exit code: 0 whole and signed, 2 not.

Examples:
  husk bundle verify edge.tar --key release.pub.pem";

const SIGN_HELP: &str = "\
Examples:
  husk bundle sign --key release.pem edge.tar";

const KEYGEN_HELP: &str = "\
Nothing is ever written over. The files are those of `openssl genpkey -algorithm ed25519`, whose keys are taken as well.

Examples:
  husk bundle keygen release                        writes release.pem and release.pub.pem
  cp release.pub.pem /var/lib/husk/trust.d/         on the device: bundles signed with it are trusted";

const IMPORT_HELP: &str = "\
All of a bundle is taken or nothing: everything is checked first. One of the same name takes the place of the one before, and pods that
are not in it any more end. Code that was compiled elsewhere is taken only if a key that the device trusts has signed the bundle.

An agent takes by itself what is put into husk.bundlesPath, which is `bundles` in its data folder unless it says otherwise.

Examples:
  husk bundle import edge.tar
  husk bundle import edge.tar --data-dir /var/lib/husk --config /etc/husk/config.yaml";

impl Bundle {
    /// Does it.
    pub(crate) fn run(self) -> Result<ExitCode> {
        match self.verb {
            #[cfg(feature = "tools")]
            Verb::Build(build) => build.run(),
            #[cfg(feature = "tools")]
            Verb::Inspect(inspect) => inspect.run(),
            #[cfg(feature = "tools")]
            Verb::Verify(verify) => verify.run(),
            #[cfg(feature = "tools")]
            Verb::Sign(sign) => sign.run(),
            #[cfg(feature = "tools")]
            Verb::Keygen(keygen) => keygen.run(),
            Verb::Import(import) => import.run(),
            Verb::Ls(ls) => ls.run(),
            Verb::Rm(rm) => rm.run(),
        }
    }
}
