//! Reads the node configuration for subcommands that print to a terminal.

use std::path::Path;

use husk_agent::{Configuration, ConfigurationError};

use crate::out::err;
use crate::style;

/// Reads a configuration file and prints its warnings.
pub(crate) fn read(path: &Path) -> Result<Configuration, ConfigurationError> {
    let configuration = Configuration::read(path)?;
    for warning in configuration.warnings() {
        err(format_args!("{}: {}: {warning}", style::yellow("warning"), path.display()));
    }
    Ok(configuration)
}
