//! Builtins that resolve command names.

use super::{Status, parse, print};
use crate::shell::Shell;
use crate::shell::expand::quoted;

/// The applets that are builtins in other shells.
const BUILTIN_APPLETS: [&str; 6] = ["[", "echo", "false", "printf", "test", "true"];

/// `command [-pvV] NAME…` and `builtin NAME…`, which bypass functions.
pub(super) async fn command(shell: &mut Shell, args: &[String]) -> Status {
    let options = parse(args, "+pvV")?;
    if options.has("v") || options.has("V") {
        return describe(shell, &options.operands, if options.has("V") { Style::Sentence } else { Style::Name });
    }
    Ok(shell.dispatch(&args[args.len() - options.operands.len()..], false).await?)
}

/// `type [-pPt] NAME…`.
pub(super) fn type_(shell: &mut Shell, args: &[String]) -> Status {
    let options = parse(args, "+pPt")?;
    let style = if options.has("p") || options.has("P") { Style::Path } else { Style::Sentence };
    describe(shell, &options.operands, if options.has("t") { Style::Kind } else { style })
}

/// `hash [-r] [NAME…]`. The shell caches no paths, so it only checks that the commands exist.
pub(super) fn hash(shell: &mut Shell, args: &[String]) -> Status {
    let missing = parse(args, "+r")?.operands.into_iter().find(|name| kind(shell, name).is_none());
    Ok(missing.inspect(|name| shell.print_error(&format!("hash: {name}: not found"))).is_some().into())
}

/// The form in which a command is described.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    Name,
    Path,
    Kind,
    Sentence,
}

fn kind(shell: &Shell, name: &str) -> Option<&'static str> {
    Some(match name {
        _ if shell.aliases.iter().any(|(alias, _)| alias == name) => "alias",
        _ if shell.functions.contains_key(name) => "function",
        _ if super::find(name).is_some() || BUILTIN_APPLETS.contains(&name) => "builtin",
        _ => shell.locate(name).map(|_| "file")?,
    })
}

fn describe(shell: &Shell, names: &[&str], style: Style) -> Status {
    let mut status = 0;
    for name in names {
        let path = shell.locate(name);
        let line = match (kind(shell, name), style, path) {
            (Some("file"), Style::Name, Some(path)) | (_, Style::Path, Some(path)) => path,
            (Some("file"), Style::Sentence, Some(path)) => format!("{name} is {path}"),
            (Some("builtin"), Style::Sentence, _) => format!("{name} is a shell builtin"),
            (Some("alias"), Style::Sentence, _) => format!("{name} is an alias"),
            (Some(kind), Style::Sentence, _) => format!("{name} is a {kind}"),
            (Some(kind), Style::Kind, _) => kind.to_owned(),
            (Some(_), Style::Name, _) => (*name).to_owned(),
            _ => {
                status = if shell.is_bash { 1 } else { 127 };
                if style == Style::Sentence {
                    shell.print_error(&format!("{name}: not found"));
                }
                continue;
            }
        };
        print(shell, &(line + "\n"))?;
    }
    Ok(status)
}

/// `alias [NAME[=VALUE]…]`.
pub(super) fn alias(shell: &mut Shell, args: &[String]) -> Status {
    let mut operands: Vec<String> = parse(args, "+")?.operands.into_iter().map(String::from).collect();
    if operands.is_empty() {
        operands.extend(shell.aliases.iter().map(|(name, _)| name.clone()));
    }
    let mut status = 0;
    for operand in operands {
        if let Some((name, value)) = operand.split_once('=').filter(|(name, _)| !name.is_empty()) {
            shell.aliases.retain(|(known, _)| known != name);
            shell.aliases.push((name.to_owned(), value.to_owned()));
        } else if let Some((name, value)) = shell.aliases.iter().find(|(name, _)| *name == operand) {
            print(shell, &format!("{name}={}\n", quoted(value)))?;
        } else {
            shell.print_error(&format!("alias: {operand}: not found"));
            status = 1;
        }
    }
    Ok(status)
}

/// `unalias -a`, or `unalias NAME…`.
pub(super) fn unalias(shell: &mut Shell, args: &[String]) -> Status {
    let (options, count) = (parse(args, "+a")?, shell.aliases.len());
    shell.aliases.retain(|(name, _)| !options.has("a") && !options.operands.contains(&name.as_str()));
    Ok((count - shell.aliases.len() < options.operands.len()).into())
}
