//! The command line of `find`.

use std::cmp::Ordering;

use super::{Batch, Node, Quantity, Search};
use crate::applets::accounts::Accounts;
use crate::applets::context::about;
use crate::applets::date::Time;
use crate::applets::fs::{self, Info, Kind};
use crate::applets::mode::{self, Change};
use crate::applets::walk::Follow;
use crate::applets::{Context, Failure};
use crate::cmdline;
use crate::regex::{Options, Regex};

/// Maximum depth of parentheses and negations.
const MAX_DEPTH: usize = 100;

struct Parser<'a, 'c> {
    context: &'c Context<'a>,
    rest: &'a [String],
    search: Search,
    has_action: bool,
}

/// Returns the starting points, the options and the expression.
pub(super) fn parse<'a>(context: &Context<'a>) -> Result<(Vec<&'a str>, Search, Node), Failure> {
    let search = Search {
        follow: Follow::Never,
        min_depth: 0,
        max_depth: usize::MAX,
        is_depth_first: false,
        batches: Vec::new(),
        now: Time::now(),
        prunes: false,
        quits: false,
    };
    let mut parser = Parser { context, rest: context.operands(), search, has_action: false };
    for (flag, follow) in [("-P", Follow::Never), ("-H", Follow::Operand), ("-L", Follow::Always)] {
        if parser.consume(&[flag]) {
            parser.search.follow = follow;
        }
    }
    let mut roots = Vec::new();
    while parser.rest.first().is_some_and(|arg| !arg.starts_with('-') && arg != "!" && arg != "(") {
        roots.push(parser.next("")?);
    }
    if roots.is_empty() {
        roots.push(".");
    }
    let mut expression = if parser.rest.is_empty() { Node::Constant(true) } else { parser.alternatives(0)? };
    if !parser.rest.is_empty() {
        return Err("unmatched ')'".into());
    }
    if !parser.has_action {
        expression = Node::All(vec![expression, Node::Print(b'\n')]);
    }
    Ok((roots, parser.search, expression))
}

impl<'a> Parser<'a, '_> {
    fn is_next(&self, words: &[&str]) -> bool {
        self.rest.first().is_some_and(|arg| words.contains(&arg.as_str()))
    }

    fn consume(&mut self, words: &[&str]) -> bool {
        self.is_next(words) && self.rest.split_off_first().is_some()
    }

    fn next(&mut self, after: &str) -> Result<&'a str, String> {
        self.rest.split_off_first().map(String::as_str).ok_or_else(|| format!("{after} requires an argument"))
    }

    fn alternatives(&mut self, depth: usize) -> Result<Node, Failure> {
        let mut alternatives = Vec::new();
        while alternatives.is_empty() || self.consume(&["-o", "-or"]) {
            let mut terms = vec![self.term(depth)?];
            while !self.rest.is_empty() && !self.is_next(&["-o", "-or", ")"]) {
                self.consume(&["-a", "-and"]);
                terms.push(self.term(depth)?);
            }
            alternatives.push(Node::All(terms));
        }
        Ok(Node::Any(alternatives))
    }

    fn term(&mut self, depth: usize) -> Result<Node, Failure> {
        if depth > MAX_DEPTH {
            return Err("the expression is nested too deeply".into());
        }
        let word = self.next("an operator")?;
        self.has_action |= matches!(word, "-print" | "-print0" | "-exec" | "-delete" | "-quit");
        Ok(match word {
            "!" | "-not" => Node::Not(Box::new(self.term(depth + 1)?)),
            "(" => {
                let node = self.alternatives(depth + 1)?;
                if self.consume(&[")"]) { node } else { return Err("unmatched '('".into()) }
            }
            "-name" | "-iname" | "-path" | "-ipath" | "-wholename" => Node::Glob {
                pattern: self.next(word)?.to_owned(),
                is_whole_path: !matches!(word, "-name" | "-iname"),
                ignores_case: word.starts_with("-i"),
            },
            "-regex" | "-iregex" => {
                let options = Options { is_whole_text: true, ignores_case: word == "-iregex", ..Options::default() };
                Node::Regex(Regex::with_options(self.next(word)?.as_bytes(), options)?)
            }
            "-type" => Node::Type(self.next(word)?.split(',').map(kind).collect::<Result<_, _>>()?),
            "-atime" | "-ctime" | "-mtime" => compare(Quantity::Age(word.as_bytes()[1], 86_400), self.next(word)?)?,
            "-amin" | "-cmin" | "-mmin" => compare(Quantity::Age(word.as_bytes()[1], 60), self.next(word)?)?,
            "-links" => compare(Quantity::Links, self.next(word)?)?,
            "-inum" => compare(Quantity::Inode, self.next(word)?)?,
            "-size" => {
                let size = self.next(word)?;
                let (number, unit) = size.split_at(size.trim_end_matches(char::is_alphabetic).len());
                compare(
                    Quantity::Size(if unit.is_empty() { 512 } else { cmdline::size(&format!("1{unit}"))? }),
                    number,
                )?
            }
            "-newer" => Node::Newer(self.file(word)?.modified),
            "-samefile" => Node::SameFile(self.file(word)?.id),
            "-perm" => mode_test(self.next(word)?)?,
            "-user" | "-uid" => Node::User(Accounts::users().id(self.next(word)?)?),
            "-group" | "-gid" => Node::Group(Accounts::groups().id(self.next(word)?)?),
            "-readable" => Node::Access(4),
            "-writable" => Node::Access(2),
            "-executable" => Node::Access(1),
            "-empty" => Node::Empty,
            "-prune" => Node::Prune,
            "-quit" => Node::Quit,
            "-print" => Node::Print(b'\n'),
            "-print0" => Node::Print(0),
            "-exec" => self.exec()?,
            "-delete" => {
                self.search.is_depth_first = true;
                Node::Delete
            }
            "-false" => Node::Constant(false),
            _ => {
                self.option(word)?;
                Node::Constant(true)
            }
        })
    }

    fn option(&mut self, word: &str) -> Result<(), String> {
        let depth = |text: &str| text.parse().map_err(|_| format!("invalid number '{text}'"));
        match word {
            "-true" => {}
            "-depth" => self.search.is_depth_first = true,
            "-follow" => self.search.follow = Follow::Always,
            "-mindepth" => self.search.min_depth = depth(self.next(word)?)?,
            "-maxdepth" => self.search.max_depth = depth(self.next(word)?)?,
            "-xdev" => return Err(format!("{word}: WASI does not report devices")),
            _ => return Err(format!("unrecognized: {word}")),
        }
        Ok(())
    }

    fn file(&mut self, word: &str) -> Result<Info, Failure> {
        let name = self.next(word)?;
        self.context.path(name).and_then(|path| fs::info(&path, true)).map_err(about(name))
    }

    fn exec(&mut self) -> Result<Node, String> {
        let mut command: Vec<String> = Vec::new();
        loop {
            let word = self.next("-exec").map_err(|_| "-exec: the command must end with ';' or '+'")?;
            let placeholders = command.iter().filter(|word| word.contains("{}")).count();
            match word {
                ";" if !command.is_empty() => return Ok(Node::Exec(command)),
                "+" if placeholders > 1 => return Err("-exec: only one '{}' is allowed with '+'".to_owned()),
                "+" if placeholders == 1 => {
                    self.search.batches.push(Batch { command, names: Vec::new(), bytes: 0 });
                    return Ok(Node::Collect(self.search.batches.len() - 1));
                }
                _ => command.push(word.to_owned()),
            }
        }
    }
}

fn kind(letter: &str) -> Result<Kind, String> {
    Ok(match letter.as_bytes() {
        b"f" => Kind::File,
        b"d" => Kind::Directory,
        b"l" => Kind::Symlink,
        [letter @ (b'b' | b'c' | b'p' | b's')] => Kind::Special(char::from(*letter)),
        _ => return Err(format!("-type {letter}: use f, d, l, b, c, p or s")),
    })
}

/// Returns the test for exactly the bits of `MODE`, for all of `-MODE`, or for any of `/MODE`.
fn mode_test(text: &str) -> Result<Node, String> {
    let bits = Change::parse(text.strip_prefix(['-', '/', '+']).unwrap_or(text))?.apply(0, false, 0);
    Ok(match text.chars().next() {
        Some('-') => Node::Mode { mask: bits, bits },
        Some('/' | '+') => Node::Not(Box::new(Node::Mode { mask: bits, bits: 0 })),
        _ => Node::Mode { mask: mode::ALL, bits },
    })
}

fn compare(quantity: Quantity, text: &str) -> Result<Node, String> {
    let (order, digits) = match text.split_at_checked(1) {
        Some(("+", digits)) => (Ordering::Greater, digits),
        Some(("-", digits)) => (Ordering::Less, digits),
        _ => (Ordering::Equal, text),
    };
    let number = digits.parse::<u64>().map_err(|_| format!("invalid number '{text}'"))?;
    Ok(Node::Compare(quantity, order, number as i64))
}
