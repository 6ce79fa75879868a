//! Where calls go: to the services of this process, or through a client to the cluster.

use crate::refusal;
use axum::body::Bytes;
use axum::http::uri::PathAndQuery;
use berth_client::Client;
use futures::stream::{self, BoxStream, StreamExt};
use tonic::Status;

/// One gRPC call.
#[derive(Clone, Debug)]
pub struct Call {
    /// "/berth.v1.Admin/WhoHas"
    pub path: PathAndQuery,
    /// The encoded request.
    pub message: Bytes,
    /// Twice has the effect of once.
    pub repeatable: bool,
    /// The answer may have many messages.
    pub streams: bool,
}

/// An encoded answer.
pub type Messages = BoxStream<'static, Result<Bytes, Status>>;

/// Answers calls with one user's rights.
#[tonic::async_trait]
pub trait Backend: Send + Sync {
    /// A refusal has the details that gRPC has.
    async fn call(&self, call: Call) -> Result<Messages, Status>;
}

#[tonic::async_trait]
impl Backend for Client {
    async fn call(&self, call: Call) -> Result<Messages, Status> {
        let answer = match call.streams {
            true => self
                .forward_stream(call.path, call.message)
                .await
                .map(StreamExt::boxed),
            false => self
                .forward(call.path, call.message, call.repeatable)
                .await
                .map(|one| stream::iter([Ok(one)]).boxed()),
        };
        answer.map_err(|error| refusal::of_client(&error))
    }
}
