//! The names of users and groups.

use std::fs;

/// The users of a container that has no `/etc/passwd`, which the busybox image has too.
const DEFAULT_USERS: &str = "root:x:0:0:root:/root:/bin/sh\nwww-data:x:33:33:www-data:/var/www:/bin/false\n\
                             nobody:x:65534:65534:nobody:/home:/bin/false\n";
/// The groups of a container that has no `/etc/group`.
const DEFAULT_GROUPS: &str = "root:x:0:\nwww-data:x:33:\nnobody:x:65534:\nnogroup:x:65534:\n";

/// The entries of `/etc/passwd` or `/etc/group`.
pub(super) struct Accounts {
    /// `user` or `group`.
    kind: &'static str,
    text: String,
}

impl Accounts {
    pub(super) fn users() -> Self {
        Self { kind: "user", text: fs::read_to_string("/etc/passwd").unwrap_or_else(|_| DEFAULT_USERS.to_owned()) }
    }

    pub(super) fn groups() -> Self {
        Self { kind: "group", text: fs::read_to_string("/etc/group").unwrap_or_else(|_| DEFAULT_GROUPS.to_owned()) }
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &str> {
        self.text.lines().filter(|line| line.contains(':') && !line.starts_with('#'))
    }

    /// Returns the first entry with this name or number.
    pub(super) fn entry(&self, key: &str) -> Option<&str> {
        let column = if key.parse::<u32>().is_ok() { 2 } else { 0 };
        self.entries().find(|entry| entry.split(':').nth(column) == Some(key))
    }

    /// Returns the name of an ID.
    pub(super) fn name(&self, id: u32) -> Option<&str> {
        self.entry(&id.to_string()).and_then(|entry| entry.split(':').next()).or((id == 0).then_some("root"))
    }

    /// Returns the name of an ID, or else its number.
    pub(super) fn label(&self, id: u32) -> String {
        self.name(id).map_or_else(|| id.to_string(), String::from)
    }

    /// Returns the ID for a name or a number.
    pub(super) fn id(&self, key: &str) -> Result<u32, String> {
        let by_name = || self.entry(key)?.split(':').nth(2)?.parse().ok();
        let id = key.parse().ok().or_else(by_name).or((key == "root").then_some(0));
        id.filter(|id| *id != u32::MAX).ok_or_else(|| format!("unknown {} {key}; use a numeric ID", self.kind))
    }

    /// Returns the primary group of a user.
    pub(super) fn primary_group(&self, user: u32) -> Option<u32> {
        self.entry(&user.to_string())?.split(':').nth(3)?.parse().ok()
    }
}
