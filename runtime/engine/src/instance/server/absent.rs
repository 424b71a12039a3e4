//! Replaces `server.rs` in a build without the feature `network`.

use std::path::PathBuf;
use std::sync::Arc;

use wasmtime::component::InstancePre;

use super::context::{ExecContext, ServerParts};
use super::outcome::Ended;
use crate::host::guest::Guest;

pub(crate) struct Pools;

impl Pools {
    pub(crate) fn new(_: husk_compiler::CodeConfig) -> Self {
        Self
    }
}

#[derive(Clone)]
pub(crate) enum Handler {}

impl Handler {
    pub(crate) fn new(_: &InstancePre<Guest>, _: Option<PathBuf>) -> Option<Self> {
        None
    }
}

pub(crate) async fn serve(_: Arc<ExecContext>, handler: Handler, _: ServerParts) -> Ended {
    match handler {}
}
