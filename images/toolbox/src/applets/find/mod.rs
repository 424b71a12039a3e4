//! `find`.

mod parse;

use super::context::write_line;
use super::date::Time;
use super::fs::{self, Kind};
use super::walk::{Entry, Follow, Walk};
use super::{Context, Failure, Status};
use crate::permissions;
use crate::regex::Regex;
use crate::shell::bytes;

/// Maximum number of bytes of file names for one run of `-exec … +`.
const MAX_BATCH: usize = 64 * 1024;

/// A test, an action or a combination of them.
enum Node {
    All(Vec<Node>),
    Any(Vec<Node>),
    Not(Box<Node>),
    Constant(bool),
    Glob {
        pattern: String,
        is_whole_path: bool,
        ignores_case: bool,
    },
    Regex(Regex),
    Type(Vec<Kind>),
    /// Compares a quantity with a number: `-N`, `N` or `+N`.
    Compare(Quantity, std::cmp::Ordering, i64),
    Newer(Time),
    SameFile((u64, u64)),
    Empty,
    /// The bits `mask` of the mode equal `bits`.
    Mode {
        mask: u32,
        bits: u32,
    },
    User(u32),
    Group(u32),
    /// The container's user has this access to the file.
    Access(u32),
    Prune,
    Quit,
    Delete,
    /// Prints the name with this terminator.
    Print(u8),
    Exec(Vec<String>),
    /// Adds the name to the batch with this index.
    Collect(usize),
}

enum Quantity {
    /// The age of the access, change or modification time (`a`, `c`, `m`), in units of this many seconds.
    Age(u8, i64),
    /// The size in units of this many bytes, rounded up.
    Size(u64),
    Links,
    Inode,
}

/// The command of an `-exec … +` and the names that it has not yet received.
struct Batch {
    command: Vec<String>,
    names: Vec<String>,
    bytes: usize,
}

/// The options and the state of a search.
struct Search {
    follow: Follow,
    min_depth: usize,
    max_depth: usize,
    /// Whether a directory is processed after its contents.
    is_depth_first: bool,
    batches: Vec<Batch>,
    now: Time,
    prunes: bool,
    quits: bool,
}

/// `find [-HLP] [PATH…] [EXPRESSION]`.
pub(super) fn run(context: &mut Context<'_>) -> Status {
    let (roots, mut search, expression) = parse::parse(context)?;
    for root in roots {
        let mut walk = Walk::new(root, search.follow);
        while !search.quits
            && let Some(entry) = walk.next(context)
        {
            let is_due = !entry.info.is_dir() || entry.is_leaving == search.is_depth_first;
            if is_due && entry.depth >= search.min_depth {
                search.evaluate(context, &expression, &entry)?;
            }
            if std::mem::take(&mut search.prunes) || entry.depth >= search.max_depth {
                walk.prune();
            }
        }
    }
    for batch in &mut search.batches {
        batch.flush(context)?;
    }
    Ok(0)
}

impl Search {
    fn evaluate(&mut self, context: &Context<'_>, node: &Node, entry: &Entry) -> Result<bool, Failure> {
        let Entry { name, path, info, .. } = entry;
        let attributes = || context.check(name, permissions::get(path, info.kind != Kind::Symlink));
        match node {
            Node::All(nodes) | Node::Any(nodes) => {
                let decisive = matches!(node, Node::Any(_));
                for node in nodes {
                    if self.quits || self.evaluate(context, node, entry)? == decisive {
                        return Ok(decisive);
                    }
                }
                return Ok(!decisive);
            }
            Node::Not(node) => return Ok(!self.evaluate(context, node, entry)?),
            Node::Constant(value) => return Ok(*value),
            Node::Glob { pattern, is_whole_path, ignores_case } => {
                let name = if *is_whole_path { name } else { fs::base_name(name) };
                let fold = |text: &str| if *ignores_case { text.to_ascii_lowercase() } else { text.to_owned() };
                return Ok(fs::matches(&fold(pattern), &fold(name)));
            }
            Node::Regex(regex) => return Ok(regex.is_match(name.as_bytes())),
            Node::Type(kinds) => return Ok(kinds.contains(&info.kind)),
            Node::Compare(quantity, order, number) => return Ok(self.measure(quantity, info).cmp(number) == *order),
            Node::Newer(time) => return Ok(info.modified > *time),
            Node::SameFile(id) => return Ok(info.id == *id),
            Node::Mode { mask, bits } => return Ok(attributes().is_some_and(|own| own.mode & mask == *bits)),
            Node::User(user) => return Ok(attributes().is_some_and(|own| own.user == *user)),
            Node::Group(group) => return Ok(attributes().is_some_and(|own| own.group == *group)),
            Node::Access(wanted) => return Ok(permissions::access(path, *wanted).is_ok()),
            Node::Empty if info.is_dir() => {
                return Ok(context.check(name, fs::list(path)).is_some_and(|names| names.is_empty()));
            }
            Node::Empty => return Ok(info.kind == Kind::File && info.size == 0),
            Node::Exec(command) => {
                let words: Vec<String> = command.iter().map(|word| word.replace("{}", name)).collect();
                return Ok(context.spawn(&words, context.input.clone(), context.output.clone())? == 0);
            }
            Node::Delete if fs::base_name(name) == "." => {}
            Node::Delete => {
                let removed = if info.is_dir() { std::fs::remove_dir(path) } else { std::fs::remove_file(path) };
                return Ok(context.check(name, removed).is_some());
            }
            Node::Prune => self.prunes = true,
            Node::Quit => self.quits = true,
            Node::Print(terminator) => {
                write_line(&mut context.output.clone(), &bytes::encode(name.as_bytes()), *terminator)?
            }
            Node::Collect(index) => {
                let batch = &mut self.batches[*index];
                batch.names.push(name.clone());
                batch.bytes += name.len();
                if batch.bytes > MAX_BATCH {
                    batch.flush(context)?;
                }
            }
        }
        Ok(true)
    }

    fn measure(&self, quantity: &Quantity, info: &fs::Info) -> i64 {
        match *quantity {
            Quantity::Age(which, unit) => {
                let time = match which {
                    b'a' => info.accessed,
                    b'c' => info.changed,
                    _ => info.modified,
                };
                self.now.seconds.saturating_sub(time.seconds).div_euclid(unit)
            }
            Quantity::Size(unit) => info.size.div_ceil(unit) as i64,
            Quantity::Links => info.links as i64,
            Quantity::Inode => info.id.1 as i64,
        }
    }
}

impl Batch {
    fn flush(&mut self, context: &Context<'_>) -> Result<(), Failure> {
        if self.names.is_empty() {
            return Ok(());
        }
        let mut words = Vec::new();
        for word in &self.command {
            match word.contains("{}") {
                true => words.extend(self.names.drain(..).map(|name| word.replace("{}", &name))),
                false => words.push(word.clone()),
            }
        }
        self.bytes = 0;
        if context.spawn(&words, context.input.clone(), context.output.clone())? != 0 {
            context.has_failed.set(true);
        }
        Ok(())
    }
}
