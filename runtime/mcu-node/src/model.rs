//! Boards with their own peripherals, which a [model](husk_mcu_wire::pins) names.

use std::sync::{Mutex, PoisonError};

use husk_core::names::is_qualified_name;
use husk_mcu_wire::Board;
use husk_mcu_wire::pins::{MAX_DEVICES, SEPARATOR};

/// Maximum number of models in one process. They are never freed, and come from the boards.
const MAX_MODELS: usize = 256;

/// Returns the board of a model, or `None` if the model is invalid or of an unknown board.
pub fn board(model: &str) -> Option<&'static Board> {
    static KNOWN: Mutex<Vec<(&str, &Board)>> = Mutex::new(Vec::new());

    let Some((name, list)) = model.split_once(SEPARATOR) else { return Board::named(model) };
    let standard = Board::named(name)?;
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((_, board)) = known.iter().find(|(other, _)| *other == model) {
        return Some(*board);
    }

    let is_valid =
        |(index, name): (usize, &str)| index < MAX_DEVICES && name.contains(".husk.dev/") && is_qualified_name(name);
    if known.len() == MAX_MODELS || !list.split_terminator(SEPARATOR).enumerate().all(is_valid) {
        return None;
    }

    let model: &'static str = model.to_owned().leak();
    let devices = Vec::from_iter(model[name.len() + 1..].split_terminator(SEPARATOR)).leak();
    let board: &'static Board = Box::leak(Box::new(Board { devices, ..*standard }));
    known.push((model, board));
    Some(board)
}

/// Returns the model of the board with this name and these peripherals.
pub fn name(board: &str, devices: &[&str]) -> String {
    match Board::named(board).is_none_or(|standard| standard.devices == devices) {
        true => board.to_owned(),
        false => format!("{board}{SEPARATOR}{}", devices.join(&SEPARATOR.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use husk_mcu_wire::RP2350;

    use super::*;

    #[test]
    fn model_names_the_peripherals_unless_they_are_the_default() {
        assert_eq!(name("rp2350", RP2350.devices), "rp2350");

        for devices in [RP2350.devices, &[], &["adc.husk.dev/a", "gpio.husk.dev/a"]] {
            assert_eq!(board(&name("rp2350", devices)), Some(&Board { devices, ..RP2350 }));
        }
    }

    #[test]
    fn invalid_models_are_rejected() {
        let long = name("rp2350", &["gpio.husk.dev/a"; MAX_DEVICES + 1]);
        for model in ["other+gpio.husk.dev/a", "rp2350+memory", "rp2350++gpio.husk.dev/a", &long] {
            assert_eq!(board(model), None, "{model}");
        }
    }
}
