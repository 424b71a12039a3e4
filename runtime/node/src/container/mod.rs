//! Running containers: their output, their processes, and the timelines of their pods.

pub(crate) mod histories;
pub mod instance;
pub mod log_store;
pub mod logs;
pub(crate) mod toolbox;
