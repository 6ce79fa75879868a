//! The handler for the servers' stream of policy rules.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use berth_client::{Client, Error};
use berth_proto::v1::PolicyUpdate;
use tokio::task::JoinError;
use tonic::Streaming;

use crate::agent::Agent;
use crate::watch::{self, Handler, Resource};

struct PolicyHandler(Arc<Agent>);

/// Never returns.
pub async fn run(agent: Arc<Agent>, client: Client) {
    watch::run(&agent, client, PolicyHandler(Arc::clone(&agent))).await;
}

impl Handler for PolicyHandler {
    type Update = PolicyUpdate;
    const RESOURCE: Resource = Resource::Policies;

    async fn open(&self, client: &Client) -> Result<Streaming<PolicyUpdate>, Error> {
        let request = self.0.policy.watch_request(&self.0.identity.node);
        client.watch_policies(request).await
    }

    fn is_synced(update: &PolicyUpdate) -> bool {
        update.synced
    }

    fn age_ms(update: &PolicyUpdate) -> Option<u64> {
        update.age_ms
    }

    async fn apply(&self, updates: Vec<PolicyUpdate>) -> Result<(), JoinError> {
        super::apply(&self.0, updates).await;
        Ok(())
    }

    fn interrupted(&self) {
        self.0.policy.is_current.store(false, Ordering::Relaxed);
    }
}
