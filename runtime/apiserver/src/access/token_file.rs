//! The file that lists the bearer tokens for remote access.
//!
//! Each line is `DIGEST[,role=NAME][,issued=TIME][,expires=TIME] USER`. The restrictions are attached to the digest, so
//! a version of Husk that does not know them rejects the token instead of granting it all rights. The file is read for
//! each request, so a change takes effect at once.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use husk_util::text;
use husk_util::text::{Encoding, Line};
use jiff::Timestamp;

use crate::access::user::{ADMIN, User};
use crate::metadata::now;

/// Length of a SHA-256 digest in hexadecimal.
const DIGEST_LEN: usize = 64;
/// Number of leading digits of a digest that identify a token to people.
const ID_LEN: usize = 12;
/// Number of seconds by which the node's clock may be behind that of the machine that issued a token.
const LEEWAY: i64 = 300;

/// A token in a [`TokenFile`]. Its `Display` form is its line, without the line break.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedToken {
    /// The token's [digest](crate::Credentials::digest).
    pub digest: String,
    /// Name of the user that the token authenticates.
    pub user: String,
    /// The ClusterRole that the token has in all namespaces. A token without one belongs to an administrator.
    pub role: Option<String>,
    /// Time of issue. The token is rejected while the clock is earlier, because its expiry cannot be checked then.
    pub issued: Option<Timestamp>,
    /// Time from which the token is rejected.
    pub expires: Option<Timestamp>,
}

/// Returns the ID of the token with this digest.
pub(crate) fn token_id(digest: &str) -> &str {
    digest.get(..ID_LEN).unwrap_or(digest)
}

impl ListedToken {
    /// Returns an administrator's token that does not expire.
    pub fn new(digest: String, user: String) -> Self {
        Self { digest, user, role: None, issued: None, expires: None }
    }

    /// Returns the first digits of the digest, which identify the token in lists and logs.
    pub fn id(&self) -> &str {
        token_id(&self.digest)
    }

    /// Parses a line. Returns `None` for a comment, and for a line with a restriction that is unknown or invalid.
    fn parse(line: &str) -> Option<Self> {
        let (first, user) = line.trim().split_once(char::is_whitespace).unwrap_or((line.trim(), ADMIN));
        // A restriction that follows a space would otherwise become part of an administrator's name.
        let mut words = user.split([' ', '\t', ',']);
        if words.any(|word| ["role=", "expires="].iter().any(|field| word.starts_with(field))) {
            return None;
        }
        let mut fields = first.split(',');
        let is_digest = |text: &&str| text.len() == DIGEST_LEN && text.bytes().all(|digit| digit.is_ascii_hexdigit());
        let mut token = Self::new(fields.next().filter(is_digest)?.to_owned(), user.trim().to_owned());
        for field in fields {
            match field.split_once('=')? {
                ("role", role) if !role.is_empty() => token.role = Some(role.to_owned()),
                ("issued", time) => token.issued = Some(time.parse().ok()?),
                ("expires", time) => token.expires = Some(time.parse().ok()?),
                _ => return None,
            }
        }
        Some(token)
    }

    /// Returns whether the token's line is read back as the same token. It is not if the user or the role contains a
    /// separator.
    pub fn is_valid(&self) -> bool {
        let line = self.to_string();
        !line.contains(char::is_control) && Self::parse(&line).as_ref() == Some(self)
    }

    /// Checks that the token is valid at a time. The error is the reason for rejecting it.
    fn check_time(&self, now: Timestamp) -> Result<(), String> {
        match (self.issued, self.expires) {
            (_, Some(expires)) if now >= expires => Err(format!("the token expired at {expires}; create a new one")),
            (Some(issued), _) if now.as_second() + LEEWAY < issued.as_second() => {
                Err(format!("the token was issued at {issued}, but the node's clock is at {now}; set the clock"))
            }
            _ => Ok(()),
        }
    }
}

impl fmt::Display for ListedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.digest)?;
        self.role.iter().try_for_each(|role| write!(f, ",role={role}"))?;
        self.issued.iter().try_for_each(|time| write!(f, ",issued={time}"))?;
        self.expires.iter().try_for_each(|time| write!(f, ",expires={time}"))?;
        write!(f, " {}", self.user)
    }
}

/// A file with one line per token.
#[derive(Clone, Debug)]
pub struct TokenFile {
    path: PathBuf,
    /// Whether the last lookup failed to read the file. It keeps the failure from being logged for each request.
    is_unreadable: Arc<AtomicBool>,
    /// The last content that was read. After an error, ext4 in Linux 6.12 fails every read but still returns metadata,
    /// and that is when an operator needs access.
    last_read: Arc<Mutex<Option<Snapshot>>>,
}

/// The tokens in one revision of a file.
#[derive(Debug)]
struct Snapshot {
    revision: Revision,
    tokens: Vec<ListedToken>,
}

/// The inode number, size and status change time of a file. Replacing it, writing to it or changing its mode changes
/// one of them.
type Revision = (u64, u64, i64, i64);

impl TokenFile {
    /// Returns the file at a path, without reading it.
    pub fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), is_unreadable: Arc::default(), last_read: Arc::default() }
    }

    /// Returns the tokens that have not been revoked, including expired ones.
    ///
    /// # Errors
    /// Returns an error that names the file if it cannot be read, unless it is unchanged since the last read.
    pub fn list(&self) -> io::Result<Vec<ListedToken>> {
        self.list_with(|| husk_util::spare::read(&self.path)).map_err(|error| self.named(&error))
    }

    fn list_with(&self, read: impl FnOnce() -> io::Result<Vec<u8>>) -> io::Result<Vec<ListedToken>> {
        let revision = match fs::metadata(&self.path) {
            Ok(metadata) => (metadata.ino(), metadata.size(), metadata.ctime(), metadata.ctime_nsec()),
            // The spare has its inode in another block.
            Err(error) if husk_util::is_disk_fault(&error) => Revision::default(),
            Err(error) => return Err(error),
        };
        let bytes = read();
        let mut last_read = self.last_read.lock().unwrap_or_else(PoisonError::into_inner);
        match bytes {
            Ok(bytes) => {
                let lines = text::lines(&bytes);
                if last_read.as_ref().is_none_or(|snapshot| snapshot.revision != revision) {
                    self.log_invalid_lines(&lines);
                }
                let tokens = lines.iter().filter_map(|line| ListedToken::parse(&line.text)).collect();
                Ok(last_read.insert(Snapshot { revision, tokens }).tokens.clone())
            }
            Err(error) => {
                let unchanged = last_read.as_ref().filter(|snapshot| snapshot.revision == revision);
                unchanged.map(|snapshot| snapshot.tokens.clone()).ok_or(error)
            }
        }
    }

    fn log_invalid_lines(&self, lines: &[Line]) {
        let is_invalid = |text: &str| !text.is_empty() && !text.starts_with('#') && ListedToken::parse(text).is_none();
        let mut numbers = (1_usize..).zip(lines).filter(|(_, line)| is_invalid(&line.text)).map(|(number, _)| number);

        // The line is not quoted, because it may be a token instead of a digest.
        if let Some(first) = numbers.next() {
            tracing::warn!(
                invalid_lines = 1 + numbers.count(),
                "{}:{first}: the line is ignored, because it is not a SHA-256 digest followed by a user name; remove \
                 it, and create a token with `husk kubeconfig`",
                self.path.display()
            );
        }
    }

    /// Durably revokes the token with this [ID](ListedToken::id), or all tokens of the user with this name. Returns the
    /// revoked tokens.
    ///
    /// # Errors
    /// Returns an error that names the file if it cannot be read or written.
    pub fn revoke(&self, id_or_user: &str) -> io::Result<Vec<ListedToken>> {
        husk_util::spare::update_existing(&self.path, || self.comment_out(id_or_user))
            .map_err(|error| self.named(&error))
    }

    /// Replaces the first character of each matching line by `#`. Unlike a rewrite, this needs no free space, cannot lose
    /// other lines in a power cut or a race, and keeps the file's owner.
    fn comment_out(&self, id_or_user: &str) -> io::Result<Vec<ListedToken>> {
        let mut file = File::options().read(true).write(true).open(&self.path)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;

        let comment = Encoding::detect(&bytes).encode("#");
        let mut revoked = Vec::new();
        for line in text::lines(&bytes) {
            if let Some(token) = ListedToken::parse(&line.text)
                && (token.id() == id_or_user || token.user == id_or_user)
            {
                file.write_all_at(&comment, line.offset as u64)?;
                revoked.push(token);
            }
        }
        file.sync_data()?;
        Ok(revoked)
    }

    /// Returns the user of the token with a digest, or the reason for rejecting it. Returns `None` for an unknown token.
    pub(crate) fn authenticate(&self, digest: &str) -> Option<Result<User, String>> {
        let token = self.find(digest)?;
        let user = token.check_time(now()).map(|()| User::from_listed(&token));
        Some(user.map(|user| User { token: Some(TokenUse { file: self.clone(), token }), ..user }))
    }

    /// Returns the token with a digest. While the file cannot be listed there is none, because it may have been revoked.
    fn find(&self, digest: &str) -> Option<ListedToken> {
        let tokens = self.list();
        let was_unreadable = self.is_unreadable.swap(tokens.is_err(), Ordering::Relaxed);
        if !was_unreadable && let Err(error) = &tokens {
            tracing::warn!("{error}; its tokens are rejected until the agent's user can read it");
        }
        tokens.ok()?.into_iter().find(|token| token.digest.eq_ignore_ascii_case(digest))
    }

    fn named(&self, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("{}: {error}", self.path.display()))
    }
}

/// The entry of a token file that authenticated a request.
#[derive(Clone, Debug)]
pub(crate) struct TokenUse {
    file: TokenFile,
    pub(crate) token: ListedToken,
}

impl TokenUse {
    /// Returns whether the token is still listed with the same user and role, and has not expired.
    pub(crate) fn is_still_valid(&self) -> bool {
        self.file.find(&self.token.digest).is_some_and(|current| {
            current.user == self.token.user && current.role == self.token.role && current.check_time(now()).is_ok()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(rest: &str) -> Option<ListedToken> {
        ListedToken::parse(format!("{}{rest}", "a".repeat(DIGEST_LEN)).as_str())
    }

    #[test]
    fn released_lines_belong_to_administrators() {
        for (rest, user) in [("", "admin"), (" ada\r\n", "ada"), ("\t Ada Lovelace ", "Ada Lovelace")] {
            assert_eq!(parse(rest), Some(ListedToken::new("a".repeat(DIGEST_LEN), user.into())));
        }
    }

    #[test]
    fn invalid_restriction_disables_the_token() {
        for rest in [",role= ada", ",rol=view ada", ",expires=soon", ",", " role=view ada", " ada expires=1", "a"] {
            assert_eq!(parse(rest), None, "{rest}");
        }
    }

    #[test]
    fn token_is_valid_from_issue_to_expiry() {
        let token = parse(",role=view,issued=1970-01-01T01:00:00Z,expires=1970-01-01T02:00:00Z ada").expect("valid");
        assert!(token.is_valid());
        let is_accepted = |second| token.check_time(Timestamp::from_second(second).expect("a time")).is_ok();
        assert_eq!([0, 3299, 3300, 7199, 7200].map(is_accepted), [false, false, true, true, false]);
    }

    #[test]
    fn failed_read_keeps_tokens_of_unchanged_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("tokens");
        fs::write(&path, format!("{} ada\n", "a".repeat(DIGEST_LEN))).expect("written");
        let file = TokenFile::new(&path);
        let on_failed_disk = || file.list_with(|| Err(io::Error::other("I/O error"))).ok().map(|tokens| tokens.len());
        assert_eq!(on_failed_disk(), None);
        file.list().expect("read");
        assert_eq!(on_failed_disk(), Some(1));
        fs::write(&path, "").expect("written");
        assert_eq!(on_failed_disk(), None);
    }

    #[test]
    fn revocation_keeps_other_lines() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("tokens");
        let [a, b, c] = ["a", "b", "c"].map(|digit| digit.repeat(DIGEST_LEN));
        fs::write(&path, format!("# é\n {a} ada\n{b},role=view bob\n{c} ada")).expect("written");
        let file = TokenFile::new(&path);
        assert_eq!(file.revoke("ada").expect("revoked").len(), 2);
        assert!(file.find(&a).is_none() && file.find(&b).is_some() && file.find(&c).is_none());
        assert_eq!(file.revoke(&b[..ID_LEN]).expect("revoked").len(), 1);
        assert!(file.list().expect("read").is_empty());
    }

    #[test]
    fn file_saved_on_windows_is_read_and_revoked() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("tokens");
        let [a, b] = ["a", "b"].map(|digit| digit.repeat(DIGEST_LEN));

        for encoding in [Encoding::Utf8, Encoding::Utf16Le, Encoding::Utf16Be] {
            let content = format!("\u{feff}{a} ada\r\n{} bob\r\n", b.to_uppercase());
            fs::write(&path, encoding.encode(&content)).expect("written");
            let file = TokenFile::new(&path);
            assert!(file.find(&a).is_some());

            assert_eq!(file.revoke("ada").expect("revoked").len(), 1);
            assert!(file.find(&a).is_none() && file.find(&b).is_some());
        }
    }
}
