//! `stat`.

use super::date::{Time, Zone};
use super::format::Directive;
use super::fs::{self, Info, Kind};
use super::{Context, Failure, Status};
use crate::cmdline;

/// The layout of busybox, without the fields that WASI lacks.
const DEFAULT_FORMAT: &str =
    "  File: %N\n  Size: %-10s\t%F\n Inode: %-10i  Links: %h\nAccess: %x\nModify: %y\nChange: %z";

/// `stat [-L] [-c FORMAT] FILE…`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let options = cmdline::parse(context.operands(), "Lc:", &[("dereference", 'L'), ("format", 'c')])?;
    for name in options.required()? {
        let info = context.path(name).and_then(|path| fs::info(&path, options.has("L")));
        let Some(info) = context.check(name, info) else { continue };
        let (mut format, mut line) = (options.value("c").unwrap_or(DEFAULT_FORMAT).as_bytes(), Vec::new());
        while let Some(&byte) = format.split_off_first() {
            if byte == b'%' {
                let directive = Directive::parse(&mut format, false, &mut || 0)?;
                line.extend(directive.text(field(context, &directive, name, &info)?.as_bytes()));
            } else {
                line.push(byte);
            }
        }
        context.print(&String::from_utf8_lossy(&line))?;
    }
    Ok(0)
}

fn field(context: &Context<'_>, directive: &Directive, name: &str, info: &Info) -> Result<String, Failure> {
    let date = |time: Time| Zone::from_environment(context)?.format("%F %T.%N %z", time);
    Ok(match directive.conversion {
        b'%' => "%".to_owned(),
        b'N' if info.kind == Kind::Symlink => format!("'{name}' -> '{}'", fs::link_target(&context.path(name)?)?),
        b'n' | b'N' => name.to_owned(),
        b's' => info.size.to_string(),
        b'h' => info.links.to_string(),
        b'i' => info.id.1.to_string(),
        b'F' => kind_name(info).to_owned(),
        b'x' => date(info.accessed)?,
        b'y' => date(info.modified)?,
        b'z' => date(info.changed)?,
        b'X' => info.accessed.seconds.to_string(),
        b'Y' => info.modified.seconds.to_string(),
        b'Z' => info.changed.seconds.to_string(),
        letter if b"aAfuUgGbBodDtT".contains(&letter) => {
            let letter = char::from(letter);
            return Err(format!("%{letter}: WASI does not report modes, owners, blocks or devices").into());
        }
        _ => return Err(directive.unknown().into()),
    })
}

fn kind_name(info: &Info) -> &'static str {
    match info.kind {
        Kind::File if info.size == 0 => "regular empty file",
        Kind::File => "regular file",
        Kind::Directory => "directory",
        Kind::Symlink => "symbolic link",
        Kind::Special('c') => "character special file",
        Kind::Special('b') => "block special file",
        Kind::Special('s') => "socket",
        Kind::Special(_) => "fifo",
    }
}
