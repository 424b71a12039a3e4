//! `base64`.

use std::io::Write;

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};

use super::context::{about, for_each_chunk, read_up_to};
use super::{Context, Failure, Status};
use crate::cmdline;
use crate::shell::stream::Stream;

const ENGINE: GeneralPurpose =
    GeneralPurpose::new(&STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));
/// Number of bytes that are encoded at a time. It is a multiple of 3, so that only the end is padded.
const BLOCK: u64 = 3 * 1024;

/// `base64 [-di] [-w COLUMNS] [FILE]`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let long = [("decode", 'd'), ("wrap", 'w'), ("ignore-garbage", 'i')];
    let options = cmdline::parse(context.operands(), "diw:", &long)?.at_most(1)?;
    let name = options.inputs()[0];
    let mut input = context.open(name).map_err(about(name))?;
    if options.has("d") {
        decode(&mut input, &mut context.output, options.has("i"))?;
    } else {
        encode(&mut input, &mut context.output, options.number("w")?.unwrap_or(76))?;
    }
    Ok(0)
}

fn encode(input: &mut Stream, output: &mut Stream, width: usize) -> Result<(), Failure> {
    let mut column = 0;
    loop {
        let (block, mut text) = (read_up_to(input, BLOCK)?, Vec::new());
        let is_last = (block.len() as u64) < BLOCK;
        for letter in ENGINE.encode(block).bytes() {
            text.push(letter);
            column = (column + 1_usize).checked_rem(width).unwrap_or(0);
            text.extend((width > 0 && column == 0).then_some(b'\n'));
        }
        text.extend((is_last && column > 0).then_some(b'\n'));
        output.write_all(&text)?;
        if is_last {
            return Ok(());
        }
    }
}

fn decode(input: &mut Stream, output: &mut Stream, skips_garbage: bool) -> Result<(), Failure> {
    // Like busybox, this skips bytes such as quotes. Skipping the letters of the URL-safe alphabet would corrupt the data.
    let kept: &[u8] = if skips_garbage { b"+/=" } else { b"+/=-_" };
    let mut pending = Vec::new();
    for_each_chunk(input, &mut |chunk| {
        pending.extend(chunk.iter().filter(|byte| byte.is_ascii_alphanumeric() || kept.contains(byte)));
        let (groups, mut bytes) = (pending.len() / 4, Vec::new());
        // Groups are decoded singly, because concatenated encodings have padding in the middle.
        let decoded = pending.as_chunks::<4>().0.iter().try_for_each(|group| ENGINE.decode_vec(group, &mut bytes));
        decoded.map_err(|_| "invalid input")?;
        pending.drain(..groups * 4);
        Ok(output.write_all(&bytes)?)
    })?;
    if pending.is_empty() { Ok(()) } else { Err("truncated input".into()) }
}
