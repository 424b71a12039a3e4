//! Deprecated items that programs written against a release still use.

use crate::{Api, Listener, StorageError, controllers, serve_connections};

#[doc(hidden)]
#[deprecated(note = "use `Registry::create_default_namespaces`, `controllers::run` and `serve_connections`")]
pub async fn serve(api: Api, listeners: Vec<Listener>) -> Result<(), StorageError> {
    api.registry().create_default_namespaces().await?;
    tokio::select! {
        () = controllers::run(api.registry().clone()) => {}
        () = serve_connections(api.clone(), listeners) => {}
    }
    Ok(())
}
