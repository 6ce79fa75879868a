//! Runs cloud API calls outside the actors' thread, and passes their results to a callback.

use berth_cloud::{Cloud, Error, Order, Reply};
use std::sync::Arc;

/// A callback that receives the result of a cloud API call.
pub type OnAnswer = Box<dyn FnOnce(Result<Reply, Error>) + Send>;

/// A function that starts a cloud API call and returns immediately. It passes the result to the
/// callback later.
pub type Executor = Arc<dyn Fn(Order, OnAnswer) + Send + Sync>;

/// Returns an executor that spawns each call on the current tokio runtime.
pub(crate) fn tokio_executor(cloud: Arc<dyn Cloud>) -> Executor {
    let runtime = tokio::runtime::Handle::current();
    Arc::new(move |order, answering| {
        let call = cloud.call(order);
        // Detach the task. It delivers its result through the callback, so its handle is not
        // needed.
        drop(runtime.spawn(async move { answering(call.await) }));
    })
}
