//! The Kubernetes API of a board, in the process that asks it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use husk_apiserver::{Api, Device, Memory, Objects};
use tokio::net::UnixStream;
use tokio::sync::Mutex;

use crate::logs::Logs;
use crate::mirror::Mirror;
use crate::{Address, Link};

/// Between two looks at a board, for who watches.
pub(crate) const PAUSE: Duration = Duration::from_millis(300);

/// A board's API. Its runtime waits whenever the board is asked.
pub struct Proxy {
    api: Api,
    mirror: Arc<Mutex<Mirror>>,
}

impl Proxy {
    /// Asks the board for all that it has.
    ///
    /// # Errors
    /// It doesn't answer.
    pub async fn open(address: &Address) -> Result<Self> {
        let objects = Objects::new(Arc::new(Memory::new(1024)));
        let mut mirror = Mirror::new(Link::open(address)?, objects.clone())?;
        mirror.sync().await?;
        let device = Device { node_name: mirror.board.name.into(), ..Device::default() };
        let mirror = Arc::new(Mutex::new(mirror));
        Ok(Self { api: Api::new(objects.clone(), Arc::new(Logs { mirror: mirror.clone(), objects }), device), mirror })
    }

    /// Keeps it up to date, until the board doesn't answer.
    pub async fn follow(&self) -> anyhow::Error {
        loop {
            tokio::time::sleep(PAUSE).await;
            if let Err(error) = self.mirror.lock().await.sync().await {
                return error;
            }
        }
    }

    /// Lets `send` make a request of this method and path, over a connection of its own. A deletion has reached the board afterwards.
    ///
    /// # Errors
    /// It is one that a board can't answer, or the board doesn't.
    pub async fn request<F: Future>(
        &self,
        method: &str,
        path: &str,
        send: impl FnOnce(UnixStream) -> F,
    ) -> Result<F::Output> {
        let deletes = method == "DELETE" && path.split('/').nth(5) == Some("pods");
        ensure!(
            method == "GET" || deletes,
            "the pods of a board can be looked at and deleted; they come in a signed bundle, with `husk board apply`"
        );
        if path.starts_with("/apis/metrics.k8s.io/") && path.split('/').nth(4).is_some() {
            self.mirror.lock().await.measure().await?;
        }
        let (ours, theirs) = UnixStream::pair()?;
        tokio::spawn(husk_apiserver::serve_one(self.api.clone(), theirs));
        if !deletes {
            return Ok(send(ours).await);
        }
        // Nothing of the board's is written over it before the board has heard of it.
        let mut mirror = self.mirror.lock().await;
        let answer = send(ours).await;
        mirror.sync().await.map(|()| answer)
    }
}
