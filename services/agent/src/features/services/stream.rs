//! Handles the servers' stream of Kubernetes Services.

use std::time::Duration;

use berth_client::{Client, Error, fail_open_limit};
use berth_proto::v1::{ServiceUpdate, WatchServicesRequest};
use tokio::task::JoinError;
use tonic::Streaming;

use crate::features::Parts;
use crate::watch::{Batch, CURRENT_FOR_MS, Handler, Resource};

/// How long the eBPF programs keep handling Services after the last message from the servers. The
/// servers send a message every second. The kernel's copy of this deadline is rounded down to whole
/// seconds.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);

pub struct ServiceHandler(pub &'static Parts);

impl Handler for ServiceHandler {
    type Update = ServiceUpdate;
    const RESOURCE: Resource = Resource::Services;

    async fn open(&self, client: &Client, node: String) -> Result<Streaming<ServiceUpdate>, Error> {
        client.watch_services(WatchServicesRequest { node }).await
    }

    fn is_synced(update: &ServiceUpdate) -> bool {
        update.synced
    }

    async fn apply(&self, updates: Batch<ServiceUpdate>) -> Result<(), JoinError> {
        super::apply(self.0.services, self.0.links, updates).await
    }

    fn confirmed(&self, sent_at_ms: u64, confirmed_at_ms: Option<u64>) {
        let silent_at_ms = sent_at_ms + fail_open_limit(SILENCE_TIMEOUT).as_millis() as u64;
        let outdated_at_ms = confirmed_at_ms.map_or(0, |at_ms| at_ms + CURRENT_FOR_MS);
        self.0
            .services
            .translate_until(silent_at_ms.min(outdated_at_ms));
    }

    fn interrupted(&self) {
        self.0.services.translate_until(0);
    }

    fn age_ms(update: &ServiceUpdate) -> Option<u64> {
        update.age_ms
    }
}
