//! Handles the servers' stream of NetworkPolicy rules.

use std::sync::atomic::Ordering;

use berth_client::{Client, Error};
use berth_proto::v1::PolicyUpdate;
use tokio::task::JoinError;
use tonic::Streaming;

use super::Policy;
use crate::watch::{Batch, Handler, Resource};

impl Handler for &'static Policy {
    type Update = PolicyUpdate;
    const RESOURCE: Resource = Resource::Policies;

    async fn open(&self, client: &Client, node: String) -> Result<Streaming<PolicyUpdate>, Error> {
        let request = self.watch_request(&node);
        client.watch_policies(request).await
    }

    fn is_synced(update: &PolicyUpdate) -> bool {
        update.synced
    }

    fn age_ms(update: &PolicyUpdate) -> Option<u64> {
        update.age_ms
    }

    fn revision(update: &PolicyUpdate) -> u64 {
        update.revision
    }

    async fn apply(&self, updates: Batch<PolicyUpdate>) -> Result<(), JoinError> {
        super::apply(self, updates.decode().collect()).await;
        Ok(())
    }

    fn interrupted(&self) {
        self.is_current.store(false, Ordering::Relaxed);
    }
}
