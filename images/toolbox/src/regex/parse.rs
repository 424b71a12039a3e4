//! Compilation of a pattern to instructions.

use super::{Anchor, GROUP_SLOTS, Instruction, Options, Regex, Set, Syntax, class, decode, is_word};

/// Maximum number of instructions, which counted repetitions multiply.
const MAX_INSTRUCTIONS: usize = 50_000;
/// Maximum depth of nested groups.
const MAX_DEPTH: usize = 100;

type Code = Vec<Instruction>;
type Parsed<T> = Result<T, &'static str>;

struct Parser<'a> {
    rest: &'a [u8],
    is_extended: bool,
    depth: usize,
    regex: Regex,
}

pub(super) fn compile(pattern: &[u8], options: Options) -> Parsed<Regex> {
    let regex = Regex {
        program: Vec::new(),
        sets: Vec::new(),
        groups: 0,
        slots: GROUP_SLOTS,
        ignores_case: options.ignores_case,
        has_back_references: false,
    };
    let mut parser = Parser { rest: pattern, is_extended: options.syntax == Syntax::Extended, depth: 0, regex };
    let mut program = match options.syntax {
        Syntax::Fixed => pattern.iter().copied().map(Instruction::Byte).collect(),
        _ => parser.alternatives()?,
    };
    if options.is_whole_text {
        program = enclose(Instruction::Anchor(Anchor::Start), program, Instruction::Anchor(Anchor::End));
    } else if options.is_whole_word {
        program = enclose(Instruction::Anchor(Anchor::NoWordBefore), program, Instruction::Anchor(Anchor::NoWordAfter));
    }
    program.push(Instruction::Match);
    Ok(Regex { program, ..parser.regex })
}

fn enclose(first: Instruction, mut code: Code, last: Instruction) -> Code {
    code.insert(0, first);
    code.push(last);
    code
}

impl Parser<'_> {
    /// Returns the text after an operator that needs a backslash only in a basic expression.
    fn after_operator<'t>(&self, text: &'t [u8], operator: u8) -> Option<&'t [u8]> {
        if self.is_extended { text.strip_prefix(&[operator]) } else { text.strip_prefix(&[b'\\', operator]) }
    }

    fn operator(&mut self, operator: u8) -> bool {
        self.after_operator(self.rest, operator).map(|rest| self.rest = rest).is_some()
    }

    fn consume(&mut self, byte: u8) -> bool {
        self.rest.strip_prefix(&[byte]).map(|rest| self.rest = rest).is_some()
    }

    fn is_at_branch_end(&self) -> bool {
        let is_next = |operator| self.after_operator(self.rest, operator).is_some();
        self.rest.is_empty() || is_next(b'|') || (self.depth > 0 && is_next(b')'))
    }

    fn alternatives(&mut self) -> Parsed<Code> {
        let mut code = self.branch()?;
        while self.operator(b'|') {
            let next = self.branch()?;
            let split = Instruction::Split(code.len() as isize + 2);
            code = enclose(split, code, Instruction::Jump(next.len() as isize + 1));
            code.extend(next);
        }
        Ok(code)
    }

    fn branch(&mut self) -> Parsed<Code> {
        let mut code = Code::new();
        // In a basic expression, `^` is an anchor only here, and a `*` after it is a literal.
        if self.consume(b'^') {
            code.push(Instruction::Anchor(Anchor::Start));
        }
        while !self.is_at_branch_end() {
            let mut atom = self.atom()?;
            while let Some((min, max)) = self.quantifier()? {
                atom = self.repeat(&atom, min, max)?;
            }
            code.extend(atom);
            if code.len() > MAX_INSTRUCTIONS {
                return Err("the expression is too big");
            }
        }
        Ok(code)
    }

    fn quantifier(&mut self) -> Parsed<Option<(usize, Option<usize>)>> {
        if self.consume(b'*') {
            return Ok(Some((0, None)));
        } else if self.operator(b'+') {
            return Ok(Some((1, None)));
        } else if self.operator(b'?') {
            return Ok(Some((0, Some(1))));
        }
        match self.after_operator(self.rest, b'{') {
            Some(rest @ [b'0'..=b'9' | b',', ..]) => self.rest = rest,
            Some(_) if !self.is_extended => return Err("invalid repetition count"),
            _ => return Ok(None),
        }
        let min = self.number().unwrap_or(0);
        let max = if self.consume(b',') { self.number() } else { Some(min) };
        if !self.operator(b'}') || max.is_some_and(|max| max < min) {
            return Err("invalid repetition count");
        }
        Ok(Some((min, max)))
    }

    fn number(&mut self) -> Option<usize> {
        let mut number = None;
        while let [digit @ b'0'..=b'9', rest @ ..] = self.rest {
            number = Some((number.unwrap_or(0) * 10 + usize::from(digit - b'0')).min(MAX_INSTRUCTIONS));
            self.rest = rest;
        }
        number
    }

    fn repeat(&mut self, atom: &[Instruction], min: usize, max: Option<usize>) -> Parsed<Code> {
        if (atom.len() + 1).saturating_mul(max.unwrap_or(min)) > MAX_INSTRUCTIONS {
            return Err("the expression is too big");
        }
        let mut code = atom.repeat(min);
        let Some(max) = max else {
            let mut body = atom.to_vec();
            if !matches!(atom, [Instruction::Byte(_) | Instruction::Any | Instruction::Set(_)]) {
                body = enclose(Instruction::Save(self.regex.slots), body, Instruction::Progress(self.regex.slots));
                self.regex.slots += 1;
            }
            let length = body.len() as isize;
            code.extend(enclose(Instruction::Split(length + 2), body, Instruction::Jump(-length - 1)));
            return Ok(code);
        };
        for left in (1..=max - min).rev() {
            code.push(Instruction::Split((left * (atom.len() + 1)) as isize));
            code.extend(atom);
        }
        Ok(code)
    }

    fn atom(&mut self) -> Parsed<Code> {
        if self.operator(b'(') {
            return self.group();
        }
        let (_, length) = decode(self.rest).ok_or("unexpected end")?;
        let (letter, rest) = self.rest.split_at(length);
        self.rest = rest;
        Ok(vec![match letter {
            b"." => Instruction::Any,
            b"[" => self.bracket()?,
            b"\\" => self.escape()?,
            b"^" if self.is_extended => Instruction::Anchor(Anchor::Start),
            b"$" if self.is_extended || self.is_at_branch_end() => Instruction::Anchor(Anchor::End),
            // As in glibc, these repeat the empty string if nothing precedes them, so that `*.log` matches.
            b"*" | b"+" | b"?" if self.is_extended => return Ok(Code::new()),
            _ => return Ok(letter.iter().copied().map(Instruction::Byte).collect()),
        }])
    }

    fn group(&mut self) -> Parsed<Code> {
        self.regex.groups += 1;
        let slot = 2 * self.regex.groups;
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err("groups are nested too deeply");
        }
        let code = self.alternatives()?;
        self.depth -= 1;
        if !self.operator(b')') {
            return Err("unmatched (");
        }
        Ok(if slot < GROUP_SLOTS { enclose(Instruction::Save(slot), code, Instruction::Save(slot + 1)) } else { code })
    }

    fn escape(&mut self) -> Parsed<Instruction> {
        let byte = *self.rest.split_off_first().ok_or("trailing backslash")?;
        let test = match byte {
            b'w' | b'W' => Some(is_word as fn(&u8) -> bool),
            b's' | b'S' => class(b"space"),
            b'd' | b'D' => class(b"digit"),
            _ => None,
        };
        if let Some(test) = test {
            return Ok(self.set(members(test), byte.is_ascii_uppercase()));
        }
        Ok(match byte {
            b'b' => Instruction::Anchor(Anchor::WordBoundary),
            b'B' => Instruction::Anchor(Anchor::NoWordBoundary),
            b'<' => Instruction::Anchor(Anchor::WordStart),
            b'>' => Instruction::Anchor(Anchor::WordEnd),
            b'`' => Instruction::Anchor(Anchor::Start),
            b'\'' => Instruction::Anchor(Anchor::End),
            b't' => Instruction::Byte(b'\t'),
            b')' if !self.is_extended => return Err("unmatched )"),
            b'1'..=b'9' if usize::from(byte - b'0') > self.regex.groups => return Err("invalid back-reference"),
            b'1'..=b'9' => {
                self.regex.has_back_references = true;
                Instruction::BackReference(usize::from(byte - b'0'))
            }
            _ => Instruction::Byte(byte),
        })
    }

    /// Parses a bracket expression, in which a backslash is a literal.
    fn bracket(&mut self) -> Parsed<Instruction> {
        let is_negated = self.consume(b'^');
        let mut ranges = Vec::new();
        while ranges.is_empty() || !self.consume(b']') {
            if let Some(rest) = self.rest.strip_prefix(b"[:") {
                let end = rest.windows(2).position(|pair| pair == b":]").ok_or("unmatched [")?;
                ranges.extend(members(class(&rest[..end]).ok_or("unknown character class")?));
                self.rest = &rest[end + 2..];
                continue;
            }
            let low = self.member()?;
            let is_range = !self.rest.starts_with(b"-]") && self.consume(b'-');
            let high = if is_range { self.member()? } else { low };
            if high < low {
                return Err("invalid range");
            }
            ranges.push((low, high));
        }
        Ok(self.set(ranges, is_negated))
    }

    fn member(&mut self) -> Parsed<u32> {
        let (code, length) = match self.rest {
            [b'[', b'.', byte, b'.', b']', ..] | [b'[', b'=', byte, b'=', b']', ..] => (u32::from(*byte), 5),
            rest => decode(rest).ok_or("unmatched [")?,
        };
        self.rest = &self.rest[length..];
        Ok(code)
    }

    fn set(&mut self, ranges: Vec<(u32, u32)>, is_negated: bool) -> Instruction {
        self.regex.sets.push(Set { ranges, is_negated });
        Instruction::Set(self.regex.sets.len() - 1)
    }
}

/// Returns the ranges of the ASCII characters that pass a test.
fn members(test: fn(&u8) -> bool) -> Vec<(u32, u32)> {
    let mut ranges: Vec<(u32, u32)> = Vec::new();
    for code in (0..128).filter(test).map(u32::from) {
        match ranges.last_mut() {
            Some((_, high)) if *high + 1 == code => *high = code,
            _ => ranges.push((code, code)),
        }
    }
    ranges
}
