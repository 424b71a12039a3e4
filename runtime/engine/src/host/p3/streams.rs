//! Adapters from the streams of WASI 0.2 to the component model's `stream<u8>`.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use rustix::io::Errno;
use tokio::sync::oneshot;
use wasmtime::StoreContextMut;
use wasmtime::component::{
    Destination, FutureReader, Lift, Lower, Resource, Source, StreamConsumer, StreamProducer, StreamReader,
    StreamResult,
};
use wasmtime_wasi::p2::pipe::{ClosedInputStream, ClosedOutputStream};
use wasmtime_wasi::p2::{DynInputStream, DynOutputStream, Pollable, StreamError};

use super::{Held, P3View};
use crate::host::abi::STREAM_BUFFER;
use crate::limits::scheduler;

/// Maximum number of bytes in one read or write.
const CHUNK: usize = STREAM_BUFFER as usize;

/// The future through which a guest receives the error that ended a stream.
pub(crate) type Completion<E> = FutureReader<Result<(), E>>;
/// The result of polling a producer or a consumer.
pub(crate) type Progress = Poll<wasmtime::Result<StreamResult>>;

pub(crate) type Input = Stream<DynInputStream>;
pub(crate) type Output = Stream<DynOutputStream>;

/// A WASI 0.2 stream that has been taken out of the resource table. A closed stream takes its place there, so that it is
/// still counted and charged.
pub(crate) struct Stream<S> {
    /// The stream, unless `waiting` owns it.
    idle: Option<S>,
    waiting: Option<Pin<Box<dyn Future<Output = S> + Send>>>,
    /// Values that are dropped after the stream.
    guards: Vec<Box<dyn Send>>,
    error: Option<oneshot::Sender<io::Error>>,
    /// Whether the guest's current write has been passed on, and has not been flushed.
    is_flushing: bool,
    /// Whether cancelling a write waits for the flush, because dropping the stream would discard the data.
    must_flush: bool,
}

impl Input {
    pub(crate) fn take(guest: &mut impl P3View, handle: Resource<DynInputStream>) -> wasmtime::Result<Self> {
        Self::replace(guest, handle, Box::new(ClosedInputStream))
    }
}

impl Output {
    pub(crate) fn take(guest: &mut impl P3View, handle: Resource<DynOutputStream>) -> wasmtime::Result<Self> {
        Self::replace(guest, handle, Box::new(ClosedOutputStream))
    }

    /// Makes a cancelled write wait until its data is flushed.
    pub(crate) fn always_flushed(self) -> Self {
        Self { must_flush: true, ..self }
    }
}

impl<S: Pollable> Stream<S> {
    fn replace(guest: &mut impl P3View, handle: Resource<S>, closed: S) -> wasmtime::Result<Self> {
        let idle = Some(guest.p3().1.delete(handle)?);
        let guards: Vec<Box<dyn Send>> = vec![Box::new(Held::marker(guest, closed)?)];
        Ok(Self { idle, waiting: None, guards, error: None, is_flushing: false, must_flush: false })
    }

    /// Keeps `guard` until the stream is dropped.
    pub(crate) fn with_guard(mut self, guard: impl Send + 'static) -> Self {
        self.guards.push(Box::new(guard));
        self
    }

    /// Makes the next [`poll_stream`](Self::poll_stream) wait for the stream's readiness.
    fn wait(&mut self) {
        if let Some(mut stream) = self.idle.take() {
            self.waiting = Some(Box::pin(async move {
                stream.ready().await;
                stream
            }));
        }
    }

    fn poll_stream(&mut self, context: &mut Context<'_>) -> Poll<&mut S> {
        ready!(poll_quantum(context));
        if let Some(waiting) = &mut self.waiting {
            self.idle = Some(ready!(waiting.as_mut().poll(context)));
            self.waiting = None;
        }
        self.idle.as_mut().map_or(Poll::Pending, Poll::Ready)
    }

    /// Ends the stream. The guest receives `if_closed` if the other end has closed it.
    fn end(&mut self, error: StreamError, if_closed: Option<Errno>) -> Progress {
        let error = match error {
            StreamError::Trap(trap) => return Poll::Ready(Err(trap)),
            StreamError::Closed => if_closed.map(io::Error::from),
            StreamError::LastOperationFailed(error) => Some(error.downcast().unwrap_or_else(|_| Errno::IO.into())),
        };
        if let (Some(sender), Some(error)) = (self.error.take(), error) {
            // The guest may have dropped the future.
            let _ = sender.send(error);
        }
        Poll::Ready(Ok(StreamResult::Dropped))
    }

    fn completion<E, G: 'static>(
        &mut self,
        store: &mut StoreContextMut<'_, G>,
        convert: fn(io::Error) -> E,
    ) -> wasmtime::Result<Completion<E>>
    where
        E: Lift + Lower + Send + Sync + 'static,
    {
        let (sender, error) = oneshot::channel();
        self.error = Some(sender);
        FutureReader::new(store, async move { wasmtime::error::Ok(error.await.map_or(Ok(()), |e| Err(convert(e)))) })
    }
}

/// Yields if the instance has run for a full quantum. A guest can connect two host streams, between which data then
/// flows without consuming fuel.
pub(crate) fn poll_quantum(context: &mut Context<'_>) -> Poll<()> {
    if scheduler::is_quantum_expired() {
        context.waker().wake_by_ref();
        return Poll::Pending;
    }
    Poll::Ready(())
}

/// Returns the result for an operation that cannot proceed. `finish` specifies that the guest is cancelling it.
pub(crate) fn blocked(finish: bool) -> Progress {
    if finish { Poll::Ready(Ok(StreamResult::Cancelled)) } else { Poll::Pending }
}

/// Returns a stream with the data of `input`. If that is an error, the stream is empty.
pub(crate) fn read<E: Lift + Lower + Send + Sync + 'static, G: 'static>(
    mut store: StoreContextMut<'_, G>,
    input: Result<Input, E>,
    convert: fn(io::Error) -> E,
) -> wasmtime::Result<(StreamReader<u8>, Completion<E>)> {
    match input {
        Ok(mut input) => {
            let completion = input.completion(&mut store, convert)?;
            Ok((StreamReader::new(store, input)?, completion))
        }
        Err(code) => Ok((StreamReader::new(&mut store, std::iter::empty())?, failed(store, code)?)),
    }
}

/// Copies `data` to `output`. If that is an error, `data` is closed.
pub(crate) fn write<E: Lift + Lower + Send + Sync + 'static, G: 'static>(
    mut store: StoreContextMut<'_, G>,
    mut data: StreamReader<u8>,
    output: Result<Output, E>,
    convert: fn(io::Error) -> E,
) -> wasmtime::Result<Completion<E>> {
    match output {
        Ok(mut output) => {
            let completion = output.completion(&mut store, convert)?;
            data.pipe(store, output).map(|()| completion)
        }
        Err(code) => data.close(&mut store).and_then(|()| failed(store, code)),
    }
}

fn failed<E: Lift + Lower + Send + Sync + 'static, G: 'static>(
    store: StoreContextMut<'_, G>,
    code: E,
) -> wasmtime::Result<Completion<E>> {
    FutureReader::new(store, std::future::ready(wasmtime::error::Ok(Err(code))))
}

impl<G: 'static> StreamProducer<G> for Input {
    type Item = u8;
    type Buffer = Bytes;

    fn poll_produce<'a>(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        mut store: StoreContextMut<'a, G>,
        mut destination: Destination<'a, u8, Bytes>,
        finish: bool,
    ) -> Progress {
        let size = destination.remaining(&mut store).unwrap_or(CHUNK).min(CHUNK);
        // An empty read waits for readiness.
        if size == 0 {
            self.wait();
        }
        loop {
            let Poll::Ready(stream) = self.poll_stream(context) else { return blocked(finish) };
            match stream.read(size) {
                Ok(bytes) if bytes.is_empty() && size > 0 => self.wait(),
                Ok(bytes) => {
                    destination.set_buffer(bytes);
                    return Poll::Ready(Ok(StreamResult::Completed));
                }
                Err(error) => return self.end(error, None),
            }
        }
    }
}

impl<G: 'static> StreamConsumer<G> for Output {
    type Item = u8;

    fn poll_consume(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        store: StoreContextMut<'_, G>,
        source: Source<'_, u8>,
        finish: bool,
    ) -> Progress {
        let mut source = source.as_direct(store);
        loop {
            let is_flushing = self.is_flushing;
            let Poll::Ready(stream) = self.poll_stream(context) else {
                let is_cancelled = finish && !(is_flushing && self.must_flush);
                self.is_flushing &= !is_cancelled;
                return blocked(is_cancelled);
            };
            let data = source.remaining();
            match stream.check_write() {
                Ok(0) => self.wait(),
                Ok(_) if is_flushing || data.is_empty() => {
                    self.is_flushing = false;
                    return Poll::Ready(Ok(StreamResult::Completed));
                }
                Ok(permitted) => {
                    let size = data.len().min(permitted).min(CHUNK);
                    if let Err(error) = stream.write(Bytes::copy_from_slice(&data[..size])) {
                        return self.end(error, Some(Errno::PIPE));
                    }
                    source.mark_read(size);
                    self.is_flushing = true;
                }
                Err(error) => return self.end(error, Some(Errno::PIPE)),
            }
        }
    }
}
