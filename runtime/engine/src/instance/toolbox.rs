//! Selection of the program for an exec. A well-known command or a shell script that the image cannot run goes to the
//! toolbox, in the context of the container.

mod shadowing;

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;

pub(crate) use self::shadowing::Searches;
use crate::code::image::Image;
use crate::code::working_dir::Support;
use crate::instance::context::ExecContext;
use crate::instance::program::Program;
use crate::instance::start_error::StartError;
use crate::spec::conventions::OWN_COMMANDS;
use crate::spec::well_known;

/// The provider of the image that runs well-known commands. See [`Container::set_toolbox`](crate::Container::set_toolbox).
#[async_trait]
pub trait ToolboxSource: Debug + Send + Sync {
    /// Returns the image, or `None` if the node has none that [declares its commands](Image::declares_commands).
    async fn toolbox(&self) -> Option<Image>;
}

/// The reason for an exec.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    ProbeOrHook,
    /// A user's command, which may have standard input.
    Session,
}

impl ExecContext {
    /// Returns the program and the `argv` for an exec of a command that is not empty.
    pub(crate) async fn exec_program(
        &self,
        command: &[String],
        purpose: Purpose,
    ) -> Result<(Arc<Program>, Vec<String>), StartError> {
        if self.conventions.is_own_command(&command[0]) == Some(true) {
            return self.image_program(command).await;
        }

        if let Some(main) = self.main_program().filter(|main| main.portable_function(command) == Some(&command[0])) {
            return Ok((main, command.to_vec()));
        }

        let (image, search) = (&self.config.image, self.search());
        let argv = [&self.expand_script(&command[0]).await, &command[1..]].concat();
        let name = &argv[0];
        if let Some(module) = image.own_program(name, search) {
            return Ok((self.engine.program(module).await?, argv));
        }
        let toolbox = match self.toolbox.get() {
            Some(source) => source.toolbox().await,
            None => None,
        };
        let is_essential = well_known::is_essential(name);
        let in_toolbox = toolbox.as_ref().and_then(|toolbox| toolbox.declared_program(name));
        let lacks_toolbox = is_essential && toolbox.is_none() && self.toolbox.get().is_some();
        let is_linux = in_toolbox.is_some() || lacks_toolbox || well_known::is_unavailable(name);
        // Only a kubelet's containers have a toolbox source, and a pod in which to declare a command.
        let may_guess = purpose == Purpose::ProbeOrHook || self.toolbox.get().is_none() || image.is_named_toolbox();
        if is_linux
            && argv.len() == command.len()
            && purpose == Purpose::ProbeOrHook
            && self.entry_module_runs(command).await
        {
            return self.image_program(command).await;
        }

        let obstacle = match in_toolbox {
            Some(module) => match self.engine.program(module).await {
                Ok(program) => return Ok((program, argv)),
                Err(error) if error.shortage().is_some() => return Err(error.into()),
                Err(error) => Some(format!("the image `toolbox` cannot run: {error}")),
            },
            // Passed to the entry module, a well-known command would start the application again.
            None if argv.len() == command.len() && well_known::is_unavailable(name) => {
                Some("the toolbox has none; use a probe or a command that needs no Linux program".to_owned())
            }
            None => {
                lacks_toolbox.then(|| "this node has no image `toolbox`; import a bundle that includes it".to_owned())
            }
        };
        if let Some(obstacle) = obstacle {
            let message = format!(
                "exec: the image has no program `{name}`, and {obstacle}. If the image's entry module implements \
                 the command, list it in the pod annotation {OWN_COMMANDS}"
            );
            let released = if may_guess { self.released_program(command, &message).await } else { None };
            return released.ok_or(StartError::Exec(message));
        }
        if argv.len() > command.len() {
            let message = format!("exec: {}: the image has no interpreter `{name}`; use a shell script", command[0]);
            return Err(StartError::Exec(message));
        }

        let (module, argv) = self.module(command, &[])?;
        let program = self.engine.program(module).await?;

        // A toolbox reports an unknown command itself.
        if !may_guess && program.is_command() && !module.declares("sh") {
            return Err(StartError::Exec(format!(
                "exec: the image has no program `{name}`. If its entry module implements the command, list it in the \
                 pod annotation {OWN_COMMANDS}; it then runs as a second instance, with the same files and peripherals",
                name = command[0]
            )));
        }
        Ok((program, argv))
    }

    /// Returns the module of the image that a command names, or else the entry module.
    async fn image_program(&self, command: &[String]) -> Result<(Arc<Program>, Vec<String>), StartError> {
        let (module, argv) = self.module(command, &[])?;
        Ok((self.engine.program(module).await?, argv))
    }

    /// Returns the toolbox if the container's `command` names a basic command that the image lacks.
    pub(crate) async fn toolbox_for_command(&self, source: Option<Arc<dyn ToolboxSource>>) -> Option<Image> {
        let name = self.config.command.first().filter(|name| well_known::is_essential(name))?;
        let is_own = self.conventions.is_own_command(name) == Some(true)
            || self.config.image.is_named_toolbox()
            || self.config.image.own_program(name, self.search()).is_some();
        source.filter(|_| !is_own)?.toolbox().await
    }

    /// Returns a warning if the container's `command` names a Linux program, in whose place the entry module runs.
    pub(crate) fn command_warning(&self) -> Option<String> {
        let (image, name) = (&self.config.image, self.config.command.first()?);
        let is_linux = well_known::is_essential(name) || well_known::is_unavailable(name);
        let is_own = self.conventions.is_own_command(name) == Some(true);
        (is_linux && !is_own && !image.is_named_toolbox() && image.own_program(name, self.search()).is_none()).then(
            || {
                format!(
                    "the image has no program `{name}`, so its module `{}` runs with the command as its arguments; \
                 to run a shell script, use the image busybox",
                    image.entry_name()
                )
            },
        )
    }

    /// Returns the program that release 1 ran for a command, if the image is from that release. Its bundles have no
    /// toolbox, and its probes may rely on the entry module to implement a well-known command.
    async fn released_program(&self, command: &[String], message: &str) -> Option<(Arc<Program>, Vec<String>)> {
        /// The modules for which the warning has been logged. A probe would repeat it every few seconds.
        static WARNED: Mutex<BTreeSet<[u8; 32]>> = Mutex::new(BTreeSet::new());
        let (module, argv) = self.module(command, &[]).ok()?;
        let program = self.engine.program(module).await.ok()?;
        if !matches!(program.working_dir, Support::Released(_)) && !self.config.image.is_named_toolbox() {
            return None;
        }
        if WARNED.lock().unwrap_or_else(PoisonError::into_inner).insert(module.digest) {
            tracing::warn!(
                "{message}; running module `{}` instead, as release 1 did; rebuild its bundle to use the toolbox",
                module.name
            );
        }
        Some((program, argv))
    }

    /// Returns the words that start the program `name`: the interpreter and the path of a script, or else the name.
    async fn expand_script(&self, name: &str) -> Vec<String> {
        let (namespace, paths) = (self.namespace.clone(), self.search().candidates(name));
        let found = self.instance_threads().run_across(move || namespace.first_line(&paths)).await;
        let (path, line) = found.unwrap_or_else(|| (name.into(), String::new()));
        let words = line.strip_prefix("#!").unwrap_or_default().split_whitespace();
        let mut words: Vec<String> =
            words.skip_while(|word| word.ends_with("/env") || *word == "-S").map(String::from).collect();
        if words.is_empty() && name.ends_with(".sh") {
            // A shell also reports that the script is missing.
            words.push("sh".into());
        }
        words.push(if words.is_empty() || name.contains('/') { name.into() } else { path.display().to_string() });
        words
    }
}
