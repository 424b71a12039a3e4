//! The built-in functions of awk.

use std::io::Write;

use super::ast::{Expr, FS, RLENGTH, RSTART};
use super::record::split_at_matches;
use super::value::{Array, Value};
use super::{Awk, Run};
use crate::applets::date::{Time, Zone};
use crate::regex::Regex;

/// The name of a function, and its minimum and maximum number of arguments.
type Builtin = (&'static str, u8, u8);

#[rustfmt::skip]
const BUILTINS: [Builtin; 32] = [
    ("length", 0, 1), ("substr", 2, 3), ("index", 2, 2), ("split", 2, 3), ("match", 2, 2), ("sprintf", 1, u8::MAX),
    ("sub", 2, 3), ("gsub", 2, 3), ("gensub", 3, 4), ("tolower", 1, 1), ("toupper", 1, 1),
    ("int", 1, 1), ("sqrt", 1, 1), ("exp", 1, 1), ("log", 1, 1), ("sin", 1, 1), ("cos", 1, 1), ("atan2", 2, 2),
    ("rand", 0, 0), ("srand", 0, 1),
    ("and", 2, 2), ("or", 2, 2), ("xor", 2, 2), ("compl", 1, 1), ("lshift", 2, 2), ("rshift", 2, 2),
    ("system", 1, 1), ("close", 1, 1), ("fflush", 0, 1), ("systime", 0, 0), ("strftime", 0, 2), ("mktime", 1, 1),
];

pub(super) fn find(name: &str) -> Option<Builtin> {
    BUILTINS.iter().find(|(known, ..)| *known == name).copied()
}

impl Awk<'_> {
    /// Calls a function. The parser has checked the number of arguments and added an omitted `$0`.
    #[inline(never)]
    pub(super) fn builtin(&mut self, name: &str, args: &[Expr]) -> Run<Value> {
        match (name, args) {
            ("length", [Expr::Variable(variable)])
                if self.slot(*variable).array.as_ref().is_some_and(|array| array.borrow().len() > 0) =>
            {
                Ok(Value::count(self.array(*variable).borrow().len()))
            }
            ("split", _) => self.split_into(args),
            ("match", [text, regex]) => {
                let text = self.eval_text(text)?;
                let found = self.regex(regex)?.find(&text, 0).map(|found| found.range());
                self.globals[RLENGTH].value =
                    found.as_ref().map_or(Value::Number(-1.0), |found| Value::count(found.len()));
                self.globals[RSTART].value = Value::count(found.map_or(0, |found| found.start + 1));
                Ok(self.globals[RSTART].value.clone())
            }
            ("sub" | "gsub", [regex, replacement, target]) => {
                let (regex, replacement, place) =
                    (self.regex(regex)?, self.eval_text(replacement)?, self.place(target)?);
                let text = self.load(&place).and_then(|value| self.string(&value))?;
                let (new, count) = substitute(&regex, &text, &replacement, (name == "sub").then_some(1), false);
                if count > 0 {
                    self.store(&place, Value::text(&new))?;
                }
                Ok(Value::count(count))
            }
            ("gensub", [regex, replacement, which, text]) => {
                let (regex, replacement, which) =
                    (self.regex(regex)?, self.eval_text(replacement)?, self.eval_text(which)?);
                let nth = (!matches!(*which, [b'g' | b'G', ..])).then(|| (Value::Text(which).number() as usize).max(1));
                Ok(Value::text(&substitute(&regex, &self.eval_text(text)?, &replacement, nth, true).0))
            }
            _ => self.eval_all(args).and_then(|values| self.apply(name, &values)),
        }
    }

    fn split_into(&mut self, args: &[Expr]) -> Run<Value> {
        let Expr::Variable(array) = args[1] else { return Err("split: the second argument must be an array".into()) };
        let text = self.eval_text(&args[0])?;
        let fields = match args.get(2) {
            Some(Expr::Regex(regex)) => split_at_matches(&text, regex),
            Some(separator) => self.eval_text(separator).and_then(|separator| self.split(&text, &separator))?,
            None => self.split(&text, &self.special(FS)?)?,
        };
        let (count, mut elements) = (fields.len(), Array::default());
        for (index, field) in fields.into_iter().enumerate() {
            *elements.entry((index + 1).to_string().as_bytes()) = field;
        }
        *self.array(array).borrow_mut() = elements;
        Ok(Value::count(count))
    }

    /// Calls a function whose arguments are plain values.
    #[inline(never)]
    fn apply(&mut self, name: &str, args: &[Value]) -> Run<Value> {
        let number = |index: usize| args.get(index).map(Value::number);
        let (x, y) = (number(0).unwrap_or(0.0), number(1).unwrap_or(0.0));
        let (bits, other_bits) = (x as i64 as u64, y as i64 as u64);
        Ok(Value::Number(match name {
            "int" => x.trunc(),
            "sqrt" => x.sqrt(),
            "exp" => x.exp(),
            "log" => x.ln(),
            "sin" => x.sin(),
            "cos" => x.cos(),
            "atan2" => x.atan2(y),
            "and" => (bits & other_bits) as f64,
            "or" => (bits | other_bits) as f64,
            "xor" => (bits ^ other_bits) as f64,
            "compl" => !bits as f64,
            "lshift" => bits.unbounded_shl(y as u32) as f64,
            "rshift" => bits.unbounded_shr(y as u32) as f64,
            "systime" => Time::now().seconds as f64,
            "rand" => self.random(),
            "srand" => {
                let seed = number(0).unwrap_or_else(|| Time::now().seconds as f64);
                self.random_state = seed.to_bits();
                std::mem::replace(&mut self.seed, seed)
            }
            "fflush" => self.context.output.clone().flush().map(|()| 0.0)?,
            _ => return self.apply_to_text(name, args),
        }))
    }

    fn apply_to_text(&mut self, name: &str, args: &[Value]) -> Run<Value> {
        let text = self.string(args.first().unwrap_or(&Value::Unset))?;
        Ok(match name {
            "length" => Value::count(text.len()),
            "tolower" => Value::text(&text.to_ascii_lowercase()),
            "toupper" => Value::text(&text.to_ascii_uppercase()),
            "sprintf" => Value::text(&self.sprintf(&text, &args[1..])?),
            "substr" => {
                let rest = text.get((args[1].number() as usize).saturating_sub(1)..).unwrap_or_default();
                Value::text(&rest[..args.get(2).map_or(usize::MAX, |length| length.number() as usize).min(rest.len())])
            }
            "index" => {
                let part = self.string(&args[1])?;
                Value::count(text.windows(part.len().max(1)).position(|window| *window == *part).map_or(0, |at| at + 1))
            }
            "system" => {
                Value::Number(self.run_command(&text, self.context.input.clone(), self.context.output.clone())?.into())
            }
            "close" => Value::Number(self.close(&text)?.into()),
            "mktime" => {
                let mut numbers = text.split(u8::is_ascii_whitespace).filter(|part| !part.is_empty());
                let fields = [(); 6].map(|()| str::from_utf8(numbers.next()?).ok()?.parse::<i32>().ok());
                let time = Zone::from_environment(self.context)?.time(fields.map(|field| field.unwrap_or(0).into()));
                Value::Number(if fields.contains(&None) { -1.0 } else { time.seconds as f64 })
            }
            _ => {
                let format = if args.is_empty() { "%a %b %d %T %Z %Y".into() } else { String::from_utf8_lossy(&text) };
                let time = args.get(1).map_or_else(Time::now, |seconds| Time::from_seconds(seconds.number() as i64));
                Value::text(Zone::from_environment(self.context)?.format(&format, time)?.as_bytes())
            }
        })
    }

    /// Returns the next number of a SplitMix64 sequence, scaled to the range from 0 to 1.
    fn random(&mut self) -> f64 {
        self.random_state = self.random_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random_state ^ (self.random_state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) >> 11) as f64 / (1_u64 << 53) as f64
    }
}

/// Replaces the nth match, or all matches, and returns the new text and the number of replacements.
fn substitute(
    regex: &Regex,
    text: &[u8],
    replacement: &[u8],
    nth: Option<usize>,
    has_groups: bool,
) -> (Vec<u8>, usize) {
    let (mut new, mut end, mut count) = (Vec::new(), 0, 0);
    for found in regex.find_all(text).skip(nth.unwrap_or(1) - 1).take(nth.map_or(usize::MAX, |_| 1)) {
        new.extend(&text[end..found.range().start]);
        (end, count) = (found.range().end, count + 1);
        let mut rest = replacement;
        loop {
            let (part, length) = match rest {
                [] => break,
                [b'&', ..] => (found.group(0, text), 1),
                [b'\\', b'&' | b'\\', ..] => (&rest[1..2], 2),
                [b'\\', digit @ b'0'..=b'9', ..] if has_groups => (found.group(usize::from(digit - b'0'), text), 2),
                _ => (&rest[..1], 1),
            };
            new.extend(part);
            rest = &rest[length..];
        }
    }
    new.extend(&text[end..]);
    (new, count)
}
