//! Formats the backtraces of traps.

#[cfg_attr(not(feature = "source-lines"), path = "backtrace/no_source.rs")]
mod source;

use std::fmt::Write as _;

use husk_compiler::names::demangle_rust;
use wasmtime::FrameInfo;

pub(crate) use self::source::DebugInfo;

/// Maximum number of frames that are shown.
const MAX_SHOWN_FRAMES: usize = 64;
/// Maximum size of the frames' text, in bytes.
const MAX_BYTES: usize = 16 << 10;
/// Prefixes of the functions that a Rust program calls to panic.
const PANIC_FUNCTIONS: [&str; 4] =
    ["core::panicking::", "core::option::unwrap_failed", "core::option::expect_failed", "core::result::unwrap_failed"];

/// The source code that a frame was executing.
#[derive(Debug, Default)]
pub(crate) struct FrameSource {
    /// The names and locations of the functions that were inlined into the frame's own, innermost first.
    inlined: Vec<(String, Option<String>)>,
    /// The location in the frame's own function.
    location: Option<String>,
}

/// Returns the demangled name of a frame's function, or its index if the module has no names.
pub(crate) fn function_name(frame: &FrameInfo) -> String {
    frame.func_name().map_or_else(|| format!("<function {}>", frame.func_index()), demangle_rust)
}

/// Formats frames, innermost first, without a final line feed. `sources` is empty or has one element for each frame.
pub(crate) fn format(frames: &[FrameInfo], sources: &[FrameSource]) -> String {
    let is_same = |first: &FrameInfo, second: &FrameInfo| {
        wasmtime::Module::same(first.module(), second.module())
            && (first.func_index(), first.module_offset()) == (second.func_index(), second.module_offset())
    };

    let is_truncated = frames.len() >= husk_compiler::MAX_FRAMES.get();
    let skipped = panic_frames(frames);
    let frames = &frames[skipped..];
    let sources = sources.get(skipped..).unwrap_or_default();

    let mut text = String::from("backtrace:");
    let mut number = 0;
    for repeated in frames.chunk_by(is_same).take(MAX_SHOWN_FRAMES) {
        let mut entry = format_frame(number, &repeated[0], sources.get(number).unwrap_or(&FrameSource::default()));
        if repeated.len() > 1 {
            let _ = write!(entry, "\n      (repeated up to frame {})", number + repeated.len() - 1);
        }
        if text.len() + entry.len() > MAX_BYTES {
            break;
        }

        text.push_str(&entry);
        number += repeated.len();
    }

    if number < frames.len() || is_truncated {
        text.push_str("\n      (further frames omitted)");
    }
    text
}

/// Returns the number of innermost frames with which Rust's standard library handles a panic.
fn panic_frames(frames: &[FrameInfo]) -> usize {
    let starts_panic = |frame: &FrameInfo| {
        let name = function_name(frame);
        PANIC_FUNCTIONS.iter().any(|prefix| name.starts_with(prefix))
    };

    let first = frames.iter().position(starts_panic);
    first.and_then(|first| (first..frames.len()).find(|index| !starts_panic(&frames[*index]))).unwrap_or(0)
}

fn format_frame(number: usize, frame: &FrameInfo, source: &FrameSource) -> String {
    let inlined = source.inlined.iter().map(|(name, location)| (format!("{name} (inlined)"), location));

    let mut text = String::new();
    let mut label = format!("{number}:");
    for (name, location) in inlined.chain([(function_name(frame), &source.location)]) {
        let _ = write!(text, "\n{:>5} {name}", std::mem::take(&mut label));
        if let Some(location) = location {
            let _ = write!(text, "\n          at {location}");
        }
    }
    text
}
