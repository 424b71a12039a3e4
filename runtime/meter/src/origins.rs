//! The positions that instructions had before the rewrite, for debuggers.

use std::collections::HashMap;

use crate::ir::Body;

/// Consecutive instructions that the rewrite has copied. Offsets are relative to the start of the function's body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    new: usize,
    old: usize,
    length: usize,
}

impl Span {
    /// Describes `bytes`, which are copied to the offset `new`. Returns `None` if they are not part of the original body.
    pub(crate) fn from_copy(body: &Body<'_>, bytes: &[u8], new: usize) -> Option<Self> {
        let old = bytes.as_ptr().addr().checked_sub(body.declarations.as_ptr().addr())?;
        (old < body.size && !bytes.is_empty()).then_some(Self { new, old, length: bytes.len() })
    }

    /// Returns the span after `count` bytes have been inserted before it.
    pub(crate) fn shifted(self, count: usize) -> Self {
        Self { new: self.new + count, ..self }
    }
}

/// A map from the instructions of a rewritten binary to those of the original.
#[derive(Debug, Default)]
pub struct Origins {
    /// Address of the original binary in memory, or `None` if nothing is recorded.
    base: Option<usize>,
    /// The spans of each function, by the position of its body in the original binary.
    functions: HashMap<usize, Vec<Span>>,
}

impl Origins {
    /// Rewrites a binary like [`instrument`](crate::instrument), and also returns the origins of its instructions.
    ///
    /// # Errors
    /// Fails if the binary is invalid or cannot be metered.
    pub fn instrument(binary: &[u8]) -> Result<(Vec<u8>, Self), crate::Error> {
        let mut origins = Self { base: Some(binary.as_ptr().addr()), functions: HashMap::new() };
        let rewritten = crate::instrument_recording(binary, crate::MAX_REPORT_INTERVAL, &mut origins)?;
        Ok((rewritten, origins))
    }

    pub(crate) fn record(&mut self, body: &Body<'_>, spans: Vec<Span>) {
        if let Some(base) = self.base {
            self.functions.insert(body.declarations.as_ptr().addr() - base, spans);
        }
    }

    /// Converts an offset in the rewritten body of a function to a position in the original binary. `body` is the
    /// position of the original body. Added code counts as part of the instruction before it.
    #[must_use]
    pub fn position(&self, body: usize, offset: usize) -> Option<usize> {
        let spans = self.functions.get(&body)?;
        let preceding = &spans[..spans.partition_point(|span| span.new <= offset)];
        Some(body + preceding.last().map_or(0, |span| span.old + (offset - span.new).min(span.length - 1)))
    }
}
