//! Handles the servers' stream of route updates, which lists the nodes, the subnets and the node of
//! each pod address.

use berth_client::{Client, Error};
use berth_proto::v1::{NetworkUpdate, WatchNetworkRequest};
use tokio::task::{JoinError, spawn_blocking};
use tonic::Streaming;

use crate::cluster::Cluster;
use crate::kernel::links::Links;
use crate::watch::{Batch, Handler, Resource};

pub struct RouteHandler {
    pub cluster: &'static Cluster,
    pub links: &'static Links,
}

impl Handler for RouteHandler {
    type Update = NetworkUpdate;
    const RESOURCE: Resource = Resource::Routes;

    async fn open(&self, client: &Client, node: String) -> Result<Streaming<NetworkUpdate>, Error> {
        let (origin, revision) = self.cluster.mirror().position();
        let request = WatchNetworkRequest {
            node,
            origin,
            revision,
            accepts_ipv4_deltas: true,
        };
        client.watch_network(request).await
    }

    fn is_synced(update: &NetworkUpdate) -> bool {
        update.synced
    }

    fn revision(update: &NetworkUpdate) -> u64 {
        update.revision
    }

    fn switched(&self) {
        self.cluster.mirror_mut().forget_position();
    }

    async fn apply(&self, updates: Batch<NetworkUpdate>) -> Result<(), JoinError> {
        let Self { cluster, links } = *self;
        spawn_blocking(move || super::routes::update(cluster, links, updates.decode().collect()))
            .await
    }
}
