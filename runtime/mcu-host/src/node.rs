//! The files for a board that is a node: its flash image and firmware updates.

use anyhow::{Context as _, Result, ensure};
use husk_images::bundle::PrivateKey;
use husk_mcu_wire::bundle::{self, Bundle, BundleError, SIGNATURE};
use husk_mcu_wire::manifest::Manifest;
use husk_mcu_wire::node::{self, FIRMWARE, FIRMWARE_HEADER, FirmwareAreas, Identity, channel};
use husk_mcu_wire::{Board, List};

use crate::build::{assemble, check_firmware};
use crate::sources::flashed_part;

/// The inputs for the image of one device.
pub struct Provision<'a> {
    /// The type of board.
    pub board: &'static Board,
    /// Its firmware.
    pub firmware: &'a [u8],
    /// The owner's key.
    pub key: &'a [u8; 32],
    /// A bundle file whose pods run beside those of the gateway.
    pub bundle: Option<&'a [u8]>,
    /// The gateway's key.
    pub gateway_key: [u8; 32],
    /// See [`Identity::gateway_address`].
    pub gateway_address: Option<([u8; 4], u16)>,
    /// An earlier flash image of the same device, whose ID and secret are kept.
    pub earlier: Option<&'a [u8]>,
}

/// Returns a flash image with an identity, and the ID of that.
pub fn node_image(provision: &Provision<'_>) -> Result<(Vec<u8>, [u8; 16])> {
    let Provision { board, firmware, key, gateway_key, gateway_address, .. } = *provision;
    ensure!(node::has_room(board), "{} has too little flash to take pods from a gateway: use a bundle", board.name);
    ensure!(gateway_key != *key, "the gateway's key must not be the one that signs code: create another one");

    let bundle = provision.bundle.map(flashed_part);
    if let Some(bundle) = bundle {
        let built = husk_mcu_node::model::board(Bundle::verify(bundle, key)?.manifest.board);
        ensure!(built.is_some_and(|built| built.name == board.name), BundleError::OtherBoard);
    }
    ensure!(firmware.len() <= Identity::range(board).start, "the firmware is too big for the board");
    let mut flash = assemble(board, firmware, key, bundle.unwrap_or_default())?;

    let secret = match provision.earlier.map(|flash| flash.get(Identity::range(board)).and_then(Identity::read)) {
        Some(earlier) => {
            earlier.context("--identity: the file is not an image for this type of board with an identity")?.secret
        }
        None => husk_images::bundle::key_seed(&PrivateKey::generate()?),
    };
    let identity = Identity { id: channel::device_id(&secret), secret, gateway_key, gateway_address };
    flash[Identity::range(board)].copy_from_slice(&identity.to_bytes());
    flash.resize(node::flash_size(board), 0xff);
    Ok((flash, identity.id))
}

/// Returns a signed update that installs `firmware` under this version.
pub fn firmware_update(board: &Board, firmware: &[u8], version: &str, key: &PrivateKey) -> Result<Vec<u8>> {
    let areas = FirmwareAreas::of(board).with_context(|| format!("{} has too little flash for updates", board.name))?;
    check_firmware(board, firmware, "update")?;
    let program = firmware.get(areas.active.start + FIRMWARE_HEADER..).filter(|_| firmware.len() <= areas.active.end);
    let program = program.context("the firmware does not have the layout of this board: use its firmware.bin")?;
    ensure!(version.len() <= 63, "the version is longer than 63 bytes");

    let calibration = husk_mcu_wire::manifest::Command { module: 0, function: "", arguments: &[], memory: 0, heap: 0 };
    let board = format!("{FIRMWARE}{}", board.name);
    let manifest = Manifest {
        name: version,
        board: &board,
        engine_heap: 0,
        calibration,
        modules: List::new(&[]),
        pods: List::new(&[]),
    };

    let padding = vec![0xff; FIRMWARE_HEADER - bundle::write(&manifest, &[]).len()];
    Ok(sign(bundle::write(&manifest, &[&padding, program].concat()), key))
}

pub(crate) fn sign(mut bundle: Vec<u8>, key: &PrivateKey) -> Vec<u8> {
    let signature = key.sign(&bundle[..SIGNATURE.start]);
    bundle[SIGNATURE].copy_from_slice(&signature);
    bundle
}
