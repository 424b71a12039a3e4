//! The templates of root directories.
//!
//! Creating and removing a root costs ext4 more writes than all the records of a short run. Containers with the same
//! layout therefore share one template, until they [change it](crate::host::fs::Root).
//!
//! While the disk accepts no files, a container gets a template in memory. Its copy still belongs on the disk, so the
//! container's writes fail with the disk's error, and succeed once the disk has recovered.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use husk_util::resolve_symlinks;

use super::{ScratchArea, is_nearly_full, own_prefix};
use crate::error::RootError;
use crate::host::fs::{MemoryDir, Places, Root, TemplateUsers};
use crate::host::peripherals::poll_file;
use crate::instance::config::ContainerConfig;
use crate::instance::root::{self, find_mount};
use crate::instance::scratch::Scratch;
use crate::instance::termination_message::TerminationMessageFile;
use crate::limits::quota::Quota;

/// Number of idle templates that the exit of a container leaves. One that cannot be created needs its template again in
/// seconds, and removes none.
const MAX_IDLE: usize = 64;
/// Time after which an idle template is removed, when the next container ends.
const MAX_IDLE_TIME: Duration = Duration::from_secs(30 * 60);

/// The settings that determine the initial contents of a root.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Layout {
    image: Option<PathBuf>,
    working_dir: Option<String>,
    termination_message: Option<String>,
    owner: Option<(u32, u32)>,
    mount_points: Vec<String>,
}

impl Layout {
    fn new(config: &ContainerConfig) -> Self {
        let poll_files = poll_file::paths(&config.devices).map(|(_, path)| path);
        Self {
            image: config.image.root().map(PathBuf::from),
            working_dir: config.working_dir.clone(),
            termination_message: config.last_words.clone(),
            owner: config.owner.as_ref().map(|owner| (owner.user, owner.group)),
            mount_points: config.mounts.iter().map(|mount| mount.guest.clone()).chain(poll_files).collect(),
        }
    }
}

#[derive(Debug)]
struct Template {
    dir: Arc<Scratch>,
    /// The time at which a container last ended. It is also locked while a container creates a file in `dir`.
    last_used: Mutex<Instant>,
}

/// The templates of an engine.
#[derive(Debug, Default)]
pub(super) struct Templates(HashMap<Layout, Arc<Template>>);

impl Templates {
    /// Removes the idle templates that have expired, and the oldest ones beyond `max_idle`. The result deletes their
    /// directories when it is dropped.
    pub(super) fn remove_idle(&mut self, max_idle: usize) -> impl Sized + use<> {
        let idle = self.0.iter().filter(|(_, template)| Arc::strong_count(template) == 1);
        let mut idle = Vec::from_iter(idle.map(|(layout, template)| (template.last_used().elapsed(), layout)));
        idle.sort_by_key(|(time, _)| *time);

        let kept = idle.partition_point(|(time, _)| *time <= MAX_IDLE_TIME).min(max_idle);
        let removed = Vec::from_iter(idle.drain(kept..).map(|(_, layout)| layout.clone()));
        Vec::from_iter(removed.iter().map(|layout| self.0.remove(layout)))
    }
}

impl Template {
    fn last_used(&self) -> std::sync::MutexGuard<'_, Instant> {
        self.last_used.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A container's scratch directories. Dropping the value removes them, except for a template.
pub(crate) struct ContainerDirs {
    area: Arc<ScratchArea>,
    template: Option<Arc<Template>>,
    /// The engine's scratch directory, or `None` if the container has started without the disk.
    parent: Option<PathBuf>,
    /// The directories that are mounted. The first is the private root or its template, unless the container mounts one.
    mounted: Vec<Arc<Scratch>>,
    /// The copy of the template, which need not exist.
    copy: Option<Scratch>,
    /// The directories that count towards the pod's scratch quota while this value exists.
    charged: Arc<[PathBuf]>,
    pub(crate) has_private_root: bool,
    pub(crate) root: Arc<Root>,
    max_idle: usize,
}

impl ContainerDirs {
    /// Creates the directories of a container and its termination message file, and adds their mounts to `config`.
    pub(crate) fn create(
        area: &Arc<ScratchArea>,
        config: &mut ContainerConfig,
        memory: Option<&dyn MemoryDir>,
    ) -> Result<(Self, Option<TerminationMessageFile>), RootError> {
        let in_memory =
            |config: &mut ContainerConfig| Self::in_memory(area, config, memory?).ok()?.prepare(config).ok();
        if memory.is_some()
            && area.is_unusable()
            && let Some(created) = in_memory(config)
        {
            return Ok(created);
        }

        let on_disk = Self::on_disk(area, config).and_then(|dirs| dirs.prepare(config));
        on_disk.or_else(|error| in_memory(config).ok_or(error))
    }

    fn empty(area: &Arc<ScratchArea>, config: &ContainerConfig, parent: Option<PathBuf>) -> Self {
        Self {
            area: area.clone(),
            template: None,
            parent,
            mounted: Vec::new(),
            copy: None,
            charged: Arc::default(),
            has_private_root: find_mount("/", &config.mounts).is_none(),
            root: Arc::default(),
            max_idle: usize::MAX,
        }
    }

    /// Finds or creates a root directory, unless the container mounts one.
    fn on_disk(area: &Arc<ScratchArea>, config: &ContainerConfig) -> Result<Self, RootError> {
        let failed = |source| RootError::Root { dir: area.place.clone(), source };
        let parent = area.dir().map_err(failed)?;
        let mut dirs = Self::empty(area, config, Some(parent.clone()));
        if !dirs.has_private_root {
            return Ok(dirs);
        }

        if !config.read_only_root {
            area.check_space(&parent).map_err(failed)?;
        }
        match area.shares_roots {
            true => dirs.share_root(config, &parent).map_err(failed)?,
            false => dirs.mounted.push(dirs.create_root(config, &parent).map_err(failed)?),
        }
        Ok(dirs)
    }

    /// Creates a template in memory, unless the container mounts a root.
    fn in_memory(area: &Arc<ScratchArea>, config: &ContainerConfig, memory: &dyn MemoryDir) -> std::io::Result<Self> {
        let mut dirs = Self::empty(area, config, None);
        if dirs.has_private_root {
            let template = Arc::new(root::create(config, &memory.create()?)?);
            let path = template.path().to_string_lossy();
            let random = path.rsplit('-').next().unwrap_or_default();
            let own = area.place.join(own_prefix() + random);
            dirs.use_template(&template, TemplateUsers::One, own);
        }
        Ok(dirs)
    }

    fn use_template(&mut self, dir: &Arc<Scratch>, users: TemplateUsers, own: PathBuf) {
        let created = self.area.new_roots.clone();
        let places = Places { template: dir.path().into(), users, own: own.clone(), created };
        self.root = Arc::new(Root::shared(places));
        self.copy = Some(Scratch::at(own));
        self.mounted.push(dir.clone());
    }

    fn share_root(&mut self, config: &ContainerConfig, parent: &Path) -> std::io::Result<()> {
        static COPIES: AtomicU64 = AtomicU64::new(0);

        let layout = Layout::new(config);
        let known = self.area.templates().0.get(&layout).cloned();
        let template = match known.filter(|template| template.dir.path().is_dir()) {
            Some(template) => template,
            None => {
                let template =
                    Arc::new(Template { dir: self.create_root(config, parent)?, last_used: Instant::now().into() });
                // The template of a concurrent start is replaced, and lasts as long as its container.
                let _replaced = self.area.templates().0.insert(layout, template.clone());
                template
            }
        };

        let own = parent.join(format!("container-own-{}", COPIES.fetch_add(1, Ordering::Relaxed)));
        self.use_template(&template.dir, TemplateUsers::Many, own);
        self.template = Some(template);
        Ok(())
    }

    fn create_root(&self, config: &ContainerConfig, parent: &Path) -> std::io::Result<Arc<Scratch>> {
        let dir = root::create(config, parent)?;
        self.area.new_roots.fetch_add(1, Ordering::Relaxed);
        Ok(Arc::new(dir))
    }

    /// Completes the directories. After an error, `config` is unchanged.
    fn prepare(mut self, config: &mut ContainerConfig) -> Result<(Self, Option<TerminationMessageFile>), RootError> {
        let original = (config.mounts.clone(), config.last_words.clone());
        let message_file = self.mount(config).inspect_err(|_| (config.mounts, config.last_words) = original)?;
        Ok((self, message_file))
    }

    /// Mounts the root, and creates the working directory and the termination message file for the container's user.
    fn mount(&mut self, config: &mut ContainerConfig) -> Result<Option<TerminationMessageFile>, RootError> {
        root::add(config, &self.mounted)?;
        let lock = || self.template.as_deref().map(Template::last_used);
        let message_file = TerminationMessageFile::prepare(config, self.parent.as_deref(), &mut self.mounted, lock)?;
        if let Some(owner) = &config.owner {
            root::chown_all(&self.mounted, owner)?;
        }
        Ok(message_file)
    }

    /// Returns the directories that only this container uses. Its root does not exist while it is shared.
    pub(crate) fn own_paths(&self) -> Vec<PathBuf> {
        let others = self.mounted.iter().skip(self.copy.iter().len()).map(|dir| &**dir);
        self.copy.iter().chain(others).map(|dir| dir.path().into()).collect()
    }

    /// Makes the directories that only this container uses count towards a quota.
    pub(crate) fn charge_to(&mut self, quota: &Quota) {
        self.charged = self.own_paths().iter().map(|path| resolve_symlinks(path)).collect();
        quota.include_dirs(&self.charged);
    }

    /// Disposes of the directories of a container that has exited. This may take long.
    pub(crate) fn release(mut self) {
        self.max_idle = MAX_IDLE;
    }
}

impl Drop for ContainerDirs {
    fn drop(&mut self) {
        self.root.release();
        let Some(template) = self.template.take() else { return };
        *template.last_used() = Instant::now();
        drop(template);

        let max_idle = if is_nearly_full(&self.area.place) { 0 } else { self.max_idle };
        // They are deleted after the lock is released.
        let _removed = self.area.templates().remove_idle(max_idle);
    }
}
