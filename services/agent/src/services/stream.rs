//! The handler for the servers' stream of Services.

use std::sync::Arc;

use berth_client::{Client, Error};
use berth_proto::v1::{ServiceUpdate, WatchServicesRequest};
use tokio::task::JoinError;
use tonic::Streaming;

use crate::agent::Agent;
use crate::watch::{self, Handler, Resource};

struct ServiceHandler(Arc<Agent>);

/// Never returns.
pub async fn run(agent: Arc<Agent>, client: Client) {
    watch::run(&agent, client, ServiceHandler(Arc::clone(&agent))).await;
}

impl Handler for ServiceHandler {
    type Update = ServiceUpdate;
    const RESOURCE: Resource = Resource::Services;

    async fn open(&self, client: &Client) -> Result<Streaming<ServiceUpdate>, Error> {
        let node = self.0.identity.node.clone();
        client.watch_services(WatchServicesRequest { node }).await
    }

    fn is_synced(update: &ServiceUpdate) -> bool {
        update.synced
    }

    async fn apply(&self, updates: Vec<ServiceUpdate>) -> Result<(), JoinError> {
        super::apply(&self.0, updates).await
    }

    fn age_ms(update: &ServiceUpdate) -> Option<u64> {
        update.age_ms
    }
}
