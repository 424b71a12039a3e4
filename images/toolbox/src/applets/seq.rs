//! `seq`.

use std::io::Write;

use super::context::CHUNK;
use super::{Context, Failure, Status};

/// `seq [-s SEPARATOR] [-w] [FIRST [STEP]] LAST`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    // Negative numbers look like options, so accept options only at the start and as separate arguments.
    let (mut separator, mut pads, mut rest) = ("\n".to_owned(), false, context.operands());
    loop {
        match rest {
            [flag, value, more @ ..] if flag == "-s" => (separator, rest) = (value.clone(), more),
            [flag, more @ ..] if flag == "-w" => (pads, rest) = (true, more),
            [flag, more @ ..] if flag.len() > 2 && flag.starts_with("-s") => {
                (separator, rest) = (flag[2..].to_owned(), more)
            }
            [flag, more @ ..] if flag == "--" => rest = more,
            _ => break,
        }
    }
    let number = |text: &String| {
        text.parse().ok().filter(|number: &f64| number.is_finite()).ok_or_else(|| format!("invalid number '{text}'"))
    };
    let (first, step, last) = match rest {
        [last] => (1.0, 1.0, number(last)?),
        [first, last] => (number(first)?, 1.0, number(last)?),
        [first, step, last] => (number(first)?, number(step)?, number(last)?),
        _ => return Err(Failure::from("usage: seq [-s SEPARATOR] [-w] [FIRST [STEP]] LAST".to_owned())),
    };
    if step == 0.0 {
        return Err(Failure::from("the step must not be 0".to_owned()));
    }
    let decimals = |text: &String| text.split_once('.').map_or(0, |(_, digits)| digits.len().min(20));
    let decimals = rest[..rest.len() - 1].iter().map(decimals).max().unwrap_or(0);
    let digits = rest.iter().map(|text| text.find('.').unwrap_or(text.len()).min(400)).max().unwrap_or(0);
    let width = if pads { digits + decimals + usize::from(decimals > 0) } else { 0 };
    let count = ((last - first) / step + 1e-9).floor();
    let (mut index, mut text) = (0.0, String::new());
    while index <= count {
        let lead = if index == 0.0 { "" } else { &separator };
        text += &format!("{lead}{:0width$.decimals$}", first + index * step);
        if text.len() >= CHUNK {
            context.output.write_all(std::mem::take(&mut text).as_bytes())?;
        }
        index += 1.0;
    }
    if count >= 0.0 {
        context.print(&text)?;
    }
    Ok(0)
}
