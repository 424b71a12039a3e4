//! Reads the node configuration for subcommands that print to a terminal.

use std::path::Path;

use husk_agent::internal::PeripheralSettings;
use husk_agent::{AgentConfiguration, ConfigurationError};

use crate::out::err;
use crate::style;

/// Reads a configuration file and prints its warnings.
pub(crate) fn read(path: &Path) -> Result<AgentConfiguration, ConfigurationError> {
    read_with_lines(path).map(|(configuration, _)| configuration)
}

/// Like [`read`], and also returns the further settings of the peripherals.
pub(crate) fn read_with_lines(path: &Path) -> Result<(AgentConfiguration, PeripheralSettings), ConfigurationError> {
    let (lines, configuration, warnings) = PeripheralSettings::read_with_configuration(path)?;
    for warning in warnings {
        err(format_args!("{}: {warning}", style::yellow("warning")));
    }
    Ok((configuration, lines))
}
