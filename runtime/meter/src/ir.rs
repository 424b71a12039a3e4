//! The form in which function bodies are analysed: control flow, with all other instructions left encoded.

use std::ops::Range;

use wasm_encoder::BlockType;

/// An index into [`Body::labels`]. Unlike a branch depth, it stays valid when blocks are added.
pub(crate) type Label = usize;

/// The label of the function's body. A branch to it returns.
pub(crate) const FUNCTION: Label = 0;

/// A decoded function.
pub(crate) struct Body<'a> {
    /// The encoded declarations of the locals, with their count.
    pub(crate) declarations: &'a [u8],
    /// Number of parameters and locals.
    pub(crate) local_count: u32,
    /// The locals that are worth saving around a report, with their types.
    pub(crate) saved_locals: Vec<(u32, wasm_encoder::ValType)>,
    /// Size of the original body, in bytes.
    pub(crate) size: usize,
    /// The operations, without unreachable code after a branch. The last one is the end of [`FUNCTION`].
    pub(crate) ops: Vec<Op<'a>>,
    pub(crate) labels: Vec<LabelInfo>,
    /// Reads and writes of `saved_locals`, which [`Op::Code`] refers to.
    pub(crate) accesses: Vec<Access>,
}

impl Body<'_> {
    pub(crate) fn add_label(&mut self, info: LabelInfo) -> Label {
        self.labels.push(info);
        self.labels.len() - 1
    }
}

/// Properties of a block.
#[derive(Clone, Copy)]
pub(crate) struct LabelInfo {
    pub(crate) kind: Kind,
    pub(crate) ty: BlockType,
    /// Whether a branch to the label takes operands.
    pub(crate) takes_values: bool,
    /// Whether a handler of a `try_table` branches to the label.
    pub(crate) is_handler: bool,
}

impl LabelInfo {
    pub(crate) fn new(kind: Kind, ty: BlockType, takes_values: bool) -> Self {
        Self { kind, ty, takes_values, is_handler: false }
    }
}

/// The kind of a block.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Block,
    If,
    /// A loop that checks the counter at the start of each iteration.
    Loop,
    /// A loop with one back edge, which is an [`Op::Latch`] unless the loop needs no check of its own.
    LatchedLoop,
}

impl Kind {
    pub(crate) fn is_loop(self) -> bool {
        matches!(self, Self::Loop | Self::LatchedLoop)
    }
}

/// An operation. Only [`Code`](Self::Code) costs fuel: the cost of any other instruction is added to the code before
/// it, so branches that the rewrite adds are free.
#[derive(Clone)]
pub(crate) enum Op<'a> {
    /// Straight-line instructions.
    Code {
        bytes: &'a [u8],
        cost: u32,
        accesses: Range<usize>,
    },
    /// A call that returns to this function.
    Call {
        bytes: &'a [u8],
        callee: Callee,
    },
    /// An instruction that leaves the function, unless it throws an exception that the function catches.
    Exit {
        bytes: &'a [u8],
        kind: Exit,
    },
    /// Charges the length that is on top of the stack, leaves it there, and checks the counter.
    ChargeLength {
        is_64: bool,
    },
    /// Checks the counter.
    Check,
    /// The start of a `block`, `if` or `loop`.
    Open(Label),
    /// The start of a `try_table`.
    Try(Label, Box<[Catch]>),
    Else(Label),
    End(Label),
    Br(Label),
    BrIf(Label),
    /// A `br_table`, whose last target is the default.
    BrTable(Box<[Label]>),
    /// A `br_on_*` instruction, encoded as `prefix`, the branch depth and `suffix`.
    BrOn {
        label: Label,
        prefix: &'a [u8],
        suffix: &'a [u8],
    },
    /// Checks the counter and branches to the start of a loop.
    Latch(Label),
}

impl<'a> Op<'a> {
    /// Returns instructions that cost nothing and access no saved local.
    pub(crate) const fn free(bytes: &'a [u8]) -> Self {
        Self::Code { bytes, cost: 0, accesses: 0..0 }
    }

    /// Returns the labels that the operation branches to, without exception handlers.
    pub(crate) fn targets(&self) -> &[Label] {
        match self {
            Self::Br(label) | Self::BrIf(label) | Self::Latch(label) | Self::BrOn { label, .. } => {
                std::slice::from_ref(label)
            }
            Self::BrTable(labels) => labels,
            _ => &[],
        }
    }

    /// Returns whether execution never continues with the next operation.
    pub(crate) fn is_terminator(&self) -> bool {
        matches!(self, Self::Exit { .. } | Self::Br(_) | Self::BrTable(_) | Self::Latch(_))
    }

    /// Returns the function that the operation calls or tail-calls.
    pub(crate) fn callee(&self) -> Option<Callee> {
        match self {
            Self::Call { callee, .. } | Self::Exit { kind: Exit::TailCall(callee), .. } => Some(*callee),
            _ => None,
        }
    }
}

/// The target of a call.
#[derive(Clone, Copy)]
pub(crate) enum Callee {
    Imported,
    /// A function of this module, by its position in the code section.
    Defined(usize),
    /// A function in a table or a reference.
    Indirect,
}

/// A way to leave a function.
#[derive(Clone, Copy)]
pub(crate) enum Exit {
    /// `return`, `throw` or `throw_ref`.
    ReturnOrThrow,
    TailCall(Callee),
    /// `unreachable`.
    Trap,
}

/// A handler of a `try_table`.
#[derive(Clone, Copy)]
pub(crate) struct Catch {
    /// The tag, or `None` for all exceptions.
    pub(crate) tag: Option<u32>,
    /// Whether the handler receives a reference to the exception.
    pub(crate) has_ref: bool,
    pub(crate) label: Label,
}

/// A read or write of a local, by its position in [`Body::saved_locals`].
#[derive(Clone, Copy)]
pub(crate) enum Access {
    Read(u8),
    Write(u8),
}
