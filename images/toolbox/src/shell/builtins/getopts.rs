//! `getopts`.

use super::Status;
use crate::shell::Shell;

/// `getopts OPTSTRING NAME [ARG…]`.
pub(super) fn getopts(shell: &mut Shell, args: &[String]) -> Status {
    let [_, options, name, given @ ..] = args else { return Err("usage: getopts OPTIONS NAME [ARG…]".into()) };
    let given = if given.is_empty() { shell.args.clone() } else { given.to_vec() };
    let index = shell.vars.value("OPTIND").and_then(|index| index.parse::<usize>().ok()).unwrap_or(1).max(1);
    // `offset` is the position in the current argument, and `index` the number of that argument.
    let offset = shell.special.option_offset.max(1);
    let arg = given.get(index - 1).map_or("", String::as_str);
    let mut letters = arg.get(offset..).filter(|_| arg.starts_with('-') && arg != "--").unwrap_or_default().chars();
    let Some(letter) = letters.next() else {
        shell.assign("OPTIND", (index + usize::from(arg == "--")).to_string())?;
        shell.assign(name, "?".to_owned())?;
        return Ok(1);
    };
    let (rest, is_silent) = (letters.as_str(), options.starts_with(':'));
    let takes_value = options.contains(&format!("{letter}:"));
    let value = if rest.is_empty() { given.get(index).cloned() } else { Some(rest.to_owned()) };
    let failed = |sign: char, message: &str| {
        if !is_silent && shell.vars.value("OPTERR") != Some("0") {
            shell.print_error(&format!("{message} -{letter}"));
        }
        if is_silent { (sign, Some(letter.to_string())) } else { ('?', None) }
    };
    let step = if takes_value { 1 + usize::from(rest.is_empty() && value.is_some()) } else { rest.is_empty().into() };
    let (found, value) = match value {
        _ if letter == ':' || !options.contains(letter) => failed('?', "illegal option"),
        _ if !takes_value => (letter, (!shell.is_bash).then(String::new)),
        None => failed(':', "no argument for"),
        value => (letter, value),
    };
    shell.assign("OPTIND", (index + step).to_string())?;
    shell.special.option_offset = if step == 0 { arg.len() - rest.len() } else { 0 };
    shell.assign(name, found.to_string())?;
    match value {
        Some(value) => shell.assign("OPTARG", value)?,
        None => shell.vars.unset("OPTARG")?,
    }
    Ok(0)
}
