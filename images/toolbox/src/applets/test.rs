//! `test` and `[`.

use std::cmp::Ordering;
use std::fs::Metadata;
use std::io::IsTerminal;

use super::fs::{self, Kind};
use super::{Context, Failure, Status, mode, user};
use crate::permissions::{self, Attributes};
use crate::shell::stream::Stream;

/// `test EXPRESSION`, `[ EXPRESSION ]`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let mut args: Vec<&str> = context.operands().iter().map(String::as_str).collect();
    if context.args[0].ends_with('[') && args.pop() != Some("]") {
        return Err(Failure::Message(2, "missing ]".to_owned()));
    }
    let mut test = Test { args: &args, position: 0, context };
    let holds = match args.len() {
        0 => false,
        _ => test.or().map_err(|message| Failure::Message(2, message))?,
    };
    if test.position < args.len() {
        return Err(Failure::Message(2, format!("{}: unexpected operand", args[test.position])));
    }
    Ok(i32::from(!holds))
}

/// A recursive-descent evaluator for the arguments of `test`.
struct Test<'a, 'c, 'x> {
    args: &'a [&'a str],
    position: usize,
    context: &'c Context<'x>,
}

impl<'a> Test<'a, '_, '_> {
    fn or(&mut self) -> Result<bool, String> {
        let mut holds = self.and()?;
        while self.take("-o") {
            holds |= self.and()?;
        }
        Ok(holds)
    }

    fn and(&mut self) -> Result<bool, String> {
        let mut holds = self.not()?;
        while self.take("-a") {
            holds &= self.not()?;
        }
        Ok(holds)
    }

    fn not(&mut self) -> Result<bool, String> {
        // `[ ! ]` tests whether the string is empty, and `[ ! = x ]` is a comparison.
        let left = self.args.len() - self.position;
        if left > 1 && self.args[self.position] == "!" && !(left == 3 && is_binary(self.args[self.position + 1])) {
            self.position += 1;
            return Ok(!self.not()?);
        }
        self.primary()
    }

    fn primary(&mut self) -> Result<bool, String> {
        let rest = &self.args[self.position..];
        match rest {
            [] => Err("argument expected".to_owned()),
            [left, operator, right, ..] if is_binary(operator) => {
                self.position += 3;
                self.compare(left, operator, right)
            }
            ["(", _, ..] => {
                self.position += 1;
                let holds = self.or()?;
                if self.take(")") { Ok(holds) } else { Err("closing parenthesis expected".to_owned()) }
            }
            [operator, operand, ..] if is_unary(operator) => {
                self.position += 2;
                self.check(operator, operand)
            }
            [text, ..] => {
                self.position += 1;
                Ok(!text.is_empty())
            }
        }
    }

    fn take(&mut self, word: &str) -> bool {
        let is_next = self.args.get(self.position) == Some(&word);
        self.position += usize::from(is_next);
        is_next
    }

    fn check(&self, operator: &str, operand: &str) -> Result<bool, String> {
        let Ok(path) = self.context.path(operand) else { return Ok(operator == "-z") };
        let is = |check: fn(&Metadata) -> bool| path.metadata().is_ok_and(|meta| check(&meta));
        let has = |check: &dyn Fn(Attributes) -> bool| permissions::get(&path, true).is_ok_and(check);
        Ok(match operator {
            "-n" => !operand.is_empty(),
            "-z" => operand.is_empty(),
            // The applets and the standard streams need not be files.
            "-e" | "-x" if operand.starts_with('/') && self.context.shell.is_built_in(operand) => true,
            "-e" | "-r" | "-w" if operand.starts_with("/dev/std") || operand == "/dev/null" => true,
            "-e" => path.exists(),
            "-r" => permissions::access(&path, 4).is_ok(),
            "-w" => permissions::access(&path, 2).is_ok(),
            "-x" => permissions::access(&path, 1).is_ok(),
            "-f" => is(Metadata::is_file),
            "-d" => is(Metadata::is_dir),
            "-s" => is(|meta| meta.len() > 0),
            "-h" | "-L" => path.symlink_metadata().is_ok_and(|meta| meta.is_symlink()),
            "-c" => operand == "/dev/null" || fs::info(&path, true).is_ok_and(|info| info.kind == Kind::Special('c')),
            "-b" | "-p" | "-S" => {
                let letter = char::from(operator.as_bytes()[1].to_ascii_lowercase());
                fs::info(&path, true).is_ok_and(|info| info.kind == Kind::Special(letter))
            }
            "-u" => has(&|own| own.mode & mode::SET_USER_ID != 0),
            "-g" => has(&|own| own.mode & mode::SET_GROUP_ID != 0),
            "-k" => has(&|own| own.mode & mode::STICKY != 0),
            "-O" => has(&|own| user::ids("Uid:").first() == Some(&own.user)),
            "-G" => has(&|own| user::ids("Gid:").first() == Some(&own.group)),
            "-t" => match operand.parse().map(|number| self.context.shell.fds.stream(number)) {
                Ok(Stream::Stdin) => std::io::stdin().is_terminal(),
                Ok(Stream::Stdout) => std::io::stdout().is_terminal(),
                Ok(Stream::Stderr) => std::io::stderr().is_terminal(),
                _ => false,
            },
            other => return Err(format!("{other}: unknown operator")),
        })
    }

    fn compare(&self, left: &str, operator: &str, right: &str) -> Result<bool, String> {
        let number = |text: &str| text.trim().parse::<i64>().map_err(|_| format!("{text}: bad number"));
        let numbers = || Ok::<Ordering, String>(number(left)?.cmp(&number(right)?));
        let info = |name: &str| self.context.path(name).and_then(|path| fs::info(&path, true)).ok();
        let files = || info(left).zip(info(right));
        Ok(match operator {
            "=" | "==" => left == right,
            "!=" => left != right,
            "<" => left < right,
            ">" => left > right,
            "-eq" => numbers()?.is_eq(),
            "-ne" => numbers()?.is_ne(),
            "-lt" => numbers()?.is_lt(),
            "-le" => numbers()?.is_le(),
            "-gt" => numbers()?.is_gt(),
            "-ge" => numbers()?.is_ge(),
            "-nt" => files().is_some_and(|(left, right)| left.modified > right.modified),
            "-ot" => files().is_some_and(|(left, right)| left.modified < right.modified),
            "-ef" => files().is_some_and(|(left, right)| left.id == right.id),
            other => return Err(format!("{other}: unknown operator")),
        })
    }
}

fn is_binary(word: &str) -> bool {
    matches!(
        word,
        "=" | "==" | "!=" | "<" | ">" | "-eq" | "-ne" | "-lt" | "-le" | "-gt" | "-ge" | "-nt" | "-ot" | "-ef"
    )
}

fn is_unary(word: &str) -> bool {
    word.len() == 2 && word.starts_with('-') && "nzerwxfdshLcbpSugktOG".contains(&word[1..])
}
