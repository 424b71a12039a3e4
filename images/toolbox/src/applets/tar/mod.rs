//! `tar`.

mod create;
mod extract;

use super::{Context, Status, fs};
use crate::cmdline::{self, FLAG, Parsed, VALUE};

const OPTIONS: &str = "cxtzavOmokhpf:C:T:X:";

const LONG: [(&str, char); 22] = [
    ("create", 'c'),
    ("dereference", 'h'),
    ("directory", 'C'),
    ("exclude", VALUE),
    ("exclude-from", 'X'),
    ("extract", 'x'),
    ("file", 'f'),
    ("files-from", 'T'),
    ("gzip", 'z'),
    ("keep-old-files", 'k'),
    ("list", 't'),
    ("no-recursion", FLAG),
    ("strip-components", VALUE),
    ("to-stdout", 'O'),
    ("touch", 'm'),
    ("verbose", 'v'),
    ("same-owner", FLAG),
    ("no-same-owner", 'o'),
    ("no-same-permissions", FLAG),
    // The remaining options ask for what always happens.
    ("numeric-owner", FLAG),
    ("overwrite", FLAG),
    ("preserve-permissions", 'p'),
];

/// The parts of the command line that all modes use.
struct Request<'a> {
    options: &'a Parsed<'a>,
    archive: &'a str,
    /// The named members, each with the directory that `-C` selects for it.
    members: Vec<(String, String)>,
    /// The directory that the last `-C` selects.
    directory: String,
    excluded: Vec<String>,
}

/// `tar {c|x|t}[zavOmokhp] [-f ARCHIVE] [-C DIR] [-T FILE] [-X FILE] [--exclude PATTERN] [--strip-components N] [FILE…]`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let args = with_dashes(context.operands());
    let options = cmdline::parse(&args, OPTIONS, &LONG)?;
    let archive = options.value("f").unwrap_or("-");
    let mut request =
        Request { options: &options, archive, members: Vec::new(), directory: ".".to_owned(), excluded: Vec::new() };
    for (option, value) in &options.items {
        let (value, directory) = (value.unwrap_or_default(), request.directory.clone());
        match option.as_str() {
            "" => request.members.push((directory, value.to_owned())),
            "T" => request
                .members
                .extend(context.read_text(value)?.lines().map(|name| (directory.clone(), name.to_owned()))),
            "exclude" => request.excluded.push(value.to_owned()),
            "X" => request.excluded.extend(context.read_text(value)?.lines().map(String::from)),
            "C" => {
                request.directory = within(&directory, value);
                context
                    .path(value)
                    .and_then(|_| std::fs::read_dir(context.shell.path(&request.directory)))
                    .map_err(super::context::about(value))?;
            }
            _ => {}
        }
    }
    // As in busybox, a single -C also applies to the names before it.
    if options.count("C") == 1 {
        request.members.iter_mut().for_each(|(directory, _)| directory.clone_from(&request.directory));
    }
    match (options.has("c"), options.has("x"), options.has("t")) {
        (true, false, false) => create::run(context, &request),
        (false, true, false) | (false, false, true) => extract::run(context, &request),
        _ => Err("give exactly one of -c, -x and -t".into()),
    }
}

/// Rewrites the traditional syntax: `cfz a.tgz` becomes `-c -f a.tgz -z`.
fn with_dashes(mut args: &[String]) -> Vec<String> {
    let mut rewritten = Vec::new();
    if args.first().is_some_and(|first| !first.starts_with('-')) {
        for letter in args.split_off_first().into_iter().flat_map(|letters| letters.chars()) {
            rewritten.push(format!("-{letter}"));
            if "fCTX".contains(letter) {
                rewritten.extend(args.split_off_first().cloned());
            }
        }
    }
    rewritten.extend_from_slice(args);
    rewritten
}

/// Resolves a name against a directory.
fn within(directory: &str, name: &str) -> String {
    if name.starts_with('/') || name.is_empty() || directory == "." {
        name.to_owned()
    } else {
        fs::join(directory, name)
    }
}

/// Removes the start of a member's name that would lead out of the directory: slashes, and everything up to a `..`.
fn confine(name: &str) -> &str {
    let mut start = 0;
    for (at, _) in name.match_indices("..") {
        if (at == 0 || name[..at].ends_with('/')) && matches!(name.as_bytes().get(at + 2), None | Some(b'/')) {
            start = at + 2;
        }
    }
    name[start..].trim_start_matches('/')
}

/// Returns whether a pattern matches a name or one of its parent directories.
fn covers(pattern: &str, name: &str) -> bool {
    let pattern = pattern.trim_end_matches('/');
    let mut ends = name.match_indices('/').map(|(at, _)| at).chain([name.len()]);
    ends.any(|end| pattern == &name[..end] || fs::matches(pattern, &name[..end]))
}

impl Request<'_> {
    /// Returns whether an exclusion matches, starting at any component of the name.
    fn excludes(&self, name: &str) -> bool {
        let mut starts = name.match_indices('/').map(|(at, _)| at + 1).chain([0]);
        starts.any(|start| self.excluded.iter().any(|pattern| !pattern.is_empty() && covers(pattern, &name[start..])))
    }
}
