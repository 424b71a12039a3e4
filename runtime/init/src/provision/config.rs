//! The meaning of a `config.yaml` on the settings partition, which depends on the age of the card.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use husk_agent::{Configuration, merge_files, serial_ports};
use husk_api::Spelling;
use husk_slots::try_read_fat_file;

use super::partition;
use crate::paths::CONFIG;
use crate::settings;
use crate::storage::card::Card;

pub(super) const FILE: &str = "config.yaml";
/// The file in the loader's partition of a card that merges. Neither an update nor a reset changes that partition.
const FEATURES: &[u8; 11] = b"FEATURES   ";
const MAX_FEATURES_SIZE: usize = 512;

/// Returns the complete configuration for the file, which has the same meaning for an earlier system.
pub(super) fn complete(content: &[u8]) -> Result<(Configuration, Vec<u8>), String> {
    let text = husk_api::decode_text(content).unwrap_or_default();
    if let Some(ambiguity) = Configuration::find_ambiguities(Spelling::new(&text)).first() {
        return Err(ambiguity.to_string());
    }

    let path = partition::path(FILE);
    if card_merges().map_err(|error| format!("cannot read the card: {error}; the next boot tries again"))? {
        return merge_files(Path::new(CONFIG), &path).map(|(config, text)| (config, text.into_bytes()));
    }
    Ok((Configuration::read(&path).map_err(|error| error.to_string())?, content.to_vec()))
}

fn card_merges() -> io::Result<bool> {
    let card = Card::find().ok_or(io::ErrorKind::NotFound)?;
    match try_read_fat_file(&File::open(&card.path)?, card.partitions.loader.range.start, FEATURES, MAX_FEATURES_SIZE) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(false),
        features => Ok(String::from_utf8_lossy(&features?).contains("merge-config")),
    }
}

/// Returns the serial ports that the file declares. The partition must not be mounted.
pub(crate) fn declared_ports() -> Vec<PathBuf> {
    if settings::is_verified() {
        return Vec::new();
    }

    let Ok(_mounted) = partition::mount() else { return Vec::new() };
    Configuration::read(&partition::path(FILE)).map(|config| serial_ports(&config)).unwrap_or_default()
}

/// Returns a warning if the configuration in use lacks fields on which a board relies.
pub(super) fn warning(config: &Configuration) -> Option<String> {
    let mut omitted = String::new();
    for (is_set, field) in [
        (config.husk.secure_listen.is_some(), ", husk.secureListen (the API)"),
        (config.husk.credentials_path.is_some(), ", husk.credentialsPath"),
        (config.husk.require_signed_bundles.is_some(), ", husk.requireSignedBundles (the signature check)"),
        (config.husk.trusted_keys.is_some(), ", husk.trustedKeys"),
        (config.static_pod_path.is_some(), ", staticPodPath"),
    ] {
        omitted += if is_set { "" } else { field };
    }

    let omitted = omitted.strip_prefix(", ")?;
    Some(format!("warning: it replaces the image's file, and omits {omitted}; add them, or write a new card"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const IMAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../boards/linux/rootfs/etc/husk/config.yaml");
    const SMALL: &str = "husk:\r\n  devices: {serial.husk.dev/meter: {path: /dev/ttyS0}}\r\n";

    fn merged(text: &str) -> Result<Configuration, String> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, text).expect("written");
        merge_files(Path::new(IMAGE), file.path()).map(|(_, text)| Configuration::from_yaml(&text).expect("valid"))
    }

    #[test]
    fn small_file_keeps_the_api_and_the_signature_check() {
        for text in [SMALL, "", "# nothing", "husk:", "husk: {secureListen: null}", "\u{feff}maxPods: 3"] {
            let config = merged(text).expect(text);
            assert_eq!((warning(&config), config.husk.require_signed_bundles), (None, Some(true)), "{text}");
        }
        assert_eq!(serial_ports(&merged(SMALL).expect("valid")), [Path::new("/dev/ttyS0")]);
    }

    #[test]
    fn explicit_value_overrides_the_image() {
        let config = merged("husk: {requireSignedBundles: false}").expect("valid");
        assert_eq!(config.husk.require_signed_bundles, Some(false));
    }

    #[test]
    fn error_names_the_line_of_the_small_file() {
        assert!(merged("maxPods: 3\nmaxPod: 3").is_err_and(|error| error.contains("line 2: maxPod")));
        for text in ["[]", "husk: []", "text", "husk: {imageSources: [/a]}"] {
            assert!(merged(text).is_err(), "{text}");
        }
    }

    #[test]
    fn replacing_file_gets_a_warning() {
        let warning = warning(&Configuration::from_yaml(SMALL).expect("valid")).expect("a warning");
        assert!(warning.contains("secureListen") && warning.contains("requireSignedBundles"), "{warning}");
    }
}
