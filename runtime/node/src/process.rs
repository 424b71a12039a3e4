//! The command, arguments and environment of a container's process.

use husk_api::{EnvError, EnvSources, container_env};
use husk_core::expansion::{ByteBudget, TooLong, expand};
use k8s_openapi::api::core::v1::{Container, Pod};

/// The command line and environment with which a container is started, with all `$(VAR)` references expanded. This is
/// only a description, not a running process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Process {
    /// The expanded `command`, or empty to use the image's entry point.
    pub command: Vec<String>,
    /// The expanded `args`.
    pub args: Vec<String>,
    /// The expanded `env`, in order, with each name only once.
    pub env: Vec<(String, String)>,
}

/// Reason why the command line or environment of a container cannot be resolved.
#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    /// A variable cannot be resolved. A retry may succeed once the object that it refers to exists.
    #[error(transparent)]
    Env(#[from] EnvError),
    /// The expanded command and arguments are too long. A retry cannot help.
    #[error(transparent)]
    TooLong(#[from] TooLong),
}

impl Process {
    /// Resolves a container's environment and expands its `command` and `args`. The pod's status must contain its IP
    /// address.
    pub fn new(pod: &Pod, container: &Container, sources: &impl EnvSources) -> Result<Self, ProcessError> {
        let env = container_env(pod, container, sources)?;
        let value = |name: &str| env.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str());
        let mut budget = ByteBudget::default();
        let mut expand_all = |list: &Option<Vec<String>>| -> Result<Vec<String>, TooLong> {
            let expanded = list.iter().flatten().map(|word| expand(word, value, &mut budget));
            expanded.collect()
        };
        Ok(Self { command: expand_all(&container.command)?, args: expand_all(&container.args)?, env })
    }
}
