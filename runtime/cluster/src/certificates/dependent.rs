//! Keeps a microcontroller in the cluster of its gateway. It joins with the gateway's token, under its own name.

use std::time::Duration;

use husk_util::idle;
use tokio::sync::watch;

use super::state::RECOVERY;
use super::timing::LogOnce;
use super::{JoinConfig, Membership};
use crate::files::read_file;
use crate::{Bootstrap, Error};

/// Interval at which a board that has not joined looks for a new token.
const INTERVAL: Duration = Duration::from_secs(2);
/// Interval at which one that has joined checks that its gateway is in the same cluster.
const MEMBER_INTERVAL: Duration = Duration::from_secs(60);

/// Makes `board` join and leave with `gateway`. Never returns.
pub async fn follow_gateway(board: JoinConfig, gateway: JoinConfig, mut membership: watch::Receiver<Membership>) {
    let log = LogOnce::default();
    let mut tried = None;

    loop {
        let current = *membership.borrow_and_update();
        let result = match current {
            Membership::Member => join(&board, &gateway, &mut tried),
            Membership::Left if board.dir.exists() => board.leave().map(|_| true),
            Membership::Left | Membership::Standalone => Ok(true),
        };
        if let Err(error) = &result {
            log.warn(&format!("board {} cannot join the cluster: {error}", board.node_name));
        }
        if current != Membership::Member {
            tried = None;
        }

        let interval = if result == Ok(true) { MEMBER_INTERVAL } else { INTERVAL };
        if let Ok(Err(_)) = idle(tokio::time::timeout(interval, membership.changed())).await {
            return idle(std::future::pending()).await;
        }
    }
}

/// Passes the gateway's token on, unless it has been `tried`. Returns whether the board is in the gateway's cluster.
fn join(board: &JoinConfig, gateway: &JoinConfig, tried: &mut Option<Vec<u8>>) -> Result<bool, Error> {
    let Some(own) = gateway.credentials() else { return Ok(false) };
    if board.credentials().is_some_and(|credentials| credentials.is_same_cluster(&own)) {
        return Ok(true);
    }

    if board.has_unreadable_credentials() {
        return Err(Error::Invalid(format!("cannot read {}; check the disk", board.dir.display())));
    }

    let paths = [Some(gateway.dir.join(RECOVERY)), gateway.bootstrap_kubeconfig.clone()];
    let found = paths.into_iter().flatten().find_map(|path| Some((read_file(&path).ok()?, path)));
    let (token, path) =
        found.ok_or_else(|| Error::Invalid("its gateway has no token; run `husk join` there".into()))?;

    if tried.as_ref() != Some(&token) {
        board.request_join(&Bootstrap::parse(&token, &path)?)?;
        *tried = Some(token);
    }
    Ok(false)
}
