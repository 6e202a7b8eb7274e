//! The body of a stream of appends: gRPC messages in which large payloads are not copied.
//!
//! tonic encodes each message into one buffer, which it keeps for the next one. A value of 512 MB would be
//! copied for every follower, on a thread that sends heartbeats too, and the buffers would keep their size.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use futures::Stream;
use http_body::Frame;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};

use super::Channel;
use crate::{pb, wire};

/// Messages that are ready at once share a frame up to about this size, as tonic's do.
const FRAME_BYTES: usize = 32 * 1024;
/// Room taken at once, which usually holds several messages.
const BUFFER_BYTES: usize = 8 * 1024;

/// Appends as the frames of a request.
pub(super) struct AppendBody<S> {
    /// `None`: the stream has ended.
    appends: Option<S>,
    /// Frames that are ready.
    ready: VecDeque<Bytes>,
    /// The next frame.
    buffer: BytesMut,
}

impl<S> AppendBody<S> {
    pub(super) fn new(appends: S) -> AppendBody<S> {
        let buffer = BytesMut::with_capacity(BUFFER_BYTES);
        AppendBody { appends: Some(appends), ready: VecDeque::new(), buffer }
    }
}

impl<S: Stream<Item = pb::AppendRequest> + Unpin> http_body::Body for AppendBody<S> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let AppendBody { appends, ready, buffer } = &mut *self;
        while ready.is_empty() && buffer.len() < FRAME_BYTES {
            let Some(stream) = appends else { break };
            match Pin::new(stream).poll_next(context) {
                Poll::Ready(Some(append)) => wire::frame_append(append, buffer, ready),
                Poll::Ready(None) => *appends = None,
                Poll::Pending if buffer.is_empty() => return Poll::Pending,
                Poll::Pending => break,
            }
        }
        // The frames in `ready` come before the buffer's content.
        let next = match ready.pop_front() {
            None if buffer.is_empty() => None,
            None => Some(buffer.split().freeze()),
            next => next,
        };
        Poll::Ready(next.map(|bytes| Ok(Frame::data(bytes))))
    }
}

/// A connection that sends its next request with a body of our own instead of tonic's.
pub(super) struct WithBody {
    pub(super) channel: Channel,
    /// Taken by the request.
    pub(super) body: Body,
}

impl Service<http::Request<Body>> for WithBody {
    type Response = <Channel as Service<http::Request<Body>>>::Response;
    type Error = <Channel as Service<http::Request<Body>>>::Error;
    type Future = <Channel as Service<http::Request<Body>>>::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let body = std::mem::take(&mut self.body);
        self.channel.call(request.map(|_| body))
    }
}
