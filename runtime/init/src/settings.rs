//! Board configuration: the data partition, the network and the watchdog.

pub(crate) mod password;
#[cfg(test)]
mod reference_tests;
mod sections;

use std::fs;
use std::path::{Path, PathBuf};

use husk_agent::{Configuration, ConfigurationError, Managed, NETWORK_UNPROVEN};
use husk_api::{Ambiguity, Spelling};
use husk_util::{Durability, FileMode, Replacement, is_disk_fault, spare};
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub(crate) use self::sections::{
    Check, Console, InterfaceEntry, Network, RouteEntry, Time, Update, UsbJoin, Vlan, Wifi,
};
use crate::journal::log;
use crate::paths::{CONFIG, DATA};

/// The file of a verified system with the digests of the files in its slot.
pub(crate) const DIGESTS: &str = "/etc/husk/verified";
/// The copy of `board.yaml` with which the network has last worked, on the data partition.
const WORKING: &str = "board.working.yaml";
/// The file with its [`Proof`].
const WORKING_PROOF: &str = "board.working.proof";

/// Returns whether the system is signed for Secure Boot. It then trusts nothing that can be written to the card elsewhere.
pub(crate) fn is_verified() -> bool {
    Path::new(DIGESTS).exists()
}

/// Returns the agent's configuration on the data partition if it is valid, or else the image's. With an invalid one no
/// agent would start, and the board could not be repaired.
pub(crate) fn agent_config(on_error: &dyn Fn(ConfigurationError)) -> PathBuf {
    let custom = Path::new(DATA).join("config.yaml");
    let is_valid = custom.exists() && !is_verified() && Configuration::read(&custom).map_err(on_error).is_ok();
    if is_valid { custom } else { CONFIG.into() }
}

/// Returns the settings from signed documents, and the agent's own configuration.
pub(crate) fn managed() -> (Managed, Configuration) {
    let file = agent_config(&drop);
    let own = Configuration::read(&file).unwrap_or_default();
    (Managed::new(&crate::paths::agent_data_dir(), Some(&file), &own), own)
}

/// The evidence that a network works, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Proof {
    /// The network has no gateway, and a server has granted a lease if the settings ask for one.
    Local,
    /// A metered uplink has passed a check. A modem does so whatever the settings of the other ports are.
    Metered,
    /// Another uplink has passed a check.
    Uplink,
}

/// The settings with which the network has last worked.
pub(crate) struct Working {
    /// `None` if it never has.
    pub(crate) board: Option<Board>,
    /// The evidence for them. Other settings must do as well.
    pub(crate) proof: Proof,
    /// The evidence with which the network of a settings document passes the agent's trial.
    pub(crate) required: Proof,
    /// The content of the file that is in use, unless it is unreadable.
    current: Option<Vec<u8>>,
}

impl Working {
    /// Records that the settings in use work.
    pub(crate) fn save_current(&mut self, proof: Proof) {
        self.proof = proof;
        let Some(current) = &self.current else { return };
        let proof = serde_json::to_vec(&proof.max(self.required)).unwrap_or_default();

        for (path, content) in
            [(WORKING, current), (WORKING_PROOF, &proof)].map(|(name, it)| (Path::new(DATA).join(name), it))
        {
            if fs::read(&path).ok().as_ref() != Some(content)
                && let Err(error) =
                    spare::update(&path, || Replacement::new(&path, FileMode::PRIVATE, Durability::New).write(content))
            {
                log(format_args!("{}: {error}", path.display()));
            }
        }
    }
}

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
    /// The join files that are accepted from USB drives. Default: only those for the board's own cluster.
    pub(crate) usb_join: Option<UsbJoin>,
    pub(crate) update: Option<Update>,
    /// The terminals of the console. A port that is declared as a peripheral is never one of them. Default: `All`.
    pub(crate) console: Option<Console>,
    /// Whether a keyboard can enter commands. The screen shows the overview either way. Default: `true`.
    pub(crate) keyboard: Option<bool>,
}

/// The partition that holds persistent data.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct Data {
    /// A device path, or `LABEL=name` for ext4. Default: `LABEL=husk-data`.
    pub(crate) device: String,
    /// Type of the file system. Default: `ext4`.
    pub(crate) file_system: String,
    /// Seconds to wait for the partition, and for unreadable settings on it, before continuing without them. Default: `60`.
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

    /// Overrides settings with those of the data partition. If they are invalid, those that worked last apply.
    pub(crate) fn override_by_data_partition(&mut self) -> Working {
        let [current, working] = ["board.yaml", WORKING].map(|name| Path::new(DATA).join(name));
        let mut previous = self.clone();
        let has_worked = working.exists() && previous.override_by(&working);

        let is_valid = self.override_by(&current);
        if !is_valid && has_worked {
            log("using the board.yaml with which the network has last worked");
            self.clone_from(&previous);
        }
        // The agent tries and reverts a managed network. A fallback here would make a broken one look as if it worked.
        let is_managed = self.override_by_document(&fs::read(&current).unwrap_or_default());
        let has_worked = has_worked && !is_managed;

        let current = match fs::read(if is_valid && !is_managed { current } else { working }) {
            Err(error) if is_disk_fault(&error) => None,
            content => Some(content.unwrap_or_default()),
        };
        let proof =
            fs::read(Path::new(DATA).join(WORKING_PROOF)).ok().and_then(|text| serde_json::from_slice(&text).ok());
        Working {
            board: has_worked.then_some(previous),
            proof: proof.filter(|_| has_worked).unwrap_or(Proof::Local),
            required: proof.filter(|_| is_managed).unwrap_or(Proof::Local),
            current,
        }
    }

    /// Overrides the `own` settings with those of a signed document. Returns whether it describes the network.
    fn override_by_document(&mut self, own: &[u8]) -> bool {
        let (mut boot, text) = managed().0.boot(own);
        let decoded = text.map(|text| Self::decode(text.as_bytes(), Path::new("the settings document"))).transpose();
        boot.error = decoded.clone().err();
        boot.error.iter().for_each(|error| log(format_args!("ignoring the settings document: {error}")));
        boot.publish().unwrap_or_else(|error| log(format_args!("cannot record the settings of this boot: {error}")));

        let Ok(Some(managed)) = decoded else { return false };
        let has_network = managed.network.is_some() || managed.wifi.is_some();
        if has_network {
            let _ = fs::write(NETWORK_UNPROVEN, "");
        }

        self.network = managed.network.or(self.network.take());
        self.wifi = managed.wifi.or(self.wifi.take());
        self.time = managed.time.or(self.time.take());
        has_network
    }

    /// Overrides settings with those in another file, if it exists. Returns false if it is invalid or unreadable.
    fn override_by(&mut self, path: &Path) -> bool {
        let bytes = match fs::read(path) {
            Ok(bytes) => bytes,
            Err(error) => return !is_disk_fault(&error),
        };
        let decoded = Self::decode(&bytes, path);
        let Ok(overrides) =
            decoded.inspect_err(|error| log(format_args!("{}: {error}; ignoring the file", path.display())))
        else {
            return false;
        };

        self.hostname = overrides.hostname.or(self.hostname.take());
        self.network = overrides.network.or(self.network.take());
        self.wifi = overrides.wifi.or(self.wifi.take());
        self.time = overrides.time.or(self.time.take());
        self.watchdog = overrides.watchdog.or(self.watchdog.take());
        self.usb_join = overrides.usb_join.or(self.usb_join);
        self.update = overrides.update.or(self.update);
        self.console = overrides.console.or(self.console);
        self.keyboard = overrides.keyboard.or(self.keyboard);
        true
    }

    /// Returns whether the console may use a screen.
    pub(crate) fn uses_screen(&self) -> bool {
        !matches!(self.console, Some(Console::Serial | Console::None))
    }

    /// Returns the watchdog configuration, or its default.
    pub(crate) fn watchdog(&self) -> Watchdog {
        self.watchdog.clone().unwrap_or_default()
    }

    /// Decodes the content of the file at `path`, and logs warnings about its syntax.
    pub(crate) fn decode(bytes: &[u8], path: &Path) -> Result<Self, String> {
        let text = husk_api::decode_text(bytes).map_err(|error| format!("the file {error}"))?;
        let settings = husk_api::parse_board_settings(&text).map_err(|error| error.to_string())?;
        settings.warnings().iter().for_each(|warning| log(format_args!("{}: {warning}", path.display())));
        settings.decode().map_err(|error| error.to_string())
    }
}

/// Returns the values that YAML changes in a `board.yaml`.
pub fn board_ambiguities(spelling: Spelling) -> Vec<Ambiguity> {
    // The numbers of `wifi` are read as text.
    let as_text = |json: &mut Value| {
        let fields = json.get_mut("wifi").and_then(Value::as_object_mut).into_iter().flat_map(|all| all.values_mut());
        fields
            .filter(|field| field.is_number() || field.is_boolean())
            .for_each(|field| *field = field.to_string().into());
    };
    spelling.without(&as_text).ambiguities::<Board>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_hostname_is_ambiguous_but_keeps_its_meaning() {
        let text = "wifi: {ssid: 007, passphrase: 01234567, country: NO}\nhostname: 0042";
        let found = board_ambiguities(Spelling::new(text));

        assert!(matches!(&found[..], [only] if only.to_string().starts_with("line 2: hostname: ")), "{found:?}");
        assert_eq!(parse(text).expect("valid").hostname.as_deref(), Some("34"));
    }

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
        for invalid in [
            "hostnam: x",
            "data: {size: 3}",
            "network: {interfaces: [{nam: a}]}",
            "network: {address: dhcp, gateway: here}",
        ] {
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
