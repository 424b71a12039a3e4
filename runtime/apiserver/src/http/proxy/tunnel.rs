//! Copies the data of an upgraded connection between the client and the pod.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, split};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::IDLE_TIMEOUT;

/// Size of the buffer for each direction.
const BUFFER_BYTES: usize = 8 << 10;

/// Copies in both directions until both have ended, one fails, or neither carries data for [`IDLE_TIMEOUT`].
pub(super) async fn run<S: AsyncRead + AsyncWrite>(client: S, pod: S) {
    let (from_client, to_client) = split(client);
    let (from_pod, to_pod) = split(pod);
    let activity = Notify::new();

    let both = async { tokio::try_join!(copy(from_client, to_pod, &activity), copy(from_pod, to_client, &activity)) };
    let idle = async { while timeout(IDLE_TIMEOUT, activity.notified()).await.is_ok() {} };
    tokio::select! {
        _ = both => {}
        () = idle => {}
    }
}

async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, activity: &Notify) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0 {
            return to.shutdown().await;
        }

        to.write_all(&buffer[..length]).await?;
        to.flush().await?;
        activity.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ends_only_when_idle() {
        let (mut client, near) = duplex(16);
        let (mut pod, far) = duplex(16);
        let tunnel = tokio::spawn(run(near, far));

        for byte in 0..4 {
            tokio::time::sleep(IDLE_TIMEOUT / 2).await;
            pod.write_u8(byte).await.expect("sent");
            assert_eq!(client.read_u8().await.expect("a byte"), byte);
        }
        timeout(IDLE_TIMEOUT * 2, tunnel).await.expect("the tunnel ends").expect("without a panic");
    }
}
