//! The file of `--devices`, which declares a microcontroller's peripherals as `husk.devices` does on Linux.

mod chips;
mod entry;
#[cfg(test)]
mod tests;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use husk_mcu_node::model;
use husk_mcu_wire::Board;
use husk_mcu_wire::pins::{MAX_DEVICES, Table, has_marker};
use serde_json::Value;

use self::chips::CHIPS;
use self::entry::{Entry, KINDS};

/// The declared peripherals by resource name, in the order of their claims.
pub struct Declarations(Vec<(String, Value)>);

impl Declarations {
    /// Parses a file and validates its names. The fields depend on the chip.
    pub fn parse(bytes: &[u8]) -> Result<Self> {
        let document = husk_api::json_of_yaml_bytes(bytes).map_err(|problem| match problem.line {
            Some(line) => anyhow!("line {line}: {}", problem.message),
            None => anyhow!(problem.message),
        })?;
        if let Some(path) = document.repeated.first() {
            bail!("{path} occurs twice; remove one of them");
        }

        let root = &document.value;
        let devices = root["husk"]["devices"].as_object();
        let devices =
            devices.context("husk.devices is missing; declare the peripherals there, or write {} for none")?;
        let others = [root, &root["husk"]].into_iter().filter_map(Value::as_object).flat_map(|map| map.keys());
        for key in others {
            let is_known = ["apiVersion", "kind", "husk", "devices"].contains(&key.as_str());
            ensure!(is_known, "{key}: a microcontroller has only the setting husk.devices; remove it, or indent it");
        }

        ensure!(devices.len() <= MAX_DEVICES, "husk.devices has more than {MAX_DEVICES} entries; remove some");
        for name in devices.keys() {
            ensure!(
                KINDS.contains(&entry::kind(name)) && husk_core::names::is_qualified_name(name),
                "husk.devices[{name}]: not a peripheral of a microcontroller; write KIND.husk.dev/NAME, where KIND is one of {}",
                KINDS.join(", ")
            );
        }

        // The order in the file has no effect, and the default names keep theirs, so that moving them needs no new bundle.
        let standard = husk_mcu_wire::NETDUINOPLUS2.devices;
        let mut entries = Vec::from_iter(devices.clone());
        entries.sort_by_key(|(name, _)| (standard.iter().position(|it| it == name), name.clone()));
        Ok(Self(entries))
    }

    /// Returns the board with these peripherals.
    pub fn board(&self, board: &Board) -> Result<&'static Board> {
        model::board(&self.model(board)).with_context(|| format!("{} is not a known board", board.name))
    }

    fn model(&self, board: &Board) -> String {
        model::name(board.name, &Vec::from_iter(self.0.iter().map(|(name, _)| name.as_str())))
    }

    /// Validates the peripherals for the chip of `firmware`, and writes their table into a flash image.
    pub fn install(&self, board: &Board, firmware: &[u8], flash: &mut [u8]) -> Result<()> {
        let chip = CHIPS.iter().find(|chip| has_marker(firmware, chip.marker));
        let chip = chip.context("the firmware has fixed pins; use the firmware of Husk 0.4 or later")?;

        let mut entries: Vec<Entry> = Vec::new();
        for (name, fields) in &self.0 {
            let context = || format!("husk.devices[{name}]");
            let entry = Entry::parse(chip, name, fields).with_context(context)?;
            for (earlier, (other, _)) in entries.iter().zip(&self.0) {
                entry.check_against(chip, other, earlier).with_context(context)?;
            }
            entries.push(entry);
        }

        let table = Table::write(&Vec::from_iter(entries.iter().map(Entry::device)), &self.model(board), chip.marker);
        let end = Table::end(board);
        let room = end.saturating_sub(firmware.len());
        ensure!(
            table.len() <= room,
            "the peripherals take {} bytes of flash, but the firmware leaves {room}; declare fewer, or shorten their names",
            table.len()
        );

        flash[end - table.len()..end].copy_from_slice(&table);
        Ok(())
    }
}

/// Fails if a bundle's model is this type of board with other peripherals.
pub fn check_peripherals(bundle: &str, board: &Board) -> Result<()> {
    let Some(built) = model::board(bundle).filter(|built| built.name == board.name) else { return Ok(()) };
    ensure!(
        built.devices == board.devices,
        "the bundle is built for the peripherals [{}], but the board has [{}]; pass the same --devices to `husk bundle build` \
         and `husk board image`",
        built.devices.join(", "),
        board.devices.join(", ")
    );
    Ok(())
}
