//! Reads the node configuration for subcommands that print to a terminal.

use std::path::Path;

use husk_agent::{AgentConfiguration, ConfigurationError};

use crate::out::err;
use crate::style;

/// Reads a configuration file and prints its warnings.
pub(crate) fn read(path: &Path) -> Result<AgentConfiguration, ConfigurationError> {
    let (configuration, warnings) = AgentConfiguration::read_with_warnings(path)?;
    for warning in warnings {
        err(format_args!("{}: {warning}", style::yellow("warning")));
    }
    Ok(configuration)
}
