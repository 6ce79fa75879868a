//! The sender of Alibaba Cloud's calls. It is a trait so that tests and routed networks can replace HTTPS.

use crate::call::Call;
use crate::error::Error;
use crate::id::ResourceGroupId;
use crate::reply::Reply;
use futures::future::BoxFuture;
use std::sync::Arc;

/// A call with its right to be made.
#[derive(Clone)]
pub struct Order {
    pub call: Call,
    /// Asked at the last moment before the first byte goes out; false = it is not sent, because another leader
    /// decides by now, or the deadline has passed.
    pub still_wanted: Arc<dyn Fn() -> bool + Send + Sync>,
}

/// Carries calls out.
///
/// A future that is dropped leaves the call's end unknown.
pub trait Cloud: Send + Sync {
    /// Carries one call out. Ends by itself, at the latest at the sender's own time limit.
    fn call(&self, order: Order) -> BoxFuture<'static, Result<Reply, Error>>;

    /// Where new ENIs go. The key may be limited to it.
    fn resource_group(&self) -> Option<&ResourceGroupId> {
        None
    }

    /// Whether there are ENIs with it at all; if not, no job is begun for it.
    fn makes_enis(&self) -> bool {
        true
    }
}

// === impl Order ===

impl Order {
    /// A call that is wanted whatever happens: a look, or a test's.
    pub fn always(call: Call) -> Self {
        Self {
            call,
            still_wanted: Arc::new(|| true),
        }
    }
}
