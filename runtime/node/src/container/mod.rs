//! Running containers: their output, their processes, and ephemeral containers.

pub(crate) mod ephemeral;
pub mod instance;
pub mod logs;
pub(crate) mod toolbox;
