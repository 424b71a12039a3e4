//! Tests of the traits' contracts against the native mocks. `tests/guests/published-drivers` tests real drivers.

mod executor;
mod pins;
mod spi;
mod uart;

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

/// Polls a future once.
fn poll_once<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

/// Returns the output of `future`, or `None` if `rival` completes first.
async fn unless<F: Future>(future: F, rival: impl Future) -> Option<F::Output> {
    let mut future = pin!(future);
    let mut rival = pin!(rival);

    poll_fn(|context| match future.as_mut().poll(context) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => rival.as_mut().poll(context).map(|_| None),
    })
    .await
}
