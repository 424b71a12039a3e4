//! `ls`.

use std::cmp::Ordering;
use std::io;

use super::accounts::Accounts;
use super::date::{Time, Zone};
use super::format::human_size;
use super::fs::{self, Info, Kind};
use super::sort::{compare_versions, sorted};
use super::{Context, Failure, Status, mode};
use crate::cmdline::{self, FLAG, OPTIONAL, Parsed};
use crate::permissions::{self, Attributes};

/// Age in seconds from which a long listing shows the year instead of the time.
const HALF_YEAR: i64 = 182 * 86_400;

/// A line of the listing.
struct Entry {
    /// The name that is printed.
    label: String,
    /// The name relative to the working directory.
    name: String,
    info: Info,
    /// The mode and the owner, if the listing shows them.
    attributes: Option<Attributes>,
}

/// `ls [-1AaCxdLHRFplinshrSXvctuk] [-w WIDTH] [FILE…]`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let long = [("all", 'a'), ("color", OPTIONAL), ("full-time", FLAG), ("group-directories-first", FLAG)];
    let options = cmdline::parse(context.operands(), "1AaCxdLHRFplinshrSXvctukw:", &long)?;
    if let Some(when) = options.value("color").filter(|when| !matches!(*when, "never" | "auto")) {
        return Err(format!("--color={when}: colours are not supported; use never or auto").into());
    }
    let names = if options.operands.is_empty() { &["."] } else { &options.operands[..] };
    let follows = options.has_any("HL") || !(is_long(&options) || options.has_any("dFs"));
    let operands =
        names.iter().filter_map(|name| entry(context, &options, name, (*name).to_owned(), follows)).collect();
    let (mut directories, files): (Vec<Entry>, Vec<Entry>) =
        in_order(&options, operands).into_iter().partition(|entry| entry.info.is_dir() && !options.has("d"));
    print(context, &options, &files)?;
    let mut is_first = files.is_empty();
    // Use a stack so that subdirectories are listed next, as in a recursive traversal.
    directories.reverse();
    while let Some(Entry { name, .. }) = directories.pop() {
        if names.len() > 1 || options.has("R") {
            context.print(&format!("{}{name}:", if is_first { "" } else { "\n" }))?;
        }
        is_first = false;
        let Some(mut labels) = context.check(&name, fs::list(&context.path(&name)?)) else { continue };
        labels.retain(|label| !label.starts_with('.') || options.has_any("aA"));
        if options.has("a") {
            labels.extend([".", ".."].map(String::from));
        }
        let child = |label: &String| {
            // WASI denies access to the parent of the root.
            let is_hidden = label == ".." && !context.shell.path(fs::join(&name, "..")).exists();
            entry(context, &options, label, fs::join(&name, if is_hidden { "." } else { label }), options.has("L"))
        };
        let entries = in_order(&options, labels.iter().filter_map(child).collect());
        if is_long(&options) || options.has("s") {
            let total = entries.iter().map(|entry| entry.info.usage()).sum();
            let total = if options.has("h") { human_size(total) } else { (total / 1024).to_string() };
            context.print(&format!("total {total}"))?;
        }
        print(context, &options, &entries)?;
        let recurses = |entry: &Entry| options.has("R") && entry.info.is_dir() && !matches!(&*entry.label, "." | "..");
        directories.extend(entries.into_iter().filter(recurses).rev());
    }
    Ok(0)
}

fn is_long(options: &Parsed<'_>) -> bool {
    options.has_any("ln") || options.has("full-time")
}

fn entry(context: &Context<'_>, options: &Parsed<'_>, label: &str, name: String, follows: bool) -> Option<Entry> {
    let info = context.path(&name).and_then(|path| fs::info(&path, follows).or_else(|_| fs::info(&path, false)));
    let info = context.check(&name, info)?;

    let read = || permissions::get(&context.shell.path(&name), info.kind != Kind::Symlink);
    let attributes = context.check(&name, (is_long(options) || options.has("F")).then(read).transpose())?;
    Some(Entry { label: label.to_owned(), info, attributes, name })
}

fn time(options: &Parsed<'_>, info: &Info) -> Time {
    match options.last_of("cu") {
        Some('c') => info.changed,
        Some(_) => info.accessed,
        None => info.modified,
    }
}

fn in_order(options: &Parsed<'_>, entries: Vec<Entry>) -> Vec<Entry> {
    let key = options.last_of("tSXv").or((options.has_any("cu") && !is_long(options)).then_some('t'));
    let extension = |entry: &Entry| entry.label.find('.').map(|at| entry.label[at..].to_owned());
    sorted(entries, &|a, b| {
        let order = match key {
            Some('t') => time(options, &b.info).cmp(&time(options, &a.info)),
            Some('S') => b.info.size.cmp(&a.info.size),
            Some('X') => extension(a).cmp(&extension(b)),
            Some(_) => compare_versions(a.label.as_bytes(), b.label.as_bytes()),
            None => Ordering::Equal,
        };
        let order = order.then_with(|| a.label.cmp(&b.label));
        let group = |entry: &Entry| options.has("group-directories-first") && !entry.info.is_dir();
        group(a).cmp(&group(b)).then(if options.has("r") { order.reverse() } else { order })
    })
}

fn print(context: &Context<'_>, options: &Parsed<'_>, entries: &[Entry]) -> Result<(), Failure> {
    let names = is_long(options).then(|| [Accounts::users(), Accounts::groups()]);
    let mut lines = Vec::new();
    for entry in entries {
        let mut line = String::new();
        if options.has("i") {
            line += &format!("{:7} ", entry.info.id.1);
        }
        if options.has("s") {
            line += &format!("{:6} ", entry.info.usage() / 1024);
        }
        if let Some(names) = &names {
            line += &details(context, options, entry, names)?;
        }
        line += &entry.label;
        match entry.info.kind {
            Kind::Symlink if is_long(options) => {
                line += &format!(" -> {}", fs::link_target(&context.path(&entry.name)?)?)
            }
            Kind::Symlink if options.has("F") => line.push('@'),
            Kind::Directory if options.has_any("Fp") => line.push('/'),
            Kind::File if options.has("F") && entry.attributes.is_some_and(|own| own.mode & 0o111 != 0) => {
                line.push('*')
            }
            _ => {}
        }
        lines.push(line);
    }
    match options.last_of("1lnCx") {
        Some(layout @ ('C' | 'x')) => {
            print_columns(context, &lines, options.number("w")?.unwrap_or(80), layout == 'x')?
        }
        _ => lines.iter().try_for_each(|line| context.print(line))?,
    }
    Ok(())
}

/// Returns the columns before the name in a long listing.
fn details(
    context: &Context<'_>,
    options: &Parsed<'_>,
    entry: &Entry,
    names: &[Accounts; 2],
) -> Result<String, Failure> {
    let info = &entry.info;
    let Attributes { mode, user, group } = entry.attributes.ok_or("the mode is unknown")?;
    let mode = format!("{}{}", info.kind.letter(), mode::letters(mode));
    let [user, group] = match options.has("n") {
        true => [user.to_string(), group.to_string()],
        false => [names[0].label(user), names[1].label(group)],
    };

    let size = if options.has("h") { format!("{:>7}", human_size(info.size)) } else { format!("{:9}", info.size) };
    let time = time(options, info);
    let format = match Time::now().seconds.saturating_sub(time.seconds) {
        _ if options.has("full-time") => "%F %T %z",
        -900..HALF_YEAR => "%b %e %H:%M",
        _ => "%b %e  %Y",
    };
    let date = Zone::from_environment(context).unwrap_or(&Zone::default()).format(format, time)?;
    Ok(format!("{mode} {:4} {user:8} {group:8} {size} {date} ", info.links))
}

fn print_columns(context: &Context<'_>, cells: &[String], width: usize, is_by_row: bool) -> io::Result<()> {
    let cell_width = cells.iter().map(|cell| cell.chars().count() + 2).max().unwrap_or(1);
    let columns = (width / cell_width).clamp(1, cells.len().max(1));
    let rows = cells.len().div_ceil(columns);
    for row in 0..rows {
        let index = |column| if is_by_row { row * columns + column } else { column * rows + row };
        let cells = (0..columns).filter_map(|column| cells.get(index(column)));
        context.print(cells.map(|cell| format!("{cell:cell_width$}")).collect::<String>().trim_end())?;
    }
    Ok(())
}
