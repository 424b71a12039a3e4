//! The card to boot: an image, or one that is built from a description.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use husk_card::{CardImage, InstalledSystem, OverlayEntry, write_card};

use super::adapt::Config;
use crate::card::{Inputs, Progress};
use crate::out::warn;

/// Size in bytes above which a file is taken for a damaged image instead of a description.
const MAX_DESCRIPTION_SIZE: u64 = 1 << 20;

/// The file that the user has named.
pub(super) enum Source<'a> {
    Description(Box<Inputs<'a>>),
    Image(Box<Card>),
}

/// A card as it would be flashed.
pub(super) struct Card {
    pub(super) image: CardImage,
    pub(super) system: InstalledSystem,
    /// The peripherals of the description. In an image, they are merged with those of the kit.
    pub(super) declared: Vec<String>,
}

impl<'a> Source<'a> {
    /// Reads an image or a description. `kit` replaces the one that a description names.
    pub(super) fn open(path: &'a Path, kit: Option<&Path>, progress: &Progress) -> Result<Self> {
        let name = path.display();
        if let Some(image) = CardImage::open(path)? {
            ensure!(kit.is_none(), "--kit: {name} is already built; name its description instead");
            let system = image.system()?;
            ensure!(
                !system.is_verified,
                "{name}: a verified card needs Secure Boot and a TPM, which are not emulated; name its description instead"
            );
            return Ok(Self::Image(Box::new(Card { image, system, declared: Vec::new() })));
        }

        let metadata = path.metadata().with_context(|| name.to_string())?;
        ensure!(
            metadata.is_file() && metadata.len() <= MAX_DESCRIPTION_SIZE,
            "{name}: neither a description nor a whole card; name a YAML file, or card.img from `husk card build`"
        );

        let mut inputs = Inputs::read(path, kit, progress)?;
        if inputs.description.secure_boot.take().is_some() {
            warn("secureBoot: Secure Boot and the TPM are not emulated, so the board runs without them");
        }

        // A Raspberry Pi's description runs with the kit of an emulated board, which rejects built-in overlays.
        let is_built_in = |entry: &OverlayEntry| matches!(entry, OverlayEntry::BuiltIn(_));
        if inputs.description.overlays.iter().any(is_built_in) {
            inputs.description.overlays.retain(|entry| !is_built_in(entry));
            warn("overlays: a Raspberry Pi's SPI buses are not emulated, so the board runs without the built-in ones");
        }
        Ok(Self::Description(Box::new(inputs)))
    }

    /// Returns the name of the board.
    pub(super) fn board(&self) -> &str {
        match self {
            Self::Description(inputs) => &inputs.kit.info.release.board,
            Self::Image(card) => &card.system.release.board,
        }
    }

    /// Returns the card. That of a description is built into a file that has no name.
    pub(super) fn into_card(self, progress: &Progress) -> Result<Card> {
        let inputs = match self {
            Self::Description(inputs) => inputs,
            Self::Image(card) => return Ok(*card),
        };
        let (system, options) = inputs.assemble(progress)?;

        let dir = tempfile::tempdir().context("cannot create a temporary directory")?;
        let path = dir.path().join("card.img");
        write_card(&inputs.kit, &system, &options, &path)?;
        let image = CardImage::open(&path)?.context("the new card has no partitions")?;

        let config = Config::from_fields(inputs.description.config.unwrap_or_default()).context("config")?;
        Ok(Card { system: image.system()?, image, declared: config.husk.devices.into_keys().collect() })
    }
}
