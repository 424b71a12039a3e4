//! The parts of `husk board` for a board that is a node.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use husk_images::bundle::{PrivateKey, PublicKey};
use husk_mcu_host::{CodeKind, Provision, board_of_model, firmware_update, node_image, read_file, sign_module_for};
use husk_mcu_wire::{BOARDS, Board};
use husk_update::Version;

use crate::bundle::mcu::{read, write};
use crate::out::out;

/// The flags of `husk board image` that make the board a node.
#[derive(Args)]
#[command(next_help_heading = "Node")]
pub(super) struct Provisioning {
    /// Public key of the gateway that may add and remove pods; it gives the image an identity, so flash it to only one board
    #[arg(long, value_name = "FILE")]
    gateway_key: Option<PathBuf>,
    /// Earlier image of the same board, whose identity is kept, so that its gateway accepts it (default: a new identity)
    #[arg(long, value_name = "FILE", requires = "gateway_key")]
    identity: Option<PathBuf>,
    /// Type of board, if there is no bundle
    #[arg(long, value_name = "NAME", value_parser = parse_board, requires = "gateway_key")]
    board: Option<&'static Board>,
    /// Address to which a board with Ethernet connects: IP:PORT, or router:PORT for the router of its DHCP lease
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address, requires = "gateway_key")]
    gateway: Option<SocketAddrV4>,
}

impl Provisioning {
    /// Returns the type of board that the flags or the bundle name.
    pub(super) fn board(&self, bundle: Option<&[u8]>) -> Result<&'static Board> {
        let named = bundle.map(read_file).transpose()?.and_then(|bundle| board_of_model(bundle.manifest.board));
        let named = named.and_then(|board| Board::named(board.name));
        self.board.or(named).context("the type of board is unknown: pass --board")
    }

    /// Returns a flash image, and the ID of the device if it is a node.
    pub(super) fn image(
        &self,
        firmware: &[u8],
        key: &[u8; 32],
        bundle: Option<&[u8]>,
    ) -> Result<(Vec<u8>, Option<String>)> {
        let Some(path) = &self.gateway_key else {
            return Ok((husk_mcu_host::flash_image(firmware, key, bundle.unwrap_or_default())?, None));
        };

        let earlier = self.identity.as_deref().map(read).transpose()?.map(super::uf2::decode);
        let (flash, id) = node_image(&Provision {
            earlier: earlier.as_deref(),
            board: self.board(bundle)?,
            firmware,
            key,
            bundle,
            gateway_key: *PublicKey::read(path)?.as_bytes(),
            gateway_address: self.gateway.map(|address| (address.ip().octets(), address.port())),
        })?;
        Ok((flash, Some(format!("{:032x}", u128::from_be_bytes(id)))))
    }
}

/// Arguments of `husk board sign`.
#[derive(Args)]
pub(super) struct Sign {
    /// The module, as .wasm or .wat
    module: PathBuf,
    /// Private key whose public key the boards trust
    #[arg(short, long, value_name = "FILE")]
    key: PathBuf,
    /// Output file (default: the module itself, or for a .wat the .wasm beside it)
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Also translate the module to native code, which is faster and takes more flash; needs clang and ld.lld
    #[arg(long)]
    native: bool,
    /// Type of board on which the module must fit; can be repeated (default: any board that can be a node)
    #[arg(long, value_name = "NAME", value_parser = parse_board)]
    board: Vec<&'static Board>,
}

impl Sign {
    pub(super) fn run(self) -> Result<()> {
        let key = PrivateKey::read(&self.key)?;
        let binary = husk_engine::Image::read_module(&self.module)?;
        let kind = if self.native { CodeKind::Native } else { CodeKind::Bytecode };
        let signed =
            sign_module_for(&binary, &key, &self.board, kind).with_context(|| self.module.display().to_string())?;

        let is_text = self.module.extension().is_some_and(|extension| extension == "wat");
        let output =
            self.output.unwrap_or_else(|| if is_text { self.module.with_extension("wasm") } else { self.module });
        check_output(&output, [&self.key])?;
        write(&output, &signed.binary)?;

        out(format_args!("{}: has code for boards, signed with key {}", output.display(), key.public().id()));
        for (architecture, translation) in &signed.translations {
            out(format_args!("{architecture}: {translation}"));
        }
        for footprint in &signed.footprints {
            out(format_args!("{footprint}"));
        }
        Ok(())
    }
}

/// Arguments of `husk board firmware`.
#[derive(Args)]
pub(super) struct Firmware {
    /// Firmware binary, such as husk-firmware-VERSION-rp2350.bin of a release
    firmware: PathBuf,
    /// Type of board
    #[arg(long, value_name = "NAME", value_parser = parse_board)]
    board: &'static Board,
    /// The version that the board will report, such as 1.4.0
    #[arg(long, value_parser = |text: &str| text.parse::<Version>().map_err(|error| error.to_string()))]
    version: Version,
    /// Private key whose public key the boards trust
    #[arg(short, long, value_name = "FILE")]
    key: PathBuf,
    /// Output file
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
}

impl Firmware {
    pub(super) fn run(self) -> Result<()> {
        let key = PrivateKey::read(&self.key)?;
        let update = firmware_update(self.board, &read(&self.firmware)?, &self.version.to_string(), &key);
        let update = update.with_context(|| self.firmware.display().to_string())?;

        check_output(&self.output, [&self.key, &self.firmware])?;
        write(&self.output, &update)?;
        out(format_args!("{}: version {} for {}", self.output.display(), self.version, self.board.name));
        Ok(())
    }
}

fn check_output<const N: usize>(output: &Path, inputs: [&PathBuf; N]) -> Result<()> {
    let is_input = |path: PathBuf| inputs.iter().any(|input| input.canonicalize().is_ok_and(|input| input == path));
    ensure!(
        !output.canonicalize().is_ok_and(is_input),
        "-o: {} is one of the inputs; choose another file",
        output.display()
    );
    Ok(())
}

fn parse_board(name: &str) -> Result<&'static Board, String> {
    Board::named(name)
        .ok_or_else(|| format!("the boards are {}", Vec::from_iter(BOARDS.iter().map(|it| it.name)).join(", ")))
}

fn parse_address(text: &str) -> Result<SocketAddrV4, &'static str> {
    let address = match text.strip_prefix("router:") {
        Some(port) => port.parse().ok().map(|port| SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, port)),
        None => text.parse().ok(),
    };
    address.filter(|address| address.port() != 0).ok_or("write it like 192.168.7.1:7474 or router:7474")
}
