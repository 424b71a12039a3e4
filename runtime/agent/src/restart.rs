//! Restarts of the agent and reboots of a board, on behalf of the cluster.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use husk_apiserver::Restart;
use tokio::sync::watch;

use crate::inspector::files::is_board;

/// The `sd_notify` message with which the agent asks process 1 of a board to reboot.
pub const REBOOT_MESSAGE: &str = "HUSK_REBOOT=1";
/// Delay before a restart begins, in which its response can cross a slow link.
const DELAY: Duration = Duration::from_secs(2);

/// The requested restart. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Restarts(watch::Sender<Option<Restart>>);

impl Restarts {
    /// Requests a restart, or returns the reason why there is none.
    #[cfg_attr(not(feature = "cluster"), expect(dead_code))]
    pub(crate) fn request(&self, part: Restart) -> Result<(), String> {
        if part == Restart::Board && !is_board() {
            return Err("this node is not a board, and Husk does not reboot a host; use `husk fleet restart`".into());
        }
        if husk_update::is_on_trial() {
            return Err(
                "a system update is on trial, which this would roll back; try again when it is committed".into()
            );
        }

        self.0.send_modify(|requested| *requested = requested.filter(|it| *it == Restart::Board).or(Some(part)));
        Ok(())
    }

    /// Carries out a reboot, and resolves when the agent's process is to restart.
    pub(crate) async fn due(self) {
        let mut requests = self.0.subscribe();
        loop {
            // `self` keeps the channel open.
            drop(requests.wait_for(Option::is_some).await);
            tokio::time::sleep(DELAY).await;
            if self.0.send_replace(None) == Some(Restart::Agent) {
                return;
            }

            let socket = std::env::var_os("NOTIFY_SOCKET").unwrap_or_default();
            if let Err(error) = UnixDatagram::unbound().and_then(|own| own.send_to(REBOOT_MESSAGE.as_bytes(), socket)) {
                tracing::warn!(%error, "cannot ask process 1 to reboot");
            }
        }
    }
}
