//! Reuse of root directories that no guest has changed.
//!
//! Creating and removing a root costs ext4 more writes than all the records of a short run. An unchanged root therefore
//! goes to the next container with the same layout, which finds everything in place.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::{ScratchArea, is_nearly_full};
use crate::error::RootError;
use crate::host::fs::RootUse;
use crate::instance::config::ContainerConfig;
use crate::instance::root::{self, find_mount};
use crate::instance::scratch::Scratch;

/// Number of idle roots above which the exit of a container adds none. One that cannot be created needs its root again
/// in seconds, and is exempt.
const MAX_IDLE: usize = 64;
/// Time after which an idle root is removed, when the next one is added.
const MAX_IDLE_TIME: Duration = Duration::from_secs(30 * 60);

/// The settings that determine the initial contents of a root.
#[derive(Debug, PartialEq, Eq)]
struct Layout {
    image: Option<PathBuf>,
    working_dir: Option<String>,
    termination_message: Option<String>,
    owner: Option<(u32, u32)>,
    mount_points: Vec<String>,
}

impl Layout {
    fn new(config: &ContainerConfig) -> Self {
        Self {
            image: config.image.root().map(PathBuf::from),
            working_dir: config.working_dir.clone(),
            termination_message: config.last_words.clone(),
            owner: config.owner.as_ref().map(|owner| (owner.user, owner.group)),
            mount_points: config.mounts.iter().map(|mount| mount.guest.clone()).collect(),
        }
    }
}

/// The unchanged roots that no container uses, oldest first.
pub(super) type IdleRoots = VecDeque<IdleRoot>;

#[derive(Debug)]
pub(super) struct IdleRoot {
    layout: Layout,
    dir: Scratch,
    since: Instant,
}

/// A container's scratch directories. Dropping the value removes them, except for an unchanged root.
pub(crate) struct ContainerDirs {
    area: Arc<ScratchArea>,
    /// The layout of the private root, if there is one. It is the first of `dirs`.
    layout: Option<Layout>,
    /// The engine's scratch directory.
    pub(crate) parent: PathBuf,
    pub(crate) dirs: Vec<Scratch>,
    pub(crate) root_use: Arc<RootUse>,
    max_idle: usize,
}

impl ContainerDirs {
    /// Reuses or creates a root directory, unless the container mounts one.
    pub(crate) fn new(area: Arc<ScratchArea>, config: &ContainerConfig) -> Result<Self, RootError> {
        let failed = |source| RootError::Root { dir: area.place.clone(), source };
        let parent = area.dir().map_err(failed)?;
        let layout = find_mount("/", &config.mounts).is_none().then(|| Layout::new(config));
        let mut dirs = Vec::new();

        if let Some(layout) = &layout {
            if !config.read_only_root {
                area.check_space(&parent).map_err(failed)?;
            }
            dirs.push(match area.take_idle(layout) {
                Some(dir) => dir,
                None => {
                    let dir = root::create(config, &parent).map_err(failed)?;
                    area.new_roots.fetch_add(1, Ordering::Relaxed);
                    dir
                }
            });
        }
        Ok(Self { area, layout, parent, dirs, root_use: Arc::default(), max_idle: usize::MAX })
    }

    /// Disposes of the directories of a container that has exited. This may take long.
    pub(crate) fn release(mut self) {
        self.max_idle = MAX_IDLE;
    }
}

impl Drop for ContainerDirs {
    fn drop(&mut self) {
        let Some(layout) = self.layout.take() else { return };
        if !self.area.reuses_roots || !self.root_use.try_release() || is_nearly_full(&self.parent) {
            return;
        }

        let mut idle = self.area.idle();
        let expired = idle.partition_point(|root| root.since.elapsed() > MAX_IDLE_TIME);
        let surplus = expired.max(usize::from(idle.len() >= self.max_idle));
        idle.push_back(IdleRoot { layout, dir: self.dirs.remove(0), since: Instant::now() });
        // They are removed after the lock is released.
        self.dirs.extend(idle.drain(..surplus).map(|root| root.dir));
    }
}

impl ScratchArea {
    fn take_idle(&self, layout: &Layout) -> Option<Scratch> {
        let mut idle = self.idle();
        let newest = idle.iter().rposition(|root| root.layout == *layout)?;
        idle.remove(newest).map(|root| root.dir).filter(|dir| dir.path().is_dir())
    }
}
