//! Selection of the program for an exec. A well-known command or a shell script that the image cannot run goes to the
//! toolbox, in the context of the container.

use std::fmt::Debug;
use std::sync::Arc;

use async_trait::async_trait;

use crate::container::StartError;
use crate::context::ExecContext;
use crate::image::Image;
use crate::program::Program;

/// Commands that a node without a toolbox rejects. Passed to the entry module, they would start the application again.
const ESSENTIAL: [&str; 12] =
    ["ash", "bash", "cat", "curl", "grep", "ls", "sh", "sleep", "tar", "test", "touch", "wget"];

/// The provider of the image that runs well-known commands. See [`Container::set_toolbox`](crate::Container::set_toolbox).
#[async_trait]
pub trait ToolboxSource: Debug + Send + Sync {
    /// Returns the image, or `None` if the node has none that [declares its commands](Image::declares_commands).
    async fn toolbox(&self) -> Option<Image>;
}

impl ExecContext {
    /// Returns the program and the `argv` for an exec of a command that is not empty.
    pub(crate) async fn exec_program(&self, command: &[String]) -> Result<(Arc<Program>, Vec<String>), StartError> {
        let (image, search) = (&self.config.image, self.search());
        let argv = [&self.interpreter(&command[0]).await, command].concat();
        let name = &argv[0];
        if let Some(module) = image.own_program(name, search) {
            return Ok((self.engine.program(module).await?, argv));
        }
        let toolbox = match self.toolbox.get() {
            Some(source) => source.toolbox().await,
            None => None,
        };
        if let Some(module) = toolbox.as_ref().and_then(|toolbox| toolbox.declared_program(name)) {
            let program = self.engine.program(module).await.map_err(|error| StartError {
                reason: "ExecError",
                message: format!(
                    "exec: the image has no program `{name}`, and the image `toolbox` cannot run: {error}"
                ),
            })?;
            return Ok((program, argv));
        }
        let is_essential = name.rsplit('/').next().is_some_and(|name| ESSENTIAL.contains(&name));
        if is_essential && toolbox.is_none() && self.toolbox.get().is_some() {
            let message = format!(
                "exec: the image has no program `{name}`, and this node has no image `toolbox`; import a bundle that includes it"
            );
            return Err(StartError { reason: "ExecError", message });
        }
        if argv.len() > command.len() {
            let message = format!("exec: {}: the image has no interpreter `{name}`; use a shell script", command[0]);
            return Err(StartError { reason: "ExecError", message });
        }
        let (module, argv) = self.module(command, &[])?;
        Ok((self.engine.program(module).await?, argv))
    }

    /// Returns the words that precede a script on its command line, or none if `name` is not the path of a script.
    async fn interpreter(&self, name: &str) -> Vec<String> {
        // A shell also reports that the script is missing.
        let default = Vec::from_iter(name.ends_with(".sh").then(|| "sh".to_owned()));
        let Some(dirs) = name.contains('/').then(|| self.namespace.open_directories()).flatten() else {
            return default;
        };
        let (namespace, path) = (self.namespace.clone(), self.search().absolute(name));
        let read = async { wasmtime_wasi::runtime::spawn_blocking(move || namespace.first_line(&path, dirs)).await };
        let line = self.with_credentials(read).await.unwrap_or_default();
        let words = line.strip_prefix("#!").unwrap_or_default().split_whitespace();
        let words: Vec<String> =
            words.skip_while(|word| word.ends_with("/env") || *word == "-S").map(String::from).collect();
        if words.is_empty() { default } else { words }
    }
}
