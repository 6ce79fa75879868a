//! The [`Cloud`] trait, which sends calls to Alibaba Cloud. It is a trait so that tests and
//! networks without a cloud can replace the HTTPS client.

use crate::call::Call;
use crate::error::Error;
use crate::id::ResourceGroupId;
use crate::reply::Reply;
use futures::future::BoxFuture;
use std::sync::Arc;

/// A cloud API call, with a check for whether it should still be sent.
#[derive(Clone)]
pub struct Order {
    pub call: Call,
    /// Called just before the first byte is sent. If it returns false, the call is not sent. That
    /// happens, for example, if this server is no longer the leader, or if a deadline has passed.
    pub still_wanted: Arc<dyn Fn() -> bool + Send + Sync>,
}

/// Sends calls to the cloud API.
///
/// If a call's future is dropped, it is unknown whether the call took effect.
pub trait Cloud: Send + Sync {
    /// Sends one call. The future always completes, at the latest when the implementation's own
    /// timeout expires.
    fn call(&self, order: Order) -> BoxFuture<'static, Result<Reply, Error>>;

    /// Returns the resource group for new ENIs, if one is configured. The credentials may be
    /// limited to that group.
    fn resource_group(&self) -> Option<&ResourceGroupId> {
        None
    }

    /// Returns true if this cloud provides ENIs. If it does not, no cloud job is started.
    fn makes_enis(&self) -> bool {
        true
    }
}

// === impl Order ===

impl Order {
    /// Wraps a call that is never cancelled, such as a read-only query or a call in a test.
    pub fn always(call: Call) -> Self {
        Self {
            call,
            still_wanted: Arc::new(|| true),
        }
    }
}
