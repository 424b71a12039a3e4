//! Items for Husk's other crates. They may change in any release.

pub use husk_compiler::job::PROGRAM as COMPILER_PROGRAM;
pub use husk_compiler::working_dir::keep_release_1_conventions;
use tokio::sync::watch;

pub use crate::ahead::{AheadCompiler, PendingModule};
pub use crate::compiler::{can_compile, installed_compiler};
pub use crate::conventions::{Conventions, InvalidOrder, Warning};
#[cfg(feature = "cross")]
pub use crate::cross::CrossCompiler;
pub use crate::devices::{serial_with_hang_up, with_connection_check};
use crate::net::{Attachment, Standalone};
pub use crate::release_1::is_release_1_code;
pub use crate::shortage::{Shortage, check_descriptors};
use crate::{Container, ContainerConfig, Engine, Image, Log, StartError};

/// Returns the number of root directories that the engine has created on the disk since the last call.
pub fn take_new_roots(engine: &Engine) -> u32 {
    engine.scratch().take_new_roots()
}

/// Like [`Engine::create_attached`], or [`Engine::create`] without an attachment, with the pod's conventions.
pub async fn create_container(
    engine: &Engine,
    config: ContainerConfig,
    attachment: Option<Attachment>,
    conventions: Conventions,
    log: Log,
) -> Result<Container, StartError> {
    let attachment =
        attachment.unwrap_or_else(|| Attachment::new(std::sync::Arc::new(Standalone::from_config(&config))));
    Container::create(engine.clone(), config, attachment, conventions, log).await
}

/// Subscribes to the warnings of a container. The list only grows.
pub fn warnings(container: &Container) -> watch::Receiver<Vec<Warning>> {
    container.0.context.warnings.subscribe()
}

/// Marks the modules with these digests as precompiled by release 1. If the node has to compile them, they keep the
/// conventions of that release.
pub fn with_release_1_modules(image: Image, digests: &[[u8; 32]]) -> Image {
    image.with_release_1_modules(digests)
}
