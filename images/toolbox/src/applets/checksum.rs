//! `md5sum`, `sha1sum`, `sha256sum` and `sha512sum`.

use std::io::{self, Read};

use sha2::Digest;

use super::context::CHUNK;
use super::{Context, Status};
use crate::cmdline::{self, FLAG, Parsed};

/// `sha256sum [-bt] [FILE…]`, `sha256sum -c [-sw] [--quiet] [--ignore-missing] [LIST…]`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let long = [("check", 'c'), ("status", 's'), ("warn", 'w'), ("quiet", FLAG), ("ignore-missing", FLAG)];
    let options = cmdline::parse(context.operands(), "cswbt", &long)?;
    for name in options.inputs() {
        if options.has("c") {
            if verify(context, &options, name)? != 0 {
                context.has_failed.set(true);
            }
        } else if let Some(sum) = context.check(name, checksum(context, name)) {
            context.print(&format!("{sum} {}{name}", if options.last_of("bt") == Some('b') { '*' } else { ' ' }))?;
        }
    }
    Ok(0)
}

fn checksum(context: &Context<'_>, name: &str) -> io::Result<String> {
    let input = &mut context.open(name)?;
    let sum = match context.name() {
        "md5sum" => digest::<md5::Md5>(input),
        "sha1sum" => digest::<sha1::Sha1>(input),
        "sha256sum" => digest::<sha2::Sha256>(input),
        _ => digest::<sha2::Sha512>(input),
    };
    Ok(sum?.iter().map(|byte| format!("{byte:02x}")).collect())
}

fn digest<D: Digest>(input: &mut dyn Read) -> io::Result<Vec<u8>> {
    let (mut hasher, mut buffer) = (D::new(), vec![0; CHUNK]);
    loop {
        match input.read(&mut buffer)? {
            0 => return Ok(hasher.finalize().to_vec()),
            count => hasher.update(&buffer[..count]),
        }
    }
}

/// Checks the files of a list. A line that is not a checksum and a name counts as a failure.
fn verify(context: &Context<'_>, options: &Parsed<'_>, list: &str) -> Status {
    let (mut total, mut failed) = (0, 0);
    for line in context.read_text(list)?.lines().filter(|line| !line.is_empty()) {
        let Some((expected, name)) = line.split_once(' ') else {
            if options.has("w") {
                context.print_error(format_args!("{list}: invalid format"));
            }
            (total, failed) = (total + 1, failed + 1);
            continue;
        };
        let name = name.strip_prefix([' ', '*']).unwrap_or(name);
        let sum = checksum(context, name);
        if options.has("ignore-missing") && sum.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            continue;
        }
        let is_equal = context.check(name, sum).is_some_and(|sum| sum.eq_ignore_ascii_case(expected));
        (total, failed) = (total + 1, failed + usize::from(!is_equal));
        if !(options.has("s") || (is_equal && options.has("quiet"))) {
            context.print(&format!("{name}: {}", if is_equal { "OK" } else { "FAILED" }))?;
        }
    }
    if total == 0 {
        context.print_error(format_args!("{list}: no checksum lines found"));
    } else if failed > 0 && !options.has("s") {
        context.print_error(format_args!("WARNING: {failed} of {total} computed checksums did NOT match"));
    }
    Ok(i32::from(total == 0 || failed > 0))
}
