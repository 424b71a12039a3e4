//! `gzip`, `gunzip` and `zcat`.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};

use flate2::Compression;
use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;

use super::context::{CHUNK, about};
use super::{Context, Failure, Status, fs};
use crate::cmdline::{self, Parsed};

/// `gzip [-cdfknqt] [-1…9] [FILE…]`. It stores no name or time, as with `-n`, and prints no warnings, as with `-q`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let long = [
        ("stdout", 'c'),
        ("decompress", 'd'),
        ("force", 'f'),
        ("keep", 'k'),
        ("test", 't'),
        ("fast", '1'),
        ("best", '9'),
    ];
    let options = cmdline::parse(context.operands(), "cdfknqt123456789", &long)?;
    for name in options.inputs() {
        match convert(context, &options, name) {
            Err(Failure::Message(_, message)) => context.report(name, &io::Error::other(message)),
            done => done?,
        }
    }
    Ok(0)
}

/// Returns a reader of the decompressed data of one or more gzip members.
pub(super) fn decoder(input: &mut dyn Read) -> impl Read {
    Members(Some(GzDecoder::new(BufReader::with_capacity(CHUNK, input))))
}

/// The decoder of the current member. Unlike `MultiGzDecoder`, it accepts the zeros with which bsdtar pads its output.
struct Members<'a>(Option<GzDecoder<BufReader<&'a mut dyn Read>>>);

impl Read for Members<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = self.0.as_mut().filter(|_| !buffer.is_empty()) {
            if let count @ 1.. = member.read(buffer)? {
                return Ok(count);
            }
            let input = member.get_mut();
            while let zeros @ 1.. = input.fill_buf()?.iter().take_while(|byte| **byte == 0).count() {
                input.consume(zeros);
            }
            let has_more = !input.buffer().is_empty();
            self.0 = self.0.take().filter(|_| has_more).map(|member| GzDecoder::new(member.into_inner()));
        }
        Ok(0)
    }
}

/// Returns a writer that compresses at a level from 1 to 9.
pub(super) fn encoder(output: &mut dyn Write, level: u32) -> GzEncoder<&mut dyn Write> {
    GzEncoder::new(output, Compression::new(level))
}

fn convert(context: &Context<'_>, options: &Parsed<'_>, name: &str) -> Result<(), Failure> {
    let decompresses = options.has_any("dt") || context.name() != "gzip";
    let mut input = context.open(name)?;
    let mut write_to = |output: &mut dyn Write| {
        if decompresses {
            return context.copy(&mut decoder(&mut input), output);
        }
        let mut encoder =
            encoder(output, options.last_of("123456789").and_then(|level| level.to_digit(10)).unwrap_or(6));
        context.copy(&mut input, &mut encoder)?;
        Ok(encoder.try_finish()?)
    };
    if options.has("t") {
        return write_to(&mut io::sink());
    } else if name == "-" || options.has("c") || context.name() == "zcat" {
        return write_to(&mut context.output.clone());
    }
    let target = match (decompresses, name.strip_suffix(".gz"), name.strip_suffix(".tgz")) {
        (false, ..) => format!("{name}.gz"),
        (true, Some(stem), _) => stem.to_owned(),
        (true, _, Some(stem)) => format!("{stem}.tar"),
        _ => return Err("unknown suffix; use -c".into()),
    };
    let path = context.path(&target)?;
    if options.has("f") {
        fs::remove_if_present(&path).map_err(about(&target))?;
    }
    let mut file = File::create_new(&path).map_err(about(&target))?;
    super::copy::inherit_mode(context, &context.path(name)?, &path);
    // The original is removed only when its replacement would survive a power cut.
    if let Err(failure) = write_to(&mut file).and_then(|()| Ok(file.sync_data()?)) {
        std::fs::remove_file(path)?;
        return Err(failure);
    }
    if !options.has("k") {
        std::fs::remove_file(context.path(name)?)?;
    }
    Ok(())
}
