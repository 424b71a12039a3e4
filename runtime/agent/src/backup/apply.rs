//! Completes a staged restore while the agent starts.
//!
//! One commit replaces the objects. A failure before it cancels the restore. After it, each step consumes its staged
//! files, so the next start continues after a power cut or an error.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use husk_core::Instant;
use husk_store::{Batch, Options, Store};
use husk_util::{spare, sync_dir};
use serde_json::{Value, json};

use super::retry::Retries;
use super::{KEPT_DIR, OUTCOME_FACT, STAGED_DIR, UNPACKING_DIR, boards, files, stage};
use crate::backup_format::state::State;
use crate::backup_format::{AUTHORITY, BOARDS, CLAIM_DIRS, CLUSTER, FIRMWARE_RECORD, IMAGE_DIRS, STATE};
use crate::state::boot::boot;
use crate::status::state_loss;

/// Name of the file with the ID of a staged restore. Without it, the directory is only left to be removed.
pub(super) const ID_FILE: &str = "ready";
/// The name of that file in release 3, which could not apply the restores that are staged now, and so discards them.
const RELEASE_3_ID_FILE: &str = "id";
/// Name of the fact with the suffix that a valid ID has. Changing it cancels a restore whose ID is unreadable.
const SUFFIX_FACT: &str = "node.restore-suffix";
/// Name of the empty file that marks a backup which lacks data.
pub(super) const INCOMPLETE_FILE: &str = "incomplete";

/// Returns whether the next start of the agent restores a backup.
pub(crate) fn is_restore_staged(data_dir: &Path) -> bool {
    data_dir.join(STAGED_DIR).join(ID_FILE).exists()
}

/// Returns the ID for a new restore.
pub(super) fn new_id(store: &Store) -> String {
    format!("{}{}", uuid::Uuid::new_v4(), id_suffix(store))
}

fn id_suffix(store: &Store) -> String {
    String::from_utf8_lossy(&store.fact(SUFFIX_FACT).unwrap_or_default()).into_owned()
}

/// Returns the `id` of the last restore, and its `error` if it failed. `partial` is set if only files are left to move.
pub(super) fn outcome(store: &Store) -> Value {
    store.fact(OUTCOME_FACT).and_then(|fact| serde_json::from_slice(&fact).ok()).unwrap_or_default()
}

/// Applies a staged restore, and removes what an interrupted one has left. Returns whether the state was replaced.
pub(crate) fn apply(store: &Store, now: Instant, data_dir: &Path) -> bool {
    files::discard(data_dir, UNPACKING_DIR);

    let dir = data_dir.join(STAGED_DIR);
    let mut retries = Retries::default();
    let id = retries.run(|| match fs::read(dir.join(ID_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => fs::read(dir.join(RELEASE_3_ID_FILE)),
        id => id,
    });

    match id {
        Ok(id) => {
            let id = String::from_utf8_lossy(&id).into_owned();
            return Restore { store, now, data_dir, dir, id }.run(&mut retries);
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => files::discard(data_dir, STAGED_DIR),
        // The files stay for a restore that has begun. Any other must not undo the changes until some later start.
        Err(error) => {
            tracing::error!(%error, "cannot read {}, so no backup is restored", dir.display());
            let suffix = format!(".{}", uuid::Uuid::new_v4());
            store_fact(store, now, SUFFIX_FACT, &suffix);
        }
    }
    false
}

/// Removes a staged restore. Its ID goes first, so that a partly removed one is never applied.
pub(super) fn remove_staged(data_dir: &Path) {
    let dir = data_dir.join(STAGED_DIR);
    let _ = fs::remove_file(dir.join(RELEASE_3_ID_FILE));
    match fs::remove_file(dir.join(ID_FILE)).and_then(|()| sync_dir(&dir)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(%error, "cannot remove {}", dir.display());
        }
        _ => files::discard(data_dir, STAGED_DIR),
    }
}

/// The occasion on which staged files are moved.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    First,
    /// The previous attempt has recorded no outcome.
    AfterCrash,
    /// The node has run since the previous attempt.
    AfterError,
}

struct Restore<'a> {
    store: &'a Store,
    now: Instant,
    data_dir: &'a Path,
    /// The directory with the staged files.
    dir: PathBuf,
    id: String,
}

impl Restore<'_> {
    fn run(&self, retries: &mut Retries) -> bool {
        let last = outcome(self.store);
        let is_started = last["id"] == *self.id;
        let is_resumed = is_started && last["partial"] == true;
        if is_started && !is_resumed && !last["error"].is_null() {
            remove_staged(self.data_dir);
            return false;
        }

        if !is_started && let Err(error) = retries.run(|| self.replace_state()) {
            let message = format!("cannot restore the backup: {error}; the node is unchanged");
            tracing::error!("{message}");

            // On a disk that takes no writes, the failed commit may yet turn out to be durable and need its files.
            if self.set_outcome(&json!({"id": self.id, "error": message})) {
                remove_staged(self.data_dir);
            }
            return false;
        }

        // Objects that become readable later must not mix with the restored ones.
        if !is_resumed && let Err(error) = self.store.abandon_unread() {
            tracing::warn!(%error, "cannot remove the unreadable files of the previous store");
        }

        let attempt = if is_resumed {
            Attempt::AfterError
        } else if is_started {
            Attempt::AfterCrash
        } else {
            Attempt::First
        };
        match retries.run(|| self.move_files(attempt)) {
            Ok(()) => {
                tracing::info!("restored a backup");
                remove_staged(self.data_dir);
                if is_resumed {
                    self.set_outcome(&json!({"id": self.id}));
                    let message = format!(
                        "the remaining files of a backup were restored late, and those that they replaced are in {}",
                        self.data_dir.join(KEPT_DIR).display()
                    );
                    state_loss::record(self.store, self.now, Batch::new(), &message);
                }
            }
            Err(error) => {
                let message = format!(
                    "the objects of a backup were restored, but not all of its files: {error}; the rest stays in {}, \
                     and the agent's next start tries again",
                    self.dir.display()
                );
                tracing::error!("{message}");
                self.set_outcome(&json!({"id": self.id, "error": message, "partial": true}));
                state_loss::record(self.store, self.now, Batch::new(), &message);
            }
        }
        !is_resumed
    }

    fn set_outcome(&self, outcome: &Value) -> bool {
        store_fact(self.store, self.now, OUTCOME_FACT, &outcome.to_string())
    }

    fn read_state(&self, path: &Path) -> io::Result<State> {
        State::decode(&self.store.unseal(fs::read(path)?)?)
    }

    fn commit(&self, state: State, store: &Store, now: Instant) -> io::Result<()> {
        let batch = state.into_batch(store).fact(OUTCOME_FACT, json!({"id": self.id}).to_string().into());
        store.commit(now, batch).map(drop).map_err(io::Error::other)
    }

    fn replace_state(&self) -> io::Result<()> {
        if !self.id.ends_with(&id_suffix(self.store)) {
            return Err(io::Error::other("it was unreadable at an earlier start"));
        }

        let state = self.read_state(&self.dir.join(STATE))?;
        for (name, bytes) in &state.attachments {
            files::create(&self.dir.join(&**name))?.write_all(bytes)?;
        }
        files::sync(&self.dir)?;

        self.commit(state, self.store, self.now)
    }

    /// Moves all that can be moved, and returns the first error.
    fn move_files(&self, attempt: Attempt) -> io::Result<()> {
        // The node's own files may be the last copy of the data that the backup lacks, or newer than the restore.
        let is_kept = attempt != Attempt::First || self.dir.join(INCOMPLETE_FILE).try_exists().unwrap_or(true);
        let aside = if is_kept { self.data_dir.join(KEPT_DIR) } else { self.dir.clone() };
        let replace = |name: &Path| files::replace(&self.dir.join(name), &self.data_dir.join(name), &aside);

        let mut result = self.replace_authority();
        for name in IMAGE_DIRS.iter().chain(&[CLUSTER]) {
            result = result.and(replace(Path::new(name)));
        }

        // The data of other claims and of other boards stays.
        for claims in CLAIM_DIRS {
            result = result.and(self.for_each_staged(claims, &replace));
        }
        let restore_board = |board: &Path| {
            self.replace_board_state(board, attempt)?;
            replace(&board.join(CLUSTER)).and(replace(&board.join(FIRMWARE_RECORD)))
        };
        result = result.and(self.for_each_staged(BOARDS, &restore_board));

        #[cfg(feature = "controllers")]
        let result = result.and(super::claims::create_missing(self.store, self.data_dir));
        result.and(files::sync(self.data_dir))
    }

    /// Replaces the key together with its spare. The spares of all other files move with their directories.
    fn replace_authority(&self) -> io::Result<()> {
        let staged = self.dir.join(AUTHORITY);
        let target = self.data_dir.join(AUTHORITY);
        if staged.try_exists()? { spare::update(&target, || fs::rename(&staged, &target)) } else { Ok(()) }
    }

    fn replace_board_state(&self, board: &Path, attempt: Attempt) -> io::Result<()> {
        let staged = self.dir.join(board).join(STATE);
        if !staged.try_exists()? {
            return Ok(());
        }

        let opened = boards::open(&self.data_dir.join(board), Options::new(boot()))?;
        if outcome(&opened.store)["id"] != *self.id {
            if attempt == Attempt::AfterError && stage::conflict(&opened.store).is_some() {
                let message = format!("{} has objects of its own, and was not restored", board.display());
                state_loss::record(self.store, self.now, Batch::new(), &message);
                return fs::remove_file(staged);
            }
            self.commit(self.read_state(&staged)?, &opened.store, opened.now)?;
        }
        opened.store.abandon_unread()?;
        fs::remove_file(staged)
    }

    /// Calls `step` with the relative path of each entry of a staged directory, and returns the first error.
    fn for_each_staged(&self, name: &str, step: &dyn Fn(&Path) -> io::Result<()>) -> io::Result<()> {
        let entries: Vec<_> = match fs::read_dir(self.dir.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            entries => entries?.collect::<Result<_, _>>()?,
        };

        let mut result = Ok(());
        for entry in entries {
            result = result.and(step(&Path::new(name).join(entry.file_name())));
        }
        result
    }
}

/// Sets a fact, and returns whether it is durable. If not, it becomes durable with the next change of the store.
fn store_fact(store: &Store, now: Instant, name: &str, value: &str) -> bool {
    let batch = || Batch::new().fact(name, value.into());
    let is_durable = store.commit(now, batch().essential()).is_ok();
    if !is_durable {
        let _ = store.apply_unwritten(batch());
    }
    is_durable
}
