//! Defines the backend that executes the console's gRPC calls. It is either the gRPC services of
//! this process, or a client connected to the cluster.

use crate::refusal;
use axum::body::Bytes;
use axum::http::uri::PathAndQuery;
use berth_client::Client;
use futures::stream::{self, BoxStream, StreamExt};
use tonic::Status;

/// An encoded gRPC request for the backend to execute.
#[derive(Clone, Debug)]
pub struct Call {
    /// The gRPC method's path, such as "/berth.v1.Admin/WhoHas".
    pub path: PathAndQuery,
    /// The protobuf-encoded request message.
    pub message: Bytes,
    /// True if the call is idempotent, so that it can safely be retried.
    pub repeatable: bool,
    /// True if the response is a stream of messages.
    pub streams: bool,
}

/// The protobuf-encoded messages of a gRPC response.
pub type Messages = BoxStream<'static, Result<Bytes, Status>>;

/// Executes gRPC calls with one user's permissions.
#[tonic::async_trait]
pub trait Backend: Send + Sync {
    /// Executes `call` and returns its response messages. If the server refuses the call, the
    /// `Status` carries the same error details as over gRPC.
    async fn call(&self, call: Call) -> Result<Messages, Status>;
}

#[tonic::async_trait]
impl Backend for Client {
    async fn call(&self, call: Call) -> Result<Messages, Status> {
        let answer = if call.streams {
            self.forward_stream(call.path, call.message)
                .await
                .map(StreamExt::boxed)
        } else {
            self.forward(call.path, call.message, call.repeatable)
                .await
                .map(|message| stream::iter([Ok(message)]).boxed())
        };
        answer.map_err(|error| refusal::from_client_error(&error))
    }
}
