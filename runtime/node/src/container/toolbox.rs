//! The toolbox, which runs the well-known commands that a container's image lacks.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use husk_core::spec::PullPolicy;
use husk_engine::{Engine, Image, ImageError, LoadedCode, Requester, ToolboxSource};
use husk_images::{ImageTable, Images, Keyring, PullContext, ResolvedImage, TOOLBOX};
use tokio::sync::OnceCell;

/// The toolbox of one container. It is looked up when it is first needed, and is never pulled.
#[derive(Debug)]
pub(crate) struct Toolbox {
    images: Images,
    data_dir: PathBuf,
    /// The image, with the lease that keeps it in the store.
    found: OnceCell<(Image, Option<ResolvedImage>)>,
}

impl Toolbox {
    pub(crate) fn new(images: Images, data_dir: PathBuf) -> Arc<Self> {
        Arc::new(Self { images, data_dir, found: OnceCell::new() })
    }

    /// Returns the code of `image`, and that of the toolbox if a container needs it for one of `programs`. Otherwise the
    /// first probes would time out. An error of the toolbox is reported by the exec that it affects.
    pub(crate) async fn prepare(
        &self,
        engine: &Engine,
        image: &Image,
        programs: &[String],
        requester: &Arc<Requester>,
    ) -> Result<LoadedCode, ImageError> {
        let mut code = LoadedCode::default();
        code.prepare(engine, image, requester).await?;

        if !programs.is_empty()
            && !image.declares_commands()
            && let Some(toolbox) = self.toolbox().await
            && programs.iter().any(|program| image.needs_toolbox(program, &toolbox))
        {
            let _ = code.prepare(engine, &toolbox, requester).await;
        }
        Ok(code)
    }

    /// Returns the image that a pod would get under this name, because a bundle may have brought precompiled code. If
    /// that is an unrelated or older image, returns the one that ships with this program.
    async fn find(&self) -> Option<(Image, Option<ResolvedImage>)> {
        let context = PullContext::with(Keyring::default());
        let named =
            self.images.ensure(TOOLBOX, None, &self.data_dir, PullPolicy::Never, &context, &mut None).await.ok();
        if let Some(named) = named.filter(|named| named.image.declares_commands()) {
            return Some((named.image.clone(), Some(named)));
        }
        let data_dir = self.data_dir.clone();
        let open = move || Image::open(ImageTable::new([]).resolve(TOOLBOX, &data_dir).ok()?).ok();
        let shipped = husk_util::task::spawn_blocking(open).await.ok()??;
        shipped.declares_commands().then_some((shipped, None))
    }
}

#[async_trait]
impl ToolboxSource for Toolbox {
    async fn toolbox(&self) -> Option<Image> {
        let found = self.found.get_or_try_init(|| async { self.find().await.ok_or(()) }).await;
        found.ok().map(|(image, _)| image.clone())
    }
}
