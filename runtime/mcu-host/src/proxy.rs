//! The Kubernetes API of a board, served inside the client process.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use husk_apiserver::{Api, Memory, NodeInfo, Objects};
use tokio::net::UnixStream;
use tokio::sync::Mutex;

use crate::logs::Logs;
use crate::mirror::Mirror;
use crate::{Address, Link};

/// Interval between polls of a board while a client is watching.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The API of a board. Requests to the board block the async runtime.
pub struct Proxy {
    api: Api,
    mirror: Arc<Mutex<Mirror>>,
}

impl Proxy {
    /// Connects to a board and fetches its complete state.
    ///
    /// # Errors
    /// Fails if the board does not respond.
    pub async fn open(address: &Address) -> Result<Self> {
        let objects = Objects::new(Arc::new(Memory::new(1024)));
        let mut mirror = Mirror::new(Link::open(address)?, objects.clone())?;
        mirror.sync().await?;
        let node_info = NodeInfo { node_name: mirror.board.name.into(), ..NodeInfo::default() };
        let mirror = Arc::new(Mutex::new(mirror));
        Ok(Self {
            api: Api::new(objects.clone(), Arc::new(Logs { mirror: mirror.clone(), objects }), node_info),
            mirror,
        })
    }

    /// Keeps the API objects up to date until the board stops responding, and returns that error.
    pub async fn follow(&self) -> anyhow::Error {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Err(error) = self.mirror.lock().await.sync().await {
                return error;
            }
        }
    }

    /// Lets `send` make a request with this method and path over a dedicated connection. A deletion has reached the
    /// board when this returns.
    ///
    /// # Errors
    /// Fails if boards do not support the request, or if the board does not respond.
    pub async fn request<F: Future>(
        &self,
        method: &str,
        path: &str,
        send: impl FnOnce(UnixStream) -> F,
    ) -> Result<F::Output> {
        let deletes = method == "DELETE" && path.split('/').nth(5) == Some("pods");
        ensure!(
            method == "GET" || deletes,
            "the pods of a board can only be read and deleted; to change them, apply a signed bundle with `husk board apply`"
        );
        if path.starts_with("/apis/metrics.k8s.io/") && path.split('/').nth(4).is_some() {
            self.mirror.lock().await.measure().await?;
        }
        let (ours, theirs) = UnixStream::pair()?;
        tokio::spawn(husk_apiserver::serve_one(self.api.clone(), theirs));
        if !deletes {
            return Ok(send(ours).await);
        }
        // Hold the lock, so that a sync cannot overwrite the deletion before it has reached the board.
        let mut mirror = self.mirror.lock().await;
        let answer = send(ours).await;
        mirror.sync().await.map(|()| answer)
    }
}
