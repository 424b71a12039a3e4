//! Running containers: their output, their processes, and ephemeral containers.

pub(crate) mod ephemeral;
pub mod instance;
pub mod log_store;
pub mod logs;
pub(crate) mod stop_signals;
pub(crate) mod toolbox;
