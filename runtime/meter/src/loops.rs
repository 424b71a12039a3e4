//! Reshapes loops so that they check the counter less often.
//!
//! A loop with one back edge checks on that edge, so entering and leaving it is free. A small innermost loop is also
//! unrolled, so that several iterations share one check. Every other loop checks at the start of each iteration.

use std::collections::HashMap;

use wasm_encoder::BlockType;

use crate::ir::{Body, Kind, Label, LabelInfo, Op};

/// Maximum number of instructions in all copies of an unrolled loop.
const UNROLLED_SIZE: usize = 160;
/// Maximum number of copies of a loop's body.
const MAX_COPIES: usize = 4;
/// Size in bytes above which a function's loops are not unrolled, so that it stays within the size limit.
const MAX_UNROLLED_FUNCTION: usize = 256 << 10;

const I32_EQZ: &[u8] = &[0x45];

/// Reshapes the loops of a function. The cost of every path stays the same.
pub(crate) fn reshape(body: &mut Body<'_>) {
    let mut back_edges = vec![0_usize; body.labels.len()];
    body.ops.iter().flat_map(Op::targets).for_each(|label| back_edges[*label] += 1);
    let mut shapes = HashMap::new();
    let mut rest = std::mem::take(&mut body.ops).into_iter();
    while let Some(op) = rest.next() {
        match op {
            Op::Open(label) if body.labels[label].kind.is_loop() => {
                let info = body.labels[label];
                let copies = if body.size > MAX_UNROLLED_FUNCTION { 1 } else { copies(body, label, rest.as_slice()) };
                if info.takes_values || info.is_handler || (copies == 1 && back_edges[label] > 1) {
                    body.ops.push(op);
                    continue;
                }
                let shape = Shape::open(body, label);
                let original = rest.as_slice().iter().take_while(|op| !matches!(op, Op::End(end) if *end == label));
                for _ in 1..copies {
                    shape.push_copy(body, original.clone());
                }
                // The original body is the last copy. Its label now names the block that ends at the latch.
                body.labels[label] = LabelInfo::new(Kind::Block, BlockType::Empty, false);
                body.ops.push(op);
                shapes.insert(label, shape);
            }
            Op::End(label) => match shapes.remove(&label) {
                Some(shape) => {
                    shape.end_copy(body, label);
                    body.ops.extend([Op::Latch(shape.header), Op::End(shape.header), Op::End(shape.exit)]);
                }
                None => body.ops.push(op),
            },
            op => body.ops.push(op),
        }
    }
}

/// Returns the number of copies to make of the loop whose body is at the start of `ops`.
fn copies(body: &Body<'_>, label: Label, ops: &[Op<'_>]) -> usize {
    let (mut size, mut repeats) = (0, false);
    for op in ops {
        repeats |= op.targets().contains(&label);
        size += match op {
            Op::End(end) if *end == label && repeats => return (UNROLLED_SIZE / size.max(1)).clamp(1, MAX_COPIES),
            Op::End(end) if *end == label => return 1,
            Op::Open(inner) if body.labels[*inner].kind.is_loop() => return 1,
            Op::Call { .. } | Op::ChargeLength { .. } | Op::Try(..) | Op::BrTable(_) => return 1,
            // Free instructions take space too.
            Op::Code { bytes, cost, .. } => (*cost as usize).max(bytes.len() / 8),
            Op::Open(_) => 1,
            _ => 0,
        };
        if size > UNROLLED_SIZE {
            break;
        }
    }
    1
}

/// The labels of a reshaped loop:
///
/// ```text
/// block $exit
///   loop $header
///     block $next  BODY  br $exit  end    ;; once per copy; a back edge in BODY branches to $next
///     LATCH $header
///   end
/// end
/// ```
struct Shape {
    original: Label,
    exit: Label,
    header: Label,
}

impl Shape {
    fn open(body: &mut Body<'_>, original: Label) -> Self {
        let ty = body.labels[original].ty;
        let exit = body.add_label(LabelInfo::new(Kind::Block, ty, !matches!(ty, BlockType::Empty)));
        let header = body.add_label(LabelInfo::new(Kind::LatchedLoop, ty, false));
        body.ops.extend([Op::Open(exit), Op::Open(header)]);
        Self { original, exit, header }
    }

    /// Appends a copy of the loop's body, with new labels for its blocks.
    fn push_copy<'a: 'o, 'o>(&self, body: &mut Body<'a>, ops: impl Iterator<Item = &'o Op<'a>>) {
        let next = body.add_label(LabelInfo::new(Kind::Block, BlockType::Empty, false));
        body.ops.push(Op::Open(next));
        let mut renamed = HashMap::from([(self.original, next)]);
        for op in ops {
            let mut op = op.clone();
            match &mut op {
                Op::Open(label) => {
                    let copy = body.add_label(body.labels[*label]);
                    renamed.insert(std::mem::replace(label, copy), copy);
                }
                Op::Else(label) | Op::End(label) | Op::Br(label) | Op::BrIf(label) | Op::BrOn { label, .. } => {
                    *label = renamed.get(label).copied().unwrap_or(*label);
                }
                Op::Code { .. } | Op::Exit { .. } => {}
                _ => unreachable!("a loop with other operations is not unrolled"),
            }
            body.ops.push(op);
        }
        self.end_copy(body, next);
    }

    /// Ends the block around a copy of the body, whose end leaves the loop.
    fn end_copy(&self, body: &mut Body<'_>, next: Label) {
        match body.ops.last() {
            Some(op) if op.is_terminator() => {}
            // Invert the usual last branch, so that the next iteration is reached without a jump.
            Some(Op::BrIf(label)) if *label == next && !body.labels[self.exit].takes_values => {
                body.ops.pop();
                body.ops.extend([Op::free(I32_EQZ), Op::BrIf(self.exit)]);
            }
            _ => body.ops.push(Op::Br(self.exit)),
        }
        body.ops.push(Op::End(next));
    }
}
