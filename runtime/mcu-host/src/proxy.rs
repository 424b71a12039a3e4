//! The Kubernetes API of a board, served inside the client process.

use std::sync::Arc;

use anyhow::{Result, ensure};
use async_trait::async_trait;
use husk_api::WallClockEpoch;
use husk_apiserver::{Api, Memory, NodeInfo, Objects};
use husk_mcu_node::logs::{Logs, POLL_INTERVAL, Rings};
use husk_mcu_node::messages::meta;
use husk_mcu_wire::message::Subject;
use tokio::net::UnixStream;
use tokio::sync::Mutex;

use crate::mirror::Mirror;
use crate::{Address, Link};

struct MirrorRings(Arc<Mutex<Mirror>>);

#[async_trait]
impl Rings for MirrorRings {
    async fn number(&self, uid: &str) -> Option<u8> {
        self.0.lock().await.pods.iter().position(|pod| meta(pod, "uid") == uid).map(|number| number as u8)
    }

    async fn read(&self, subject: Subject) -> Result<(Vec<u8>, WallClockEpoch)> {
        let mut mirror = self.0.lock().await;
        Ok((mirror.link.read(subject)?, mirror.wall))
    }
}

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
            api: Api::new(
                objects.clone(),
                Arc::new(Logs { rings: Arc::new(MirrorRings(mirror.clone())), objects }),
                node_info,
            ),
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
