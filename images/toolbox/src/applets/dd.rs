//! `dd`.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};

use super::context::{CHUNK, about};
use super::{Context, Failure, Status};
use crate::cmdline;

/// The operands that take a list, each with the supported words.
const LISTS: [(&str, &[&str]); 4] = [
    ("conv", &["notrunc", "sync", "fsync", "fdatasync"]),
    ("iflag", &["skip_bytes", "count_bytes", "fullblock"]),
    ("oflag", &["seek_bytes", "append"]),
    ("status", &["none", "noxfer"]),
];

struct Operands<'a>(Vec<(&'a str, &'a str)>);

/// `dd [if=FILE] [of=FILE] [bs=N] [ibs=N] [obs=N] [count=N] [skip=N] [seek=N] [conv=…] [iflag=…] [oflag=…] [status=…]`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let operands = Operands::parse(context.operands())?;
    let block = |name| Ok::<u64, String>(operands.number("bs")?.or(operands.number(name)?).unwrap_or(512));
    let (input_block, output_block) = (block("ibs")?, block("obs")?);
    if input_block == 0 || output_block == 0 {
        return Err("the block size must be positive".into());
    }
    let bytes = |name: &str, block: u64| {
        let unit = if operands.has(&format!("{name}_bytes")) { 1 } else { block };
        Ok::<_, String>(operands.number(name)?.map(|count| count.saturating_mul(unit)))
    };
    let input = open_input(context, operands.value("if").unwrap_or("-"), bytes("skip", input_block)?.unwrap_or(0))?;
    let name = operands.value("of").unwrap_or("-");
    let mut file =
        open_output(context, &operands, name, bytes("seek", output_block)?.unwrap_or(0)).map_err(about(name))?;
    let output: &mut dyn Write = match &mut file {
        Some(file) => file,
        None => &mut context.create(name)?,
    };
    // Blocks are always filled, as with `iflag=fullblock`, so they need not be held in memory.
    let limit = bytes("count", input_block)?.unwrap_or(u64::MAX);
    let (mut input, mut buffer) = (input.take(limit), vec![0; CHUNK]);
    while let count @ 1.. = input.read(&mut buffer)? {
        output.write_all(&buffer[..count]).map_err(about(name))?;
    }
    let read = limit - input.limit();
    let written = if operands.has("sync") { read.next_multiple_of(input_block) } else { read };
    context.copy(&mut io::repeat(0).take(written - read), output)?;
    if let Some(file) = file.filter(|_| operands.has("fsync") || operands.has("fdatasync")) {
        file.sync_all()?;
    }
    if !operands.has("none") {
        for (total, block, direction) in [(read, input_block, "in"), (written, output_block, "out")] {
            context.print_note(&format!("{}+{} records {direction}", total / block, u8::from(total % block > 0)));
        }
    }
    Ok(0)
}

fn open_input(context: &Context<'_>, name: &str, offset: u64) -> Result<Box<dyn Read>, Failure> {
    let mut input = context.open(name).map_err(about(name))?;
    if offset > 0 && !matches!(name, "-" | "/dev/stdin") && context.path(name)?.is_file() {
        let mut file = File::open(context.path(name)?)?;
        file.seek(SeekFrom::Start(offset))?;
        return Ok(Box::new(file));
    }
    context.copy(&mut (&mut input).take(offset), &mut io::sink())?;
    Ok(Box::new(input))
}

/// Opens a regular file at an offset. Returns `None` for a stream.
fn open_output(context: &Context<'_>, operands: &Operands<'_>, name: &str, offset: u64) -> io::Result<Option<File>> {
    let path = context.path(name)?;
    if matches!(name, "-" | "/dev/stdout" | "/dev/stderr" | "/dev/null") || (path.exists() && !path.is_file()) {
        return if offset == 0 { Ok(None) } else { Err(io::ErrorKind::NotSeekable.into()) };
    }
    let mut file =
        OpenOptions::new().write(true).create(true).append(operands.has("append")).truncate(false).open(path)?;
    if !operands.has("notrunc") && !operands.has("append") {
        file.set_len(offset)?;
    }
    file.seek(SeekFrom::Start(offset))?;
    Ok(Some(file))
}

impl<'a> Operands<'a> {
    fn parse(args: &'a [String]) -> Result<Operands<'a>, String> {
        let mut operands = Vec::new();
        for arg in args {
            let (name, value) = arg.split_once('=').unwrap_or_default();
            let is_known = match LISTS.iter().find(|(list, _)| *list == name) {
                Some((_, words)) => value.split(',').all(|word| words.contains(&word)),
                None => matches!(name, "if" | "of" | "bs" | "ibs" | "obs" | "count" | "skip" | "seek"),
            };
            operands.push(is_known.then_some((name, value)).ok_or_else(|| format!("unsupported operand '{arg}'"))?);
        }
        Ok(Operands(operands))
    }

    fn value(&self, name: &str) -> Option<&'a str> {
        self.0.iter().rfind(|(known, _)| *known == name).map(|(_, value)| *value)
    }

    fn number(&self, name: &str) -> Result<Option<u64>, String> {
        self.value(name).map(cmdline::size).transpose()
    }

    /// Returns whether one of the lists contains a word.
    fn has(&self, word: &str) -> bool {
        let mut lists = self.0.iter().filter(|(name, _)| !matches!(*name, "if" | "of"));
        lists.any(|(_, value)| value.split(',').any(|known| known == word))
    }
}
