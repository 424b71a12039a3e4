//! Looks up the files and lines of a backtrace.

use std::sync::{Arc, OnceLock};

use husk_compiler::Preemption;
use husk_compiler::source_map::{Instruction, SourceFrame, SourceMap};
use wasmtime::FrameInfo;

use super::FrameSource;
use crate::code::image::ModuleFile;
use crate::instance::engine_state::EngineState;

/// The debug information of a program, which is read at its first trap.
pub(crate) struct DebugInfo {
    file: ModuleFile,
    map: OnceLock<Option<SourceMap>>,
}

impl DebugInfo {
    pub(crate) fn new(file: &ModuleFile) -> Arc<Self> {
        Arc::new(Self { file: file.clone(), map: OnceLock::new() })
    }

    /// Returns the source of each frame. The list is empty if the engine does not debug its guests, if the module has no
    /// DWARF, or if its file has changed.
    pub(crate) async fn locate(self: &Arc<Self>, engine: &EngineState, frames: &[FrameInfo]) -> Vec<FrameSource> {
        // Only the code of a module with DWARF has offsets.
        let located = frames.iter().find(|frame| frame.module_offset().is_some());
        let Some(frame) = located.filter(|_| engine.debugging.is_some()) else { return Vec::new() };

        let preemption = Preemption::from_engine(frame.module().engine());
        let instructions: Vec<_> = frames.iter().map(instruction).collect();
        let this = self.clone();
        let locate = move || {
            let binary = this.map.get().is_none().then(|| this.file.compiler_input()).transpose().ok()?;
            let map = this.map.get_or_init(|| SourceMap::new(binary?, preemption)).as_ref()?;
            Some(map.locate(instructions.into_iter()).into_iter().map(frame_source).collect())
        };
        engine.blocking(locate).await.unwrap_or_default()
    }
}

fn instruction(frame: &FrameInfo) -> Option<Instruction> {
    let offset = frame.func_offset()?;
    Some(Instruction { body: frame.module_offset()? - offset, offset })
}

fn frame_source(mut frames: Vec<SourceFrame>) -> FrameSource {
    let location = frames.pop().and_then(|own| own.location);
    let describe = |frame: SourceFrame| (frame.function.unwrap_or_else(|| "<function>".into()), frame.location);
    FrameSource { inlined: frames.into_iter().map(describe).collect(), location }
}
