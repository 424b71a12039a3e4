//! `sed`.

mod edit;
mod parse;

use std::fs::OpenOptions;
use std::io::{self, Seek, SeekFrom, Write};
use std::path::Path;

use edit::Editor;

use super::context::{about, read_line};
use super::{Context, Status};
use crate::cmdline;
use crate::regex::Syntax;
use crate::shell::stream::Stream;

/// `sed [-nrEszu] [-i[SUFFIX]] {SCRIPT | -e SCRIPT… | -f FILE…} [FILE…]`. Output is never buffered, as with `-u`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let long = [
        ("quiet", 'n'),
        ("silent", 'n'),
        ("in-place", 'i'),
        ("regexp-extended", 'E'),
        ("expression", 'e'),
        ("file", 'f'),
    ];
    let options = cmdline::parse(context.operands(), "nrEszui::e:f:", &long)?;
    let (mut names, mut parts) = (&options.operands[..], Vec::new());
    for (option, value) in &options.items {
        match (option.as_str(), value) {
            ("e", Some(script)) => parts.push((*script).to_owned()),
            ("f", Some(name)) => parts.push(context.read_text(name)?),
            _ => {}
        }
    }
    if parts.is_empty() {
        parts.push((*names.split_off_first().ok_or("usage: sed [-nEi] SCRIPT [FILE…]")?).to_owned());
    }
    let commands =
        parse::parse(&parts.join("\n"), if options.has_any("Er") { Syntax::Extended } else { Syntax::Basic })?;
    let terminator = if options.has("z") { 0 } else { b'\n' };
    let mut editor = Editor::new(context, &commands, options.has("n"), terminator)?;
    if names.is_empty() {
        names = if options.has("i") { return Err("-i needs a file to edit".into()) } else { &["-"] };
    }
    for group in names.chunks(if options.has_any("is") { 1 } else { names.len() }) {
        let mut input = Input { names: group, current: Stream::Null, ahead: None, terminator };
        if !options.has("i") {
            editor.edit(&mut input, &mut context.output.clone())?;
        } else if let Some(file) = context.check(group[0], context.open(group[0])) {
            let mut text = Vec::new();
            editor.edit(&mut Input { names: &[], current: file, ..input }, &mut text)?;
            let path = context.path(group[0])?;
            if let Some(suffix) = options.value("i") {
                let backup = format!("{}{suffix}", group[0]);
                context.copy(&mut context.open(group[0])?, &mut context.create(&backup).map_err(about(&backup))?)?;
            }
            context.check(group[0], overwrite(&path, &text));
        }
        if let Some(status) = editor.exit_status {
            return Ok(status);
        }
    }
    Ok(0)
}

/// Replaces the contents of a file. A new file would lose its other names, and perhaps its owner.
pub(super) fn overwrite(path: &Path, text: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).open(path)?;
    let length = file.seek(SeekFrom::End(0))?;
    let (start, growth) = text.split_at(length.min(text.len() as u64) as usize);
    // Grow the file first, so that a full volume leaves the old contents intact.
    if let Err(error) = file.write_all(growth) {
        return file.set_len(length).and(Err(error));
    }
    file.rewind()?;
    file.write_all(start)?;
    file.set_len(text.len() as u64)
}

/// The lines of several files.
struct Input<'a> {
    names: &'a [&'a str],
    current: Stream,
    /// The next line, if it was read to find out whether the current one is the last.
    ahead: Option<Vec<u8>>,
    terminator: u8,
}

impl Input<'_> {
    fn next(&mut self, context: &Context<'_>) -> io::Result<Option<Vec<u8>>> {
        self.is_at_end(context)?;
        Ok(self.ahead.take())
    }

    fn is_at_end(&mut self, context: &Context<'_>) -> io::Result<bool> {
        while self.ahead.is_none() {
            self.ahead = read_line(&mut self.current, self.terminator)?;
            if self.ahead.is_none() {
                self.current = Stream::Null;
                let Some(name) = self.names.split_off_first() else { return Ok(true) };
                self.current = context.check(name, context.open(name)).unwrap_or(Stream::Null);
            }
        }
        Ok(false)
    }
}
