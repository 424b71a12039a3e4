//! Decides which terminals the console may use.

use std::path::PathBuf;

use husk_agent::serial_ports;

use crate::journal::terminals;
use crate::settings::{self, Board, Console};

/// The inputs of that decision that last for a boot.
pub(crate) struct Ports {
    console: Console,
    /// The ports in a configuration that is not in force only because the data partition is unusable.
    also_declared: Vec<PathBuf>,
}

impl Ports {
    /// Applies the settings, which releases the output of the boot so far.
    pub(crate) fn assign(board: &Board, also_declared: Vec<PathBuf>) -> Self {
        let console = board.console.unwrap_or(Console::All);
        match terminals::get().and_then(|terminals| terminals.screen.as_ref()) {
            Some(screen) if !board.uses_screen() => screen.disable(),
            Some(screen) if board.keyboard == Some(false) => screen.disable_keyboard(),
            _ => {}
        }

        let ports = Self { console, also_declared };
        ports.reassign();
        ports
    }

    /// Gives up the ports that the next agent will use. A settings document may have declared further ones.
    pub(crate) fn release_declared(&self) {
        let Some(terminals) = terminals::get() else { return };
        let mut declared = declared();
        declared.extend_from_slice(&self.also_declared);

        terminals.reserve(matches!(self.console, Console::All | Console::Serial).then_some(declared.as_slice()));
    }

    /// Also takes back the ports that are no longer declared. No agent with earlier settings may be running.
    pub(crate) fn reassign(&self) {
        self.release_declared();
        if let Some(terminals) = terminals::get() {
            terminals.use_free_ports();
        }
    }
}

/// Reserves the ports that are known before the data partition is mounted, in case the boot ends early.
pub(crate) fn reserve_early(on_settings_partition: &[PathBuf]) {
    let Some(terminals) = terminals::get() else { return };
    let mut declared = declared();
    declared.extend_from_slice(on_settings_partition);
    terminals.reserve(Some(&declared));
}

fn declared() -> Vec<PathBuf> {
    let (managed, own) = settings::managed();
    serial_ports(&managed.configuration(own))
}
