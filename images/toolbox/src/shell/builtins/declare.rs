//! `declare`, `export`, `local`, `readonly` and `unset`.

use super::{Status, parse, print};
use crate::cmdline::Parsed;
use crate::shell::Shell;
use crate::shell::assign::checked_name;
use crate::shell::expand::quoted;
use crate::shell::variables::{Key, Value, Variable, split_subscript};

/// `declare [-aAgiprx] [-fF] [NAME[=VALUE]…]` and the builtins that are short forms of it.
pub(super) fn declare(shell: &mut Shell, args: &[String]) -> Status {
    let builtin = args[0].as_str();
    let options = parse(args, if builtin == "export" { "+fnp" } else { "+aAfFgiprx" })?;
    let mut arrays = std::mem::take(&mut shell.array_operands);
    if options.has("f") || options.has("F") {
        return functions(shell, builtin, &options);
    }
    if builtin == "local" && !shell.vars.is_in_function() {
        return Err("not in a function".into());
    }
    let (exports, protects) = (builtin == "export" || options.has("x"), builtin == "readonly" || options.has("r"));
    let is_declare = !matches!(builtin, "export" | "readonly");
    if options.operands.is_empty() || is_declare && options.has("p") {
        let mut text = String::new();
        for (name, variable) in &shell.vars.all {
            let has_attributes = (variable.is_exported || !exports) && (variable.is_readonly || !protects);
            if has_attributes && (options.operands.is_empty() || options.operands.contains(&name.as_str())) {
                let prefix = if is_declare { attributes(variable) } else { builtin.to_owned() };
                text += &format!("{prefix} {}\n", definition(name, &variable.value));
            }
        }
        let is_missing = options.operands.iter().any(|name| !shell.vars.all.contains_key(*name));
        return Ok(print(shell, &text)?.max(is_missing.into()));
    }
    for operand in &options.operands {
        let (target, value) = operand.split_once('=').map_or((*operand, None), |(target, value)| (target, Some(value)));
        let (target, appends) = target.strip_suffix('+').map_or((target, false), |target| (target, true));
        let name = checked_name(split_subscript(target).0)?;
        if is_declare && !options.has("g") {
            shell.vars.make_local(name)?;
        }
        let variable = shell.vars.entry(name);
        variable.is_integer |= options.has("i");
        variable.is_associative |= options.has("A");
        if options.has("a") || options.has("A") {
            variable.value = Value::Array(std::mem::take(&mut variable.value).into_elements());
        }
        if let Some(value) = value {
            shell.store(target, value.to_owned(), appends)?;
        } else if let Some(index) = arrays.iter().position(|update| update.target == target) {
            shell.apply(arrays.remove(index))?;
        }
        let variable = shell.vars.entry(name);
        variable.is_exported = (variable.is_exported || exports) && !options.has("n");
        variable.is_readonly |= protects;
    }
    Ok(0)
}

/// Exports functions or tests whether they exist.
fn functions(shell: &mut Shell, builtin: &str, options: &Parsed<'_>) -> Status {
    let exports = builtin == "export" || options.has("x");
    if options.operands.is_empty() {
        return Err("needs the name of a function".into());
    }
    // `declare -f NAME > /dev/null` is a common test for a function.
    let is_discarded = matches!(shell.fds.stream(1), crate::shell::stream::Stream::Null);
    for name in &options.operands {
        let Some(function) = shell.functions.get_mut(*name) else { return Ok(1) };
        if exports {
            function.is_exported = !options.has("n");
        } else if options.has("F") || is_discarded {
            print(shell, &format!("{name}\n"))?;
        } else {
            return Err("-f: the text of a function is not kept: use -F to test whether it exists".into());
        }
    }
    Ok(0)
}

fn attributes(variable: &Variable) -> String {
    let is_indexed = matches!(variable.value, Value::Array(_)) && !variable.is_associative;
    let all = [is_indexed, variable.is_associative, variable.is_integer, variable.is_readonly, variable.is_exported];
    let letters: String = "aAirx".chars().zip(all).filter_map(|(letter, is_set)| is_set.then_some(letter)).collect();
    format!("declare -{}", if letters.is_empty() { "-" } else { &letters })
}

/// Returns an assignment that restores a variable.
pub(super) fn definition(name: &str, value: &Value) -> String {
    match value {
        Value::Unset => name.to_owned(),
        Value::Scalar(value) => format!("{name}={}", quoted(value)),
        Value::Array(elements) => {
            let element = |(key, value): &(Key, String)| match key {
                Key::Index(index) => format!("[{index}]={}", quoted(value)),
                Key::Name(name) => format!("[{}]={}", quoted(name), quoted(value)),
            };
            format!("{name}=({})", elements.iter().map(element).collect::<Vec<_>>().join(" "))
        }
    }
}

/// `unset [-fv] NAME…`.
pub(super) fn unset(shell: &mut Shell, args: &[String]) -> Status {
    let options = parse(args, "+fv")?;
    for target in &options.operands {
        let is_function = shell.is_bash && !options.has("v") && !shell.vars.all.contains_key(*target);
        if (options.has("f") || is_function) && shell.functions.remove(*target).is_some() || options.has("f") {
            continue;
        }
        match split_subscript(target) {
            (name, None | Some("@" | "*")) => shell.vars.unset(checked_name(name)?)?,
            (name, Some(index)) => {
                let key = shell.key(name, index)?;
                shell.vars.writable(name)?.value.set_element(key, None);
            }
        }
    }
    Ok(0)
}
