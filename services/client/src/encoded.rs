//! Sends calls whose messages are already encoded as bytes. The typed calls use this too, so that
//! the retry logic is compiled once instead of once per method.

use std::any::Any;

use berth_proto::rpc::RawCodec;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::uri::PathAndQuery;
use tonic::client::Grpc;
use tonic::{Request, Response, Status, Streaming};

use crate::call::{Method, run};
use crate::methods::{Carried, ONCE, REPEATABLE, STREAM};
use crate::{Channel, Client, Error};

/// A function that makes one attempt to open a stream, with the stream's type erased.
type Open = dyn Fn(Channel, Request<()>) -> BoxFuture<'static, Result<Response<Box<dyn Any + Send>>, Status>>
    + Send
    + Sync;

impl Client {
    /// Calls any unary method with an already encoded request, as a gateway does. The request is
    /// sent more than once only if it is `repeatable`.
    pub fn forward(
        &self,
        path: PathAndQuery,
        request: Bytes,
        repeatable: bool,
    ) -> BoxFuture<'_, Result<Bytes, Error>> {
        let method: Method = if repeatable { REPEATABLE } else { ONCE };
        let send = move |channel, request| {
            let path = path.clone();
            async move { ready(channel).await?.unary(request, path, RawCodec).await }
        };
        run(self, method, request, send).boxed()
    }

    /// Calls any read-only method that returns a stream, with an already encoded request.
    pub fn forward_stream(
        &self,
        path: PathAndQuery,
        request: Bytes,
    ) -> BoxFuture<'_, Result<Streaming<Bytes>, Error>> {
        let send = move |channel, request| {
            let path = path.clone();
            async move {
                ready(channel)
                    .await?
                    .server_streaming(request, path, RawCodec)
                    .await
            }
        };
        self.open_stream(request, send)
    }

    /// Opens a stream, with retries. The message types are erased, so that all streaming methods
    /// share one compiled copy of the retry logic.
    pub(crate) fn open_stream<Q, S, F>(
        &self,
        message: Q,
        send: impl Fn(Channel, Request<Q>) -> F + Send + Sync + 'static,
    ) -> BoxFuture<'_, Result<S, Error>>
    where
        Q: Clone + Send + Sync + 'static,
        S: Send + 'static,
        F: Future<Output = Result<Response<S>, Status>> + Send + 'static,
    {
        let open: Box<Open> = Box::new(move |channel, request| {
            let answer = send(channel, request.map(|()| message.clone()));
            Box::pin(async { Ok(answer.await?.map(|stream| Box::new(stream) as _)) })
        });
        Box::pin(async {
            let stream = run(self, STREAM, (), open).await?;
            Ok(*stream.downcast().expect("`open` has boxed this type"))
        })
    }

    pub(crate) fn unreadable(&self, error: &prost::DecodeError) -> Error {
        // Attribute the error to the first route, which is the server that responded last.
        let endpoint = self.routes().first().map(|route| route.name().to_owned());
        Error::Protocol {
            endpoint: endpoint.unwrap_or_default(),
            code: tonic::Code::Internal,
            message: error.to_string(),
        }
    }
}

async fn ready(channel: Channel) -> Result<Grpc<Channel>, Status> {
    let mut grpc = Grpc::new(channel);
    grpc.ready().await.map_err(|error| {
        Status::unknown(format!(
            "the connection to the server is not ready: {error}"
        ))
    })?;
    Ok(grpc)
}

impl Carried for Bytes {}
