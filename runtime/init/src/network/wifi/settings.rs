//! Makes the supplicant's configuration file from the section `wifi` of `board.yaml`.

use std::num::NonZeroU32;

use husk_util::hex;
use ring::pbkdf2;

use crate::network::link::Link;
use crate::settings::Wifi;

/// Number of PBKDF2 iterations that turn a passphrase into a key (IEEE 802.11, J.4).
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).expect("not zero");

impl Wifi {
    /// Returns the interface to use among `links`, if it exists.
    pub(crate) fn radio<'a>(&self, links: &'a [Link]) -> Option<&'a Link> {
        links.iter().find(|link| link.is_wireless && self.interface.as_ref().is_none_or(|name| *name == link.name))
    }

    /// Returns the content of `wpa_supplicant.conf`. The error never contains the passphrase.
    pub(crate) fn supplicant_config(&self) -> Result<String, &'static str> {
        if !(1..=32).contains(&self.ssid.len()) {
            return Err("wifi.ssid: must have 1 to 32 bytes; correct board.yaml");
        }
        let key = match &self.passphrase {
            key if key.len() == 64 && key.bytes().all(|byte| byte.is_ascii_hexdigit()) => key.clone(),
            // The file's syntax cannot express every passphrase, such as one with a `#` after a quote.
            text if (8..=63).contains(&text.len()) && !text.contains(char::is_control) => {
                let mut key = [0; 32];
                pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA1, ITERATIONS, self.ssid.as_bytes(), text.as_bytes(), &mut key);
                hex(&key)
            }
            _ => return Err("wifi.passphrase: must have 8 to 63 characters or 64 hex digits; correct board.yaml"),
        };
        let country = match &self.country {
            None => String::new(),
            Some(code) if code.len() == 2 && code.bytes().all(|byte| byte.is_ascii_alphabetic()) => {
                format!("country={}\n", code.to_ascii_uppercase())
            }
            Some(_) => return Err("wifi.country: must be a two-letter code such as DE; correct board.yaml"),
        };
        let ssid = hex(self.ssid.as_bytes());
        // `scan_ssid` finds hidden networks, and `ieee80211w` protects management frames if the access point can.
        Ok(format!(
            "p2p_disabled=1\n{country}network={{\nssid={ssid}\npsk={key}\nproto=RSN\n\
             key_mgmt=WPA-PSK WPA-PSK-SHA256\nscan_ssid=1\nieee80211w=1\n}}\n"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(ssid: &str, passphrase: &str, country: &str) -> Result<String, &'static str> {
        let country = (!country.is_empty()).then(|| country.to_owned());
        Wifi { ssid: ssid.into(), passphrase: passphrase.into(), country, interface: None }.supplicant_config()
    }

    #[test]
    fn values_stay_on_their_lines() {
        let text = config("a\"\n}", "say \"#hi\"", "de").expect("valid");
        assert!(text.contains("country=DE\nnetwork={\nssid=61220a7d\n") && !text.contains('#'), "{text}");
        let vector = "psk=f42c6fc52df0ebef9ebb4b90b38a5f902e83fe1b135a70e23aed762e9710a12e\n";
        assert!(config("IEEE", "password", "").expect("valid").contains(vector));
        let key = "0f".repeat(32);
        assert!(config("plant", &key, "").expect("valid").contains(&format!("\npsk={key}\n")));
    }

    #[test]
    fn invalid_values_are_named() {
        let long = "x".repeat(64);
        for passphrase in ["short", "two\nlines here", long.as_str()] {
            assert!(config("plant", passphrase, "").expect_err(passphrase).starts_with("wifi.passphrase"));
        }
        for ssid in ["", long.as_str()] {
            assert!(config(ssid, "long enough", "").expect_err(ssid).starts_with("wifi.ssid"));
        }
        assert!(config("plant", "long enough", "D\n").expect_err("invalid").starts_with("wifi.country"));
    }
}
