//! A backtracking search. It tries each branch at most once per position, so it takes linear time unless the pattern
//! has back-references.

use super::{Anchor, Captures, GROUP_SLOTS, Instruction, Regex, UNSET, decode, is_word};

/// Deferred work on the backtracking stack.
enum Task {
    Try { index: usize, at: usize },
    Restore { slot: usize, value: usize },
}

struct Search<'a> {
    regex: &'a Regex,
    text: &'a [u8],
    /// The position that the first row of `visited` stands for.
    origin: usize,
    /// One bit for each position and instruction. It grows only as far as the search advances.
    visited: Vec<u8>,
    stack: Vec<Task>,
    slots: Vec<usize>,
}

/// Returns the leftmost match. Unless `wants_longest` is set, its end is arbitrary.
pub(super) fn find(regex: &Regex, text: &[u8], from: usize, wants_longest: bool) -> Option<Captures> {
    let mut search = Search { regex, text, origin: from, visited: Vec::new(), stack: Vec::new(), slots: Vec::new() };
    let mut start = from;
    while start <= text.len() {
        match regex.program[0] {
            Instruction::Anchor(Anchor::Start) if start > 0 => return None,
            Instruction::Byte(first) if !regex.ignores_case => {
                start += text[start..].iter().position(|byte| *byte == first)?;
            }
            _ => {}
        }
        if let Some(found) = search.match_at(start, wants_longest) {
            return Some(found);
        }
        start += decode(&text[start..])?.1;
    }
    None
}

impl Search<'_> {
    fn match_at(&mut self, start: usize, wants_longest: bool) -> Option<Captures> {
        if self.visited.len() <= (start - self.origin) * self.row_length() {
            self.visited.clear();
            self.origin = start;
        }
        self.slots.resize(self.regex.slots, UNSET);
        self.stack.push(Task::Try { index: 0, at: start });
        let mut best: Option<Captures> = None;
        while let Some(task) = self.stack.pop() {
            let end = match task {
                Task::Restore { slot, value } => {
                    self.slots[slot] = value;
                    continue;
                }
                Task::Try { index, at } => self.run(index, at),
            };
            if let Some(end) = end.filter(|end| best.as_ref().is_none_or(|best| *end > best.range().end)) {
                let mut slots = [UNSET; GROUP_SLOTS];
                slots.copy_from_slice(&self.slots[..GROUP_SLOTS]);
                (slots[0], slots[1]) = (start, end);
                best = Some(Captures(slots));
                if !wants_longest || end == self.text.len() {
                    break;
                }
            }
        }
        best
    }

    fn row_length(&self) -> usize {
        self.regex.program.len().div_ceil(8)
    }

    /// Marks an instruction as visited at a position, and returns whether this is the first visit.
    fn visit(&mut self, index: usize, at: usize) -> bool {
        let (byte, bit) = ((at - self.origin) * self.row_length() + index / 8, 1 << (index % 8));
        if byte >= self.visited.len() {
            self.visited.resize(byte + 1, 0);
        }
        let is_first = self.visited[byte] & bit == 0;
        self.visited[byte] |= bit;
        is_first
    }

    /// Follows the preferred branches, and returns the end of the match that they lead to.
    fn run(&mut self, mut index: usize, mut at: usize) -> Option<usize> {
        let (regex, text) = (self.regex, self.text);
        let is_equal = |a: &[u8], b: &[u8]| if regex.ignores_case { a.eq_ignore_ascii_case(b) } else { a == b };
        loop {
            match regex.program[index] {
                Instruction::Match => return Some(at),
                Instruction::Byte(byte) => at += is_equal(&[byte], text.get(at..=at)?).then_some(1)?,
                Instruction::Any => at += decode(&text[at..])?.1,
                Instruction::Set(set) => {
                    let (code, length) = decode(&text[at..])?;
                    let set = &regex.sets[set];
                    let contains = |code| set.ranges.iter().any(|(low, high)| (*low..=*high).contains(&code));
                    let has_other_case = regex.ignores_case && text[at].is_ascii_alphabetic();
                    let is_member = contains(code) || (has_other_case && contains(code ^ 0x20));
                    at += (is_member != set.is_negated).then_some(length)?;
                }
                Instruction::Anchor(anchor) => holds(anchor, text, at).then_some(())?,
                Instruction::Save(slot) => {
                    self.stack.push(Task::Restore { slot, value: self.slots[slot] });
                    self.slots[slot] = at;
                }
                Instruction::Progress(slot) => (self.slots[slot] != at).then_some(())?,
                Instruction::BackReference(group) => {
                    let earlier = text.get(self.slots[2 * group]..self.slots[2 * group + 1])?;
                    at += is_equal(earlier, text.get(at..at + earlier.len())?).then_some(earlier.len())?;
                }
                Instruction::Split(distance) => {
                    (regex.has_back_references || self.visit(index, at)).then_some(())?;
                    self.stack.push(Task::Try { index: index.wrapping_add_signed(distance), at });
                }
                Instruction::Jump(distance) => {
                    index = index.wrapping_add_signed(distance);
                    continue;
                }
            }
            index += 1;
        }
    }
}

fn holds(anchor: Anchor, text: &[u8], at: usize) -> bool {
    let (before, after) = (text[..at].last().is_some_and(is_word), text.get(at).is_some_and(is_word));
    match anchor {
        Anchor::Start => at == 0,
        Anchor::End => at == text.len(),
        Anchor::WordBoundary => before != after,
        Anchor::NoWordBoundary => before == after,
        Anchor::WordStart => !before && after,
        Anchor::WordEnd => before && !after,
        Anchor::NoWordBefore => !before,
        Anchor::NoWordAfter => !after,
    }
}
