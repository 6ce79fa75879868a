//! The threads that run queries about the history and the address space. They have a lower priority
//! than the threads that allocate addresses to pods.

use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse;
use http::StatusCode;
use std::io;
use std::sync::Arc;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};

/// The amount added to the nice value of the query threads, which lowers their scheduling priority.
const NICE: i32 = 10;
/// The number of blocking threads for queries. This allows one thread to extend the index for
/// address maps, one to scan the ledger, and two to read the history. Further queries wait, which
/// limits the memory that queries use.
const READERS: usize = 4;

/// A handle to the low-priority threads that run queries. The threads stop when the last clone is
/// dropped.
#[derive(Clone, Debug)]
pub struct Queries {
    runtime: Handle,
    _alive: Arc<oneshot::Sender<()>>,
}

impl Queries {
    /// Starts the main query thread and lowers its priority. The blocking threads that it starts
    /// later inherit this priority.
    pub fn start() -> io::Result<Self> {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(READERS)
            .thread_name("query-reader")
            .build()?;
        let (alive, dropped) = oneshot::channel();
        let queries = Self {
            runtime: runtime.handle().clone(),
            _alive: Arc::new(alive),
        };
        let run = move || {
            if let Err(error) = rustix::process::nice(NICE) {
                tracing::debug!(%error, "the queries' threads keep their priority");
            }
            drop(runtime.block_on(dropped));
        };
        std::thread::Builder::new()
            .name("queries".into())
            .spawn(run)?;
        Ok(queries)
    }

    /// Returns true if this gRPC method, such as "/berth.v1.Admin/WhoHas", runs on the query
    /// threads.
    pub(crate) fn is_query(method: &str) -> bool {
        let history = ["ListHistory", "WhoHas", "WatchHistory"];
        let usage = [
            "GetAddressMap",
            "ListForecasts",
            "ListConsumers",
            "ListMatches",
            "ListHints",
            "ListHolders",
            "ListHoldings",
            "ListRefusedPods",
        ];
        match method.rsplit_once('/') {
            Some(("/berth.v1.Admin", name)) => history.contains(&name),
            Some(("/berth.v1.Usage", name)) => usage.contains(&name),
            Some(("/berth.v1.NetworkPolicies", name)) => ["Trace", "ListDenials"].contains(&name),
            Some(("/berth.v1.Flows", name)) => ["ListFlows", "ListCallers"].contains(&name),
            _ => false,
        }
    }

    /// Returns a handle to the query threads' tokio runtime, for code that spawns its own tasks
    /// there.
    pub fn runtime(&self) -> Handle {
        self.runtime.clone()
    }

    /// Runs a task on the query threads. Any tasks that it spawns run there too.
    pub fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.runtime.spawn(task)
    }

    /// Wraps the console's router so that its query requests run on the query threads, including
    /// their JSON encoding.
    pub fn wrap_console(&self, console: axum::Router) -> axum::Router {
        let runtime = self.runtime.clone();
        console.layer(from_fn(move |request: Request, next: Next| {
            let runtime = runtime.clone();
            async move {
                if !request
                    .uri()
                    .path()
                    .strip_prefix("/api")
                    .is_some_and(Self::is_query)
                {
                    return next.run(request).await;
                }
                // Use a `JoinSet`, because dropping it aborts the task if the caller disconnects.
                let mut task = JoinSet::new();
                task.spawn_on(next.run(request), &runtime);
                let answer = task.join_next().await.and_then(Result::ok);
                answer.unwrap_or_else(|| StatusCode::SERVICE_UNAVAILABLE.into_response())
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::authorisation::{Role, TABLE};

    /// Promise: a query and its readers run below the priority of the thread that answers pods.
    #[tokio::test]
    async fn queries_give_way() {
        let nice = || rustix::process::nice(0).expect("a nice value");
        let (own, queries) = (nice(), Queries::start().expect("threads"));
        let both = queries.spawn(async move {
            let reader = tokio::task::spawn_blocking(nice);
            [nice(), reader.await.expect("a reader")]
        });
        assert_eq!(both.await.expect("an answer"), [(own + NICE).min(19); 2]);
        assert_eq!(nice(), own);
    }

    /// Promise: each query is a method that only reads, so nothing that a pod waits for gives way.
    #[test]
    fn only_reads_give_way() {
        let queries = || TABLE.iter().filter(|row| Queries::is_query(row.method));
        assert_eq!(queries().count(), 15);
        assert!(queries().all(|row| row.allows(Role::Observer) && !row.allows(Role::Node)));
    }
}
