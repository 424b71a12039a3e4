//! `stat`.

use super::accounts::Accounts;
use super::date::{Time, Zone};
use super::format::Directive;
use super::fs::{self, Info, Kind};
use super::{Context, Failure, Status, mode};
use crate::shell::bytes;
use crate::{cmdline, permissions};

/// The layout of busybox, without the fields that WASI lacks.
const DEFAULT_FORMAT: &str = "  File: %N\n  Size: %-10s\t%F\n Inode: %-10i  Links: %h\n\
     Access: (%04a/%A)  Uid: (%5u/%8U)   Gid: (%5g/%8G)\nAccess: %x\nModify: %y\nChange: %z";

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
                let text = field(context, &directive, name, &info)?;
                // busybox prints these as numbers, which can be padded with zeros.
                let is_padded = b"afug".contains(&directive.conversion) && directive.is_zero_padded;
                let field = directive.text(text.as_bytes());
                let padding = field.iter().take_while(|byte| is_padded && **byte == b' ').count();
                line.extend(std::iter::repeat_n(&b'0', padding).chain(&field[padding..]));
            } else {
                line.push(byte);
            }
        }
        context.print(&bytes::decode(&line))?;
    }
    Ok(0)
}

fn field(context: &Context<'_>, directive: &Directive, name: &str, info: &Info) -> Result<String, Failure> {
    let date = |time: Time| Zone::from_environment(context)?.format("%F %T.%N %z", time);
    let attributes = || permissions::get(&context.path(name)?, info.kind != Kind::Symlink);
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
        b'a' => format!("{:o}", attributes()?.mode),
        b'A' => format!("{}{}", info.kind.letter(), mode::letters(attributes()?.mode)),
        b'f' => format!("{:x}", type_bits(info.kind) | attributes()?.mode),
        b'u' => attributes()?.user.to_string(),
        b'g' => attributes()?.group.to_string(),
        b'U' => Accounts::users().name(attributes()?.user).unwrap_or("UNKNOWN").to_owned(),
        b'G' => Accounts::groups().name(attributes()?.group).unwrap_or("UNKNOWN").to_owned(),
        letter if b"bBodDtT".contains(&letter) => {
            let letter = char::from(letter);
            return Err(format!("%{letter}: WASI does not report blocks or devices").into());
        }
        _ => return Err(directive.unknown().into()),
    })
}

/// Returns the type in a mode of Linux.
fn type_bits(kind: Kind) -> u32 {
    match kind {
        Kind::File => 0o100_000,
        Kind::Directory => 0o040_000,
        Kind::Symlink => 0o120_000,
        Kind::Special('c') => 0o020_000,
        Kind::Special('b') => 0o060_000,
        Kind::Special('s') => 0o140_000,
        Kind::Special(_) => 0o010_000,
    }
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
