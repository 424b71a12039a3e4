//! Board configuration: the data partition, the network and the watchdog.

#[cfg(test)]
mod reference_tests;
mod sections;

use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;

pub(crate) use self::sections::{Network, Time, Update, UsbJoin, Wifi};
use crate::journal::log;

/// Board configuration from the image's `/etc/husk/board.yaml`. A `board.yaml` on the data partition overrides it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct Board {
    /// Hostname. Also the node name, unless the agent's configuration sets one. Default: a generated name.
    pub(crate) hostname: Option<String>,
    pub(crate) data: Data,
    pub(crate) network: Option<Network>,
    pub(crate) wifi: Option<Wifi>,
    pub(crate) time: Option<Time>,
    watchdog: Option<Watchdog>,
    /// The join files that are accepted from USB drives. Default: `Unused`.
    pub(crate) usb_join: Option<UsbJoin>,
    pub(crate) update: Option<Update>,
}

/// The partition that holds persistent data.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct Data {
    /// A device path, or `LABEL=name` for ext4. Default: `LABEL=husk-data`.
    pub(crate) device: String,
    /// Type of the file system. Default: `ext4`.
    pub(crate) file_system: String,
    /// Seconds to wait for the partition before continuing without it. Default: `60`.
    pub(crate) wait_seconds: u64,
}

impl Default for Data {
    fn default() -> Self {
        Self { device: "LABEL=husk-data".into(), file_system: "ext4".into(), wait_seconds: 60 }
    }
}

/// Watchdog configuration: when an unhealthy board is rebooted.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct Watchdog {
    /// Path of the watchdog. Default: `/dev/watchdog`.
    pub(crate) device: PathBuf,
    /// Seconds after which the hardware resets the board if the kernel or init hangs. Default: `15`.
    pub(crate) timeout_seconds: u32,
    /// Seconds after which init reboots the board if the agent is not healthy or the data partition is unusable. 0
    /// disables this. Default: `600`.
    pub(crate) reboot_after_seconds: u32,
}

impl Default for Watchdog {
    fn default() -> Self {
        // 15 s is the longest timeout that a Raspberry Pi's watchdog supports.
        Self { device: "/dev/watchdog".into(), timeout_seconds: 15, reboot_after_seconds: 600 }
    }
}

impl Board {
    /// Reads the configuration. Falls back to the defaults on error, because a board that does not boot cannot be
    /// repaired.
    pub(crate) fn read(path: &Path) -> Self {
        match fs::read(path).map_err(|error| error.to_string()).and_then(|bytes| Self::decode(&bytes, path)) {
            Ok(board) => board,
            Err(error) => {
                log(format_args!("{}: {error}; using the defaults", path.display()));
                Self::default()
            }
        }
    }

    /// Overrides settings with those in another file, if it exists.
    pub(crate) fn override_by(&mut self, path: &Path) {
        let Ok(bytes) = fs::read(path) else { return };
        match Self::decode(&bytes, path) {
            Ok(overrides) => {
                self.hostname = overrides.hostname.or(self.hostname.take());
                self.network = overrides.network.or(self.network.take());
                self.wifi = overrides.wifi.or(self.wifi.take());
                self.time = overrides.time.or(self.time.take());
                self.watchdog = overrides.watchdog.or(self.watchdog.take());
                self.usb_join = overrides.usb_join.or(self.usb_join);
                self.update = overrides.update.or(self.update);
            }
            Err(error) => log(format_args!("{}: {error}; ignoring the file", path.display())),
        }
    }

    /// Returns the watchdog configuration, or its default.
    pub(crate) fn watchdog(&self) -> Watchdog {
        self.watchdog.clone().unwrap_or_default()
    }

    /// Decodes the content of the file at `path`, and logs warnings about its syntax.
    fn decode(bytes: &[u8], path: &Path) -> Result<Self, String> {
        let text = husk_api::decode_text(bytes).map_err(|error| format!("the file {error}"))?;
        let mut settings = husk_api::Settings::parse(&text).map_err(|error| error.to_string())?;
        // Wi-Fi settings are text. YAML would read the country `NO` as false, and the passphrase `01234567` as octal.
        if let Some(wifi) = settings.json_mut().get_mut("wifi")
            && let Ok(mut untyped) = husk_api::Settings::parse_untyped(&text)
            && let Some(as_text) = untyped.json_mut().get_mut("wifi")
        {
            *wifi = as_text.take();
        }
        settings.warnings().iter().for_each(|warning| log(format_args!("{}: {warning}", path.display())));
        settings.decode().map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Board, String> {
        Board::decode(text.as_bytes(), Path::new("board.yaml"))
    }

    #[test]
    fn utf16_file_is_read() {
        let bytes: Vec<u8> = "\u{feff}hostname: pump-3\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(Board::decode(&bytes, Path::new("board.yaml")), parse("hostname: pump-3"));
    }

    #[test]
    fn wifi_values_need_no_quotes() {
        let quoted = parse("wifi: {ssid: '2.40', passphrase: '01234567', country: 'NO'}").expect("valid");
        assert_eq!(parse("wifi: {ssid: 2.40, passphrase: 01234567, country: NO}"), Ok(quoted));
    }

    #[test]
    fn board_config_parses_with_defaults() {
        let board = parse(
            "hostname: pump-3\ndata: {device: /dev/mmcblk0p2}\nnetwork: {address: 10.0.0.7/24, gateway: 10.0.0.1}\n",
        )
        .expect("valid");
        assert_eq!(board.hostname.as_deref(), Some("pump-3"));
        assert_eq!(board.data, Data { device: "/dev/mmcblk0p2".into(), ..Data::default() });
        assert_eq!(board.network.expect("a network").gateway, Some(std::net::Ipv4Addr::new(10, 0, 0, 1)));
        assert_eq!(parse("usbJoin: Never").map(|board| board.usb_join), Ok(Some(UsbJoin::Never)));
        assert_eq!(parse("# nothing\n").unwrap_or_default(), Board::default());
        for invalid in ["hostnam: x", "data: {size: 3}", "network: {}", "network: {address: dhcp, gateway: here}"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn data_partition_overrides_unless_invalid() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join("board.yaml");
        let mut board = parse("hostname: a\nnetwork: {address: dhcp}\nwatchdog: {timeoutSeconds: 5}").expect("valid");
        board.override_by(&path);
        std::fs::write(&path, "hostname: [\n").expect("written");
        board.override_by(&path);
        assert_eq!(board.hostname.as_deref(), Some("a"));
        std::fs::write(&path, "hostname: b\n").expect("written");
        board.override_by(&path);
        assert_eq!((board.hostname.as_deref(), board.network.is_some()), (Some("b"), true));
        assert_eq!(board.watchdog().timeout_seconds, 5);
        // An override also applies if its value equals the default.
        std::fs::write(&path, "watchdog: {timeoutSeconds: 15}\n").expect("written");
        board.override_by(&path);
        assert_eq!(board.watchdog().timeout_seconds, 15);
    }
}
