//! Downloads one blob over a link that may cut or stall the connection at any time.

use std::path::Path;
use std::time::{Duration, Instant};

use super::client::{MAX_ATTEMPTS, MAX_WAIT, RECONNECT_DELAY, Registry};
use super::failure::{Failure, PullErrorKind, PullFailure, Retry};
use super::partial::Partial;
use crate::oci::Descriptor;

/// Delay after an attempt that brought no data.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Interval for polling a partial blob that another process has locked.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Locks the partial file of a blob, waiting for as long as another process makes progress on it.
pub(super) async fn lock_partial(registry: &Registry<'_>, dir: &Path, blob: &Descriptor) -> Result<Partial, Failure> {
    let (mut last_size, mut last_progress) = (0, Instant::now());
    loop {
        let partial = Partial::try_open(dir, blob.digest, blob.size);
        if let Some(partial) = partial.map_err(|error| PullFailure::from_io(dir, &error))? {
            return Ok(partial);
        }
        let bytes = std::fs::metadata(dir.join(blob.digest.hex())).map_or(0, |metadata| metadata.len());
        if bytes != last_size {
            (last_size, last_progress) = (bytes, Instant::now());
        }
        if last_progress.elapsed() > registry.idle {
            let detail =
                format!("another process is fetching blob {} with no progress for {:?}", blob.digest, registry.idle);
            return Err(registry.failed(PullErrorKind::Node, detail));
        }
        tokio::time::sleep(LOCK_POLL_INTERVAL).await;
    }
}

/// Completes a partial blob and verifies its digest. On failure, the part that the next pull can resume is kept.
pub(super) async fn download(
    registry: &Registry<'_>,
    mut partial: Partial,
    blob: &Descriptor,
    report: &mut dyn FnMut(u64),
) -> Result<Partial, Failure> {
    let path = partial.path().to_owned();
    let disk_error = |error: std::io::Error| PullFailure::from_io(&path, &error);
    let mut may_start_over = true;
    loop {
        match transfer_all(registry, &mut partial, blob, report).await {
            Ok(_) if partial.digest() == blob.digest => return Ok(partial),
            // The earlier part may have been corrupted by a power loss.
            Ok(Transfer::Resumed) if may_start_over => {
                may_start_over = false;
                partial.restart().map_err(disk_error)?;
            }
            Ok(_) => {
                let (expected, size, found) = (blob.digest, blob.size, partial.digest());
                partial.discard().map_err(disk_error)?;
                let detail = format!(
                    "blob {expected} of {size} bytes arrived with the digest {found}: it was damaged or changed"
                );
                return Err(registry.refused(detail));
            }
            Err(failure) => {
                // Do not leave the disk full.
                if failure.why() == PullErrorKind::NoRoom {
                    partial.discard().map_err(disk_error)?;
                }
                return Err(failure);
            }
        }
    }
}

/// How a complete blob was received.
enum Transfer {
    /// In one response.
    Whole,
    /// In several parts.
    Resumed,
}

/// Transfers the rest of a blob, reconnecting for as long as each connection extends it before it is cut.
async fn transfer_all(
    registry: &Registry<'_>,
    partial: &mut Partial,
    blob: &Descriptor,
    report: &mut dyn FnMut(u64),
) -> Result<Transfer, Failure> {
    // Progress is measured against the greatest length so far, because a server that ignores ranges starts over.
    let (mut longest, mut failed_attempts) = (partial.len(), 0);
    loop {
        let failure = match transfer(registry, partial, blob, report).await {
            Err(failure) if failure.why() == PullErrorKind::Away => failure,
            result => return result,
        };
        let has_progressed = partial.len() > longest;
        longest = longest.max(partial.len());
        // A stall counts even after progress, so that `imagePullProgressTimeout` ends the pull.
        failed_attempts = if has_progressed && failure.retry == Some(Retry::Cut) { 0 } else { failed_attempts + 1 };
        let delay = match failure.retry {
            _ if failed_attempts == MAX_ATTEMPTS => return Err(failure),
            Some(Retry::After(delay)) if delay > MAX_WAIT => return Err(failure),
            Some(Retry::After(delay)) => delay.max(RETRY_DELAY),
            _ if failed_attempts == 0 => RECONNECT_DELAY,
            _ => RETRY_DELAY,
        };
        tokio::time::sleep(delay).await;
    }
}

/// Transfers the rest of a blob in one response.
async fn transfer(
    registry: &Registry<'_>,
    partial: &mut Partial,
    blob: &Descriptor,
    report: &mut dyn FnMut(u64),
) -> Result<Transfer, Failure> {
    if partial.len() >= blob.size {
        return Ok(Transfer::Resumed);
    }
    let mut content = registry.blob(blob.digest, partial.len()).await?;
    if !content.is_resumed && partial.len() > 0 {
        partial.restart().map_err(|error| PullFailure::from_io(partial.path(), &error))?;
    }
    let transfer = if partial.len() == 0 { Transfer::Whole } else { Transfer::Resumed };
    while partial.len() < blob.size {
        let Some(bytes) = registry.next(&mut content).await? else {
            let detail = format!("blob {} ends after {} of {} bytes", blob.digest, partial.len(), blob.size);
            return Err(registry.failed(PullErrorKind::Away, detail).with_retry(Retry::Cut));
        };
        // Ignore bytes beyond the declared size. A blob that really is longer then fails the digest check.
        let rest = usize::try_from(blob.size - partial.len()).unwrap_or(usize::MAX).min(bytes.len());
        partial.append(&bytes[..rest]).map_err(|error| PullFailure::from_io(partial.path(), &error))?;
        report(partial.len());
    }
    Ok(transfer)
}
