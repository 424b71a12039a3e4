//! Builtins for options, positional parameters and arithmetic.

use super::declare::definition;
use super::{Status, number, parse, print};
use crate::shell::Shell;
use crate::shell::options::{Options, SET, SHOPT};
use crate::shell::variables::Value;

/// `set [OPTION…] [--] [ARG…]`. Without operands it lists the variables, and with `-o` or `+o` alone the options.
pub(super) fn set(shell: &mut Shell, args: &[String]) -> Status {
    let states = SET.iter().enumerate().map(|(option, (name, _))| (name, shell.options.has(option)));
    let listing: String = match args.get(1).map(String::as_str) {
        None => {
            let variables = shell.vars.all.iter().filter(|(_, variable)| !matches!(variable.value, Value::Unset));
            variables.map(|(name, variable)| definition(name, &variable.value) + "\n").collect()
        }
        Some("-o") if args.len() == 2 => {
            states.map(|(name, is_on)| format!("{name:16}{}\n", if is_on { "on" } else { "off" })).collect()
        }
        Some("+o") if args.len() == 2 => {
            states.map(|(name, is_on)| format!("set {}o {name}\n", if is_on { '-' } else { '+' })).collect()
        }
        Some(_) => {
            match shell.options.read(&args[1..], "")?.0 {
                [] => {}
                [dash] if dash == "-" => shell.options.switch(Options::XTRACE, false),
                [first, operands @ ..] if first == "--" || first == "-" => shell.args = operands.to_vec(),
                operands => shell.args = operands.to_vec(),
            }
            return Ok(0);
        }
    };
    print(shell, &listing)
}

/// `shopt [-oqsu] NAME…`.
pub(super) fn shopt(shell: &mut Shell, args: &[String]) -> Status {
    let options = parse(args, "+oqsu")?;
    if options.operands.is_empty() {
        return Err("needs the name of an option".into());
    }
    let mut status = 0;
    for name in &options.operands {
        let option = match options.has("o") {
            true => Options::named(name),
            false => SHOPT.iter().position(|known| known == name).map(|index| SET.len() + index),
        };
        // Continuing without the option could give a wrong result.
        let option = option.ok_or_else(|| shell.fatal(&format!("shopt: {name}: option not supported")))?;
        let is_on = shell.options.has(option);
        if options.has("s") || options.has("u") {
            shell.options.switch(option, options.has("s"));
            continue;
        }
        status |= i32::from(!is_on);
        if !options.has("q") {
            print(shell, &format!("{name:15}\t{}\n", if is_on { "on" } else { "off" }))?;
        }
    }
    Ok(status)
}

/// `shift [COUNT]`.
pub(super) fn shift(shell: &mut Shell, args: &[String]) -> Status {
    let count = args.get(1).map_or(Ok(1), |count| number(count))?;
    if count > shell.args.len() {
        return Ok(1);
    }
    shell.args.drain(..count);
    Ok(0)
}

/// `let EXPRESSION…`.
pub(super) fn let_(shell: &mut Shell, args: &[String]) -> Status {
    let mut value = Err("expression expected".to_owned());
    for expression in &args[1..] {
        value = Ok(shell.calculate(expression)?);
    }
    Ok((value? == 0).into())
}

/// `umask [OCTAL]`.
pub(super) fn umask(shell: &mut Shell, args: &[String]) -> Status {
    let Some(text) = parse(args, "+")?.operands.first().copied() else {
        return print(shell, &format!("{:04o}\n", shell.umask));
    };
    let mask = u32::from_str_radix(text, 8).ok().filter(|mask| *mask <= 0o777);
    shell.umask = mask.ok_or_else(|| format!("illegal mode: {text}: use an octal number"))?;
    Ok(0)
}
