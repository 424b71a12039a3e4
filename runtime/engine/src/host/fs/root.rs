//! A container's root, which is a shared template until the container changes it.
//!
//! Before the first change, the template is copied, and the descriptors that refer to it are redirected to the copy.
//! **No change that a guest can see may use a path that was resolved while the root was shared.**

use std::fs::{self, File};
use std::io;
use std::mem::ManuallyDrop;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd};
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use husk_util::remove_tree;
use rustix::fs::{Mode, OFlags};
use rustix::io::{DupFlags, Errno};

use crate::limits::owner::as_agent;

/// The state of a container's root. The default is that of a root that has no template.
#[derive(Debug, Default)]
pub(crate) struct Root {
    places: Option<Box<Places>>,
    state: Mutex<State>,
}

/// The two places of a root that has a template.
#[derive(Debug)]
pub(crate) struct Places {
    pub(crate) template: PathBuf,
    pub(crate) users: TemplateUsers,
    /// The path of the copy.
    pub(crate) own: PathBuf,
    /// Counts the directories that the engine has created.
    pub(crate) created: Arc<AtomicU32>,
}

/// The containers that use a template.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum TemplateUsers {
    One,
    Many,
}

#[derive(Debug, Default)]
enum State {
    /// With the descriptors to redirect, and their paths in the template.
    Shared(Vec<(Weak<File>, PathBuf)>),
    #[default]
    Own,
    /// The container has ended without a change.
    Released,
}

impl Root {
    pub(crate) fn shared(places: Places) -> Self {
        Self { places: Some(Box::new(places)), state: Mutex::new(State::Shared(Vec::new())) }
    }

    pub(super) fn is_shared(&self) -> bool {
        self.places.is_some() && !matches!(*self.state(), State::Own)
    }

    /// Returns whether the root has a template that other containers can see.
    pub(crate) fn has_common_template(&self) -> bool {
        self.places.as_ref().is_some_and(|places| places.users == TemplateUsers::Many)
    }

    /// Returns the current place of a path of the host that may be in the template.
    pub(crate) fn locate(&self, host: &Path) -> PathBuf {
        match self.in_template(host) {
            Some((places, rest)) if !self.is_shared() => places.own.join(rest),
            _ => host.into(),
        }
    }

    /// Makes a descriptor that was opened at `host` follow the root, if that path is in the template.
    pub(super) fn track(&self, file: &Arc<File>, host: &Path) -> io::Result<()> {
        let Some((places, rest)) = self.in_template(host) else { return Ok(()) };

        match &mut *self.state() {
            State::Shared(descriptors) => {
                descriptors.retain(|(known, _)| known.strong_count() > 0);
                descriptors.push((Arc::downgrade(file), rest.into()));
                Ok(())
            }
            State::Own => redirect(file, open_like(file, &places.own.join(rest))?.as_fd()),
            State::Released => Ok(()),
        }
    }

    /// Returns `false` if a descriptor does not refer to the template, provided that it is [tracked](Self::track).
    pub(super) fn may_be_in_template(&self, file: &Arc<File>) -> bool {
        match &*self.state() {
            State::Shared(descriptors) => descriptors.iter().any(|(known, _)| known.as_ptr() == Arc::as_ptr(file)),
            State::Own => false,
            State::Released => true,
        }
    }

    /// Gives the container a root of its own. It fails once the root is released, so that an instance which is still
    /// being killed leaves nothing behind.
    pub(crate) fn make_own(&self) -> io::Result<()> {
        let Some(places) = &self.places else { return Ok(()) };
        let mut state = self.state();
        let descriptors = match &*state {
            State::Shared(descriptors) => descriptors.clone(),
            State::Own => return Ok(()),
            State::Released => return Err(Errno::ROFS.into()),
        };

        let opened = as_agent(|| {
            let opened = places.copy(descriptors);
            if opened.is_err() {
                let _ = remove_tree(&places.own);
            }
            opened
        })?;
        opened.iter().try_for_each(|(file, copy)| redirect(file, copy.as_fd()))?;

        places.created.fetch_add(1, Ordering::Relaxed);
        *state = State::Own;
        Ok(())
    }

    /// Prevents a copy from being made.
    pub(crate) fn release(&self) {
        let mut state = self.state();
        if matches!(*state, State::Shared(_)) {
            *state = State::Released;
        }
    }

    fn in_template<'a>(&self, host: &'a Path) -> Option<(&Places, &'a Path)> {
        let places = self.places.as_deref()?;
        Some((places, host.strip_prefix(&places.template).ok()?))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Places {
    /// Copies the template, and opens the counterpart of each descriptor that is still open.
    fn copy(&self, descriptors: Vec<(Weak<File>, PathBuf)>) -> io::Result<Vec<(Arc<File>, OwnedFd)>> {
        if self.users == TemplateUsers::One {
            // The disk may have been unwritable ever since the engine started.
            self.own.parent().map_or(Ok(()), fs::create_dir_all)?;
        }
        copy_template(&self.template, &self.own)?;

        let open = descriptors.into_iter().filter_map(|(file, rest)| Some((file.upgrade()?, rest)));
        open.map(|(file, rest)| open_like(&file, &self.own.join(rest)).map(|copy| (file, copy))).collect()
    }
}

/// Copies a tree that has only directories and empty files, with their owners.
fn copy_template(from: &Path, to: &Path) -> io::Result<()> {
    let original = fs::symlink_metadata(from)?;
    if original.is_dir() {
        fs::create_dir(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy_template(&from.join(&name), &to.join(&name))?;
        }
    } else {
        File::create_new(to)?;
    }

    let copy = fs::symlink_metadata(to)?;
    if copy.mode() != original.mode() {
        fs::set_permissions(to, original.permissions())?;
    }
    if (copy.uid(), copy.gid()) != (original.uid(), original.gid()) {
        lchown(to, Some(original.uid()), Some(original.gid()))?;
    }
    Ok(())
}

/// Opens a path with the flags of `file`. A guest may have replaced it with a symlink, which is not followed.
pub(super) fn open_like(file: &File, path: &Path) -> io::Result<OwnedFd> {
    let flags = rustix::fs::fcntl_getfl(file)? | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path.components().as_path(), flags, Mode::empty())?)
}

/// Atomically makes the descriptor of `file` refer to the object of `target`.
pub(super) fn redirect(file: &File, target: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: the descriptor is open for as long as `file` is borrowed, stays open through `dup3`, and is not closed
    // here. Its other users see either the old object or the new one, which are of the same type.
    let mut descriptor = ManuallyDrop::new(unsafe { OwnedFd::from_raw_fd(file.as_raw_fd()) });
    Ok(rustix::io::dup3(target, &mut descriptor, DupFlags::CLOEXEC)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shared_root(dir: &Path) -> Root {
        fs::create_dir_all(dir.join("template/dev")).expect("created");
        fs::write(dir.join("template/dev/log"), "").expect("created");
        Root::shared(Places {
            template: dir.join("template"),
            users: TemplateUsers::Many,
            own: dir.join("own"),
            created: Arc::default(),
        })
    }

    fn inode(file: &File) -> u64 {
        file.metadata().expect("metadata").ino()
    }

    #[test]
    fn descriptors_from_before_and_after_the_copy_refer_to_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let root = shared_root(dir.path());
        let track = |name: &str| {
            let path = dir.path().join(name);
            let file = Arc::new(File::open(&path).expect("opened"));
            root.track(&file, &path).expect("tracked");
            file
        };

        let before = [track("template"), track("template/dev/log")];
        assert!(root.is_shared() && !dir.path().join("own").exists());
        root.make_own().expect("copied");

        let own = ["own", "own/dev/log"].map(|name| inode(&File::open(dir.path().join(name)).expect("a copy")));
        assert_eq!(before.map(|file| inode(&file)), own);
        assert_eq!(inode(&track("template")), own[0]);
    }

    #[test]
    fn failed_copy_can_be_repeated_but_not_after_the_release() {
        let dir = tempfile::tempdir().expect("a directory");
        let root = shared_root(dir.path());
        fs::create_dir(dir.path().join("own")).expect("created");
        assert!(root.make_own().is_err() && root.is_shared());
        root.make_own().expect("copied");

        let dir = tempfile::tempdir().expect("a directory");
        let released = shared_root(dir.path());
        released.release();
        assert!(released.make_own().is_err() && released.is_shared() && !dir.path().join("own").exists());
    }
}
