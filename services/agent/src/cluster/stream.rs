//! The handler for the servers' stream of routes.

use std::sync::Arc;

use berth_client::{Client, Error};
use berth_proto::v1::{NetworkUpdate, WatchNetworkRequest};
use tokio::task::{JoinError, spawn_blocking};
use tonic::Streaming;

use crate::agent::Agent;
use crate::watch::{self, Handler, Resource};

struct RouteHandler(Arc<Agent>);

/// Never returns.
pub async fn run(agent: Arc<Agent>, client: Client) {
    watch::run(&agent, client, RouteHandler(Arc::clone(&agent))).await;
}

impl Handler for RouteHandler {
    type Update = NetworkUpdate;
    const RESOURCE: Resource = Resource::Routes;

    async fn open(&self, client: &Client) -> Result<Streaming<NetworkUpdate>, Error> {
        let node = self.0.identity.node.clone();
        let (origin, revision) = self.0.cluster.mirror().position();
        let request = WatchNetworkRequest {
            node,
            origin,
            revision,
        };
        client.watch_network(request).await
    }

    fn is_synced(update: &NetworkUpdate) -> bool {
        update.synced
    }

    async fn apply(&self, updates: Vec<NetworkUpdate>) -> Result<(), JoinError> {
        let agent = Arc::clone(&self.0);
        spawn_blocking(move || super::routes::update(&agent, updates)).await
    }
}
