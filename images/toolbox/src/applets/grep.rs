//! `grep`, `egrep` and `fgrep`.

use std::collections::VecDeque;
use std::io;

use super::context::{chomp, read_line, write_line};
use super::walk::{Follow, Walk};
use super::{Context, Failure, Status, fs};
use crate::cmdline::{self, FLAG, OPTIONAL, Parsed, VALUE};
use crate::regex::{Options, Regex, Syntax};

const LONG: [(&str, char); 18] = [
    ("color", OPTIONAL),
    ("count", 'c'),
    ("exclude", VALUE),
    ("exclude-dir", VALUE),
    ("extended-regexp", 'E'),
    ("files-with-matches", 'l'),
    ("fixed-strings", 'F'),
    ("ignore-case", 'i'),
    ("include", VALUE),
    ("invert-match", 'v'),
    // Output is always written line by line.
    ("line-buffered", FLAG),
    ("line-number", 'n'),
    ("max-count", 'm'),
    ("only-matching", 'o'),
    ("quiet", 'q'),
    ("recursive", 'r'),
    ("regexp", 'e'),
    ("silent", 'q'),
];

struct Grep<'a> {
    options: &'a Parsed<'a>,
    regexes: Vec<Regex>,
    max_count: usize,
    before: usize,
    after: usize,
    terminator: u8,
    has_printed: bool,
    has_match: bool,
}

/// `grep [-EFGHhnlLoqvsrRiIwxcaz] [-m COUNT] [-A|B|C LINES] {PATTERN | -e PATTERN… | -f FILE…} [FILE…]`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    search(context).map_err(|failure| failure.with_status(2))
}

fn search(context: &Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "EFGHhnlLoqvsrRiIwxcaze:f:m:A:B:C:", &LONG)?;
    if options.value("color").is_some_and(|when| !matches!(when, "never" | "auto")) {
        return Err("colours are not supported; use --color=never".into());
    }
    let mut names = &options.operands[..];
    let around = options.number("C")?.unwrap_or(0);
    let mut grep = Grep {
        options: &options,
        regexes: compile(context, &options, &mut names)?,
        max_count: options.number("m")?.unwrap_or(usize::MAX),
        before: options.number("B")?.unwrap_or(around),
        after: options.number("A")?.unwrap_or(around),
        terminator: if options.has("z") { 0 } else { b'\n' },
        has_printed: false,
        has_match: false,
    };
    let default = [if options.has_any("rR") { "." } else { "-" }];
    for name in if names.is_empty() { &default } else { names } {
        if options.has_any("rR") && context.path(name).is_ok_and(|path| path.is_dir()) {
            grep.directory(context, name)?;
        } else {
            grep.file(context, name, names.len() > 1)?;
        }
        if grep.is_done() {
            context.has_failed.set(false);
            return Ok(0);
        }
    }
    Ok(if context.has_failed.get() { 2 } else { i32::from(!grep.has_match) })
}

/// Compiles the patterns. Takes the first operand if no option gives one.
fn compile(context: &Context<'_>, options: &Parsed<'_>, operands: &mut &[&str]) -> Result<Vec<Regex>, Failure> {
    let mut patterns: Vec<String> = options.values("e").map(String::from).collect();
    for name in options.values("f") {
        patterns.extend(context.read_text(name)?.split_terminator('\n').map(String::from));
    }
    if !options.has_any("ef") {
        patterns.push((*operands.split_off_first().ok_or("usage: grep [OPTIONS] PATTERN [FILE…]")?).to_owned());
    }
    let syntax = match (options.last_of("EFG"), context.name()) {
        (Some('E'), _) | (None, "egrep") => Syntax::Extended,
        (Some('F'), _) | (None, "fgrep") => Syntax::Fixed,
        _ => Syntax::Basic,
    };
    let options = Options {
        syntax,
        ignores_case: options.has("i"),
        is_whole_word: options.has("w"),
        is_whole_text: options.has("x"),
    };
    let mut regexes = Vec::new();
    for pattern in patterns.iter().flat_map(|pattern| pattern.split('\n')) {
        regexes.push(Regex::with_options(pattern.as_bytes(), options)?);
    }
    Ok(regexes)
}

impl Grep<'_> {
    fn is_done(&self) -> bool {
        self.has_match && self.options.has("q")
    }

    fn is_listed(&self, option: &str, name: &str) -> bool {
        self.options.values(option).any(|pattern| fs::matches(pattern, fs::base_name(name)))
    }

    fn directory(&mut self, context: &Context<'_>, name: &str) -> io::Result<()> {
        let mut walk = Walk::new(name, if self.options.has("R") { Follow::Always } else { Follow::Operand });
        while !self.is_done()
            && let Some(entry) = walk.next(context)
        {
            // Like busybox, this reads symlinks to files, which is how a ConfigMap volume presents its keys.
            if entry.path.is_file() {
                self.file(context, &entry.name, true)?;
            } else if self.is_listed("exclude-dir", &entry.name) {
                walk.prune();
            }
        }
        Ok(())
    }

    fn file(&mut self, context: &Context<'_>, name: &str, is_one_of_many: bool) -> io::Result<()> {
        let options = self.options;
        if self.is_listed("exclude", name) || (options.has("include") && !self.is_listed("include", name)) {
            return Ok(());
        }
        let mut input = match context.open(name) {
            Ok(input) => input,
            // As in busybox, a directory has no lines, so `grep x *` works beside subdirectories.
            Err(error) if error.kind() == io::ErrorKind::IsADirectory => crate::shell::stream::Stream::Null,
            Err(error) => {
                if options.has("s") {
                    context.has_failed.set(true)
                } else {
                    context.report(name, &error)
                }
                return Ok(());
            }
        };
        let name = if name == "-" { "(standard input)" } else { name };
        let label = options.last_of("Hh").map_or(is_one_of_many, |flag| flag == 'H').then_some(name);
        let (prints, inverts) = (!options.has_any("qclL"), options.has("v"));
        let max_count = if options.has_any("qlL") { self.max_count.min(1) } else { self.max_count };
        let (mut number, mut count, mut trailing, mut last_printed) = (0, 0, 0, None);
        let mut leading = VecDeque::new();
        while (count < max_count || trailing > 0)
            && let Some(line) = read_line(&mut input, self.terminator)?
        {
            if options.has("I") && line.contains(&0) && self.terminator != 0 {
                break;
            }
            number += 1;
            let text = chomp(&line, self.terminator);
            let is_selected = count < max_count && self.regexes.iter().any(|regex| regex.is_match(text)) != inverts;
            count += usize::from(is_selected);
            if prints && (is_selected || trailing > 0) {
                trailing = if is_selected { self.after } else { trailing - 1 };
                let first = number - leading.len();
                if self.before.max(self.after) > 0 && self.has_printed && last_printed != Some(first - 1) {
                    context.print("--")?;
                }
                for (index, earlier) in std::mem::take(&mut leading).into_iter().enumerate() {
                    let earlier: Vec<u8> = earlier;
                    self.print(context, label, first + index, false, chomp(&earlier, self.terminator))?;
                }
                self.print(context, label, number, is_selected, text)?;
                (self.has_printed, last_printed) = (true, Some(number));
            } else if self.before > 0 {
                leading.push_back(line);
                if leading.len() > self.before {
                    leading.pop_front();
                }
            }
        }
        let succeeds = (count > 0) != options.has("L");
        self.has_match |= succeeds;
        match options.last_of("lL") {
            _ if options.has("q") => Ok(()),
            Some(_) if succeeds => context.print(name),
            None if options.has("c") => {
                context.print(&label.map_or(count.to_string(), |name| format!("{name}:{count}")))
            }
            _ => Ok(()),
        }
    }

    fn print(
        &self,
        context: &Context<'_>,
        label: Option<&str>,
        number: usize,
        is_selected: bool,
        line: &[u8],
    ) -> io::Result<()> {
        let separator = if is_selected { ':' } else { '-' };
        let mut prefix = label.map(|name| format!("{name}{separator}")).unwrap_or_default();
        if self.options.has("n") {
            prefix += &format!("{number}{separator}");
        }
        let print =
            |text: &[u8]| write_line(&mut context.output.clone(), &[prefix.as_bytes(), text].concat(), self.terminator);
        if !self.options.has("o") {
            return print(line);
        }
        let mut from = 0;
        while is_selected
            && let Some(found) = (self.regexes.iter().filter_map(|regex| Some(regex.find(line, from)?.range())))
                .min_by_key(|found| (found.start, usize::MAX - found.end))
        {
            from = found.end.max(found.start + 1);
            if !found.is_empty() {
                print(&line[found])?;
            }
        }
        Ok(())
    }
}
