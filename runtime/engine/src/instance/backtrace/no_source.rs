//! Replaces `source.rs` in a build without the feature `source-lines`.

use std::sync::Arc;

use wasmtime::FrameInfo;

use super::FrameSource;
use crate::code::image::ModuleFile;
use crate::instance::engine_state::EngineState;

/// The debug information of a program, which this build cannot read.
#[derive(Debug)]
pub(crate) struct DebugInfo;

impl DebugInfo {
    pub(crate) fn new(_: &ModuleFile) -> Arc<Self> {
        Arc::new(Self)
    }

    pub(crate) async fn locate(self: &Arc<Self>, _: &EngineState, _: &[FrameInfo]) -> Vec<FrameSource> {
        Vec::new()
    }
}
