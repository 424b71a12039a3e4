//! Selects a peripheral by the USB adapter that provides it, because names such as `ttyUSB0` depend on the order in
//! which adapters appear, and a board has no udev to create stable ones.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fmt, fs};

/// The prefix that distinguishes a selector from a path.
const PREFIX: &str = "usb:";

/// A property by which an adapter can be selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Serial,
    Port,
    Id,
    Interface,
}

impl Key {
    const ALL: [Self; 4] = [Self::Serial, Self::Port, Self::Id, Self::Interface];

    fn name(self) -> &'static str {
        match self {
            Self::Serial => "serial",
            Self::Port => "port",
            Self::Id => "id",
            Self::Interface => "interface",
        }
    }

    /// Returns a value in the form in which it is compared, or `None` if no adapter can have it.
    fn normalize(self, value: &str) -> Option<String> {
        match self {
            Self::Serial => (!value.is_empty()).then(|| value.to_owned()),
            Self::Port => {
                let (bus, ports) = value.split_once('-')?;
                ports.split('.').chain([bus]).all(|number| number.parse::<u8>().is_ok()).then(|| value.to_owned())
            }
            Self::Id => {
                let (vendor, product) = value.split_once(':')?;
                let number = |text| u16::from_str_radix(text, 16).ok();
                Some(format!("{:04x}:{:04x}", number(vendor)?, number(product)?))
            }
            Self::Interface => value.parse::<u8>().ok().map(|number| number.to_string()),
        }
    }
}

/// Error of parsing or applying a selector.
#[derive(Debug, thiserror::Error)]
pub(super) enum SelectorError {
    #[error(
        "`{0}` is invalid or repeated in a USB selector; join one or more of serial=A50285BI, port=1-1.2, \
         id=0403:6001 and interface=0 with `/`"
    )]
    Invalid(String),
    #[error("no such USB adapter; plug it in, or select a connected one (found: {0})")]
    Missing(String),
    #[error("several USB adapters match; add `port` or `interface` to select one of {0}")]
    Ambiguous(String),
}

/// Properties of a USB adapter, written as `usb:serial=A50285BI/interface=1`.
#[derive(Debug)]
pub(super) struct Selector(BTreeMap<Key, String>);

impl Selector {
    /// Parses a configured location. Returns `None` if it is an ordinary name or path.
    pub(super) fn parse(location: &Path) -> Result<Option<Self>, SelectorError> {
        let Some(terms) = location.to_str().and_then(|text| text.strip_prefix(PREFIX)) else { return Ok(None) };

        let mut properties = BTreeMap::new();
        for term in terms.split('/') {
            let invalid = || SelectorError::Invalid(term.to_owned());
            let (name, value) = term.split_once('=').ok_or_else(invalid)?;
            let key = Key::ALL.into_iter().find(|key| key.name() == name.trim()).ok_or_else(invalid)?;
            if properties.insert(key, key.normalize(value.trim()).ok_or_else(invalid)?).is_some() {
                return Err(invalid());
            }
        }
        Ok(Some(Self(properties)))
    }

    /// Returns all properties of the adapter that provides a sysfs device, or `None` if it is not on USB.
    fn read(device: &Path) -> Option<Self> {
        let attribute = |dir: &Path, name| fs::read_to_string(dir.join(name)).ok().map(|text| text.trim().to_owned());

        let device = fs::canonicalize(device).ok().filter(|path| !path.starts_with("/sys/devices/virtual"))?;
        let (interface, number) =
            device.ancestors().find_map(|dir| Some((dir, attribute(dir, "bInterfaceNumber")?)))?;
        let adapter = interface.parent()?;

        let mut properties = BTreeMap::new();
        properties.extend(attribute(adapter, "serial").map(|serial| (Key::Serial, serial.replace('/', "_"))));
        properties.insert(Key::Port, adapter.file_name()?.to_str()?.to_owned());
        properties.insert(Key::Id, format!("{}:{}", attribute(adapter, "idVendor")?, attribute(adapter, "idProduct")?));
        properties.insert(Key::Interface, u8::from_str_radix(&number, 16).ok()?.to_string());
        Some(Self(properties))
    }

    fn matches(&self, adapter: &Self) -> bool {
        self.0.iter().all(|(key, value)| adapter.0.get(key) == Some(value))
    }

    /// Returns the name of the one matching entry in a sysfs directory such as `/sys/class/tty`.
    pub(super) fn find(&self, class: &Path) -> Result<String, SelectorError> {
        let entries = fs::read_dir(class).into_iter().flatten().flatten();
        let (mut matching, others): (BTreeMap<_, _>, BTreeMap<_, _>) = entries
            .filter_map(|entry| Some((entry.file_name().into_string().ok()?, Self::read(&entry.path())?)))
            // An IIO device may have a trigger next to it.
            .filter(|(name, _)| !name.starts_with("trigger"))
            .partition(|(_, adapter)| self.matches(adapter));

        if matching.len() > 1 {
            return Err(SelectorError::Ambiguous(list(&matching)));
        }
        matching.pop_first().map(|(name, _)| name).ok_or_else(|| SelectorError::Missing(list(&others)))
    }
}

fn list(adapters: &BTreeMap<String, Selector>) -> String {
    let selectors: Vec<_> = adapters.values().map(Selector::to_string).collect();
    if selectors.is_empty() { "none".to_owned() } else { selectors.join(", ") }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let terms: Vec<_> = self.0.iter().map(|(key, value)| format!("{}={value}", key.name())).collect();
        write!(f, "{PREFIX}{}", terms.join("/"))
    }
}
