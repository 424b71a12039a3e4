//! `chmod`, `chown` and `chgrp`.
//!
//! An unknown name is only a warning, because released scripts name the accounts of images that the toolbox replaces.

use std::cell::Cell;
use std::io;
use std::path::Path;

use super::accounts::Accounts;
use super::fs::{self, Kind};
use super::mode::{self, Change};
use super::walk::{Entry, Follow, Walk};
use super::{Context, Status};
use crate::cmdline::{self, Parsed};
use crate::permissions;

const LONG: [(&str, char); 5] =
    [("changes", 'c'), ("verbose", 'v'), ("recursive", 'R'), ("silent", 'f'), ("quiet", 'f')];

/// The user and the group to give to files. `None` leaves one unchanged.
#[derive(Default)]
pub(super) struct Owner {
    user: Option<u32>,
    group: Option<u32>,
    /// Whether the applet has reported that the node cannot change owners.
    has_warned: Cell<bool>,
}

impl Owner {
    /// Looks up the names or numbers of a user and a group.
    pub(super) fn new(context: &Context<'_>, user: Option<&str>, group: Option<&str>) -> Result<Self, String> {
        Ok(Self {
            user: user.map_or(Ok(None), |user| look_up(context, &Accounts::users(), user))?,
            group: group.map_or(Ok(None), |group| look_up(context, &Accounts::groups(), group))?,
            ..Self::default()
        })
    }

    /// Parses `USER`, `USER:GROUP`, `:GROUP`, or `USER:` for the user's primary group.
    fn parse(context: &Context<'_>, text: &str) -> Result<Self, String> {
        let Some((user, group)) = text.split_once(':').or_else(|| text.split_once('.')) else {
            return Self::new(context, Some(text), None);
        };

        let [user, group] = [user, group].map(|name| Some(name).filter(|name| !name.is_empty()));
        let mut owner = Self::new(context, user, group)?;
        if group.is_none() {
            owner.group = owner.user.map(|user| Accounts::users().primary_group(user).unwrap_or(user));
        }
        Ok(owner)
    }

    /// Changes the owner of a file. Scripts do that to grant access, so it succeeds where all pods have one user.
    pub(super) fn apply(&self, context: &Context<'_>, path: &Path, follows: bool) -> io::Result<()> {
        if self.user.is_none() && self.group.is_none() {
            return Ok(());
        }

        match permissions::set_owner(path, follows, self.user, self.group) {
            Err(error) if error.raw_os_error() == Some(libc::ENOTSUP) => {
                if !self.has_warned.replace(true) {
                    context.print_error("owners are unchanged: on this node, all pods use the agent's user");
                }
                Ok(())
            }
            changed => changed,
        }
    }
}

/// Returns the ID for a name or a number, or `None` after a warning if the container does not know the name.
fn look_up(context: &Context<'_>, accounts: &Accounts, name: &str) -> Result<Option<u32>, String> {
    let is_number = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_digit());
    let is_name = !is_number && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.$".contains(&byte));

    match accounts.id(name) {
        Err(why) if is_name => {
            context.print_error(format_args!("ignoring the {why}"));
            Ok(None)
        }
        id => id.map(Some),
    }
}

/// `chmod [-Rfcv] MODE FILE…`.
pub(super) fn chmod(context: &mut Context<'_>) -> Status {
    // A mode such as `-x` looks like an option.
    let mut args = context.operands().to_vec();
    let is_mode = |arg: &String| arg.starts_with('-') && arg != "--" && arg != "-" && Change::parse(arg).is_ok();
    if let Some(arg) = args.iter_mut().take_while(|arg| arg.starts_with('-')).find(|arg| is_mode(arg)) {
        arg.insert(0, '+');
    }
    let options = cmdline::parse(&args, "Rfcv", &LONG)?;
    let change = Change::parse(options.required()?[0])?;

    for_each_file(context, &options, Follow::Operand, &|entry| {
        if entry.is_leaving || (entry.info.kind == Kind::Symlink && entry.depth > 0) {
            return Ok(());
        }

        let old = permissions::get(&entry.path, true)?.mode;
        let mut new = change.apply(old, entry.info.is_dir(), context.shell.umask);
        permissions::set_mode(&entry.path, new)?;

        let set_id = new & (mode::SET_USER_ID | mode::SET_GROUP_ID);
        if set_id != 0 || options.has_any("cv") {
            new = permissions::get(&entry.path, true)?.mode;
        }
        if set_id & !new != 0 && entry.depth == 0 && !options.has("f") {
            context.print_error(format_args!("{}: ignoring the set-ID bits, which a container cannot set", entry.name));
        }
        if options.has("v") || (options.has("c") && new != old) {
            context.print(&format!("mode of '{}' changed to {new:04o} ({})", entry.name, mode::letters(new)))?;
        }
        Ok(())
    })
}

/// `chown [-RhHLPfcv] USER[:GROUP] FILE…`, `chgrp [-RhHLPfcv] GROUP FILE…`.
pub(super) fn chown(context: &mut Context<'_>) -> Status {
    let long = [&LONG[..], &[("no-dereference", 'h')]].concat();
    let options = cmdline::parse(context.operands(), "RhHLPfcv", &long)?;
    let text = options.required()?[0];
    let owner =
        if context.name() == "chgrp" { Owner::new(context, None, Some(text)) } else { Owner::parse(context, text) }?;

    let follow = match (options.has("R"), options.has("h")) {
        (true, _) => Follow::from_flags(&options, Follow::Never),
        (false, true) => Follow::Never,
        (false, false) => Follow::Operand,
    };
    for_each_file(context, &options, follow, &|entry| {
        // A directory comes after its contents, which its old owner may be unable to reach afterwards.
        if entry.info.is_dir() && !entry.is_leaving {
            return Ok(());
        }

        let follows = follow == Follow::Always || (follow == Follow::Operand && entry.depth == 0);
        let ids = || permissions::get(&entry.path, follows).map(|now| (now.user, now.group));
        let old = options.has_any("cv").then(ids).transpose()?;
        owner.apply(context, &entry.path, follows)?;

        let Some(old) = old else { return Ok(()) };
        let (user, group) = ids()?;
        if options.has("v") || (user, group) != old {
            context.print(&format!("changed ownership of '{}' to {user}:{group}", entry.name))?;
        }
        Ok(())
    })
}

/// Calls `act` for the operands after the first, and with `-R` for the files below them.
fn for_each_file(
    context: &Context<'_>,
    options: &Parsed<'_>,
    follow: Follow,
    act: &dyn Fn(&Entry) -> io::Result<()>,
) -> Status {
    let names = options.operands.get(1..).filter(|names| !names.is_empty()).ok_or("missing operand")?;
    let mut status = 0;
    for name in names {
        if options.has("f") && context.path(name).and_then(|path| fs::info(&path, false)).is_err() {
            status = 1;
            continue;
        }

        let mut walk = Walk::new(name, follow);
        while let Some(entry) = walk.next(context) {
            if !options.has("R") {
                walk.prune();
            }
            match act(&entry) {
                Ok(()) => {}
                Err(_) if options.has("f") => status = 1,
                Err(error) => context.report(&entry.name, &error),
            }
        }
    }
    Ok(status)
}
