//! Handles the servers' stream of Kubernetes Services.

use std::time::Duration;

use berth_client::{Client, Error, fail_open_limit};
use berth_proto::v1::{ServiceUpdate, WatchServicesRequest};
use tokio::task::JoinError;
use tokio::time::timeout;
use tonic::Streaming;

use crate::features::Parts;
use crate::watch::{self, Batch, CURRENT_FOR_MS, Handler, Resource};

/// How long the eBPF programs keep handling Services after the last message from the servers. The
/// servers send a message every second. The kernel's copy of this deadline is rounded down to whole
/// seconds.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);

/// After a restart, the agent first takes over its existing nftables table, and then opens the
/// stream of Services. If the takeover lasts longer than this, the stream is opened anyway.
const RESUME_TIMEOUT: Duration = Duration::from_secs(30);

struct ServiceHandler(&'static Parts);

/// Streams Services from Berth's servers for as long as the node needs them. It needs them if it
/// runs Berth's eBPF programs, or if Berth replaces kube-proxy with its own nftables table.
/// Otherwise no stream is opened.
pub async fn follow(parts: &'static Parts, client: Client) {
    let services = parts.services;
    if services.proxies().has_table {
        // Wait until the agent has matched the existing nftables table with the Services saved on
        // disk, so that it can reuse the table. If the servers' snapshot arrived first, it might
        // not match the table, and the whole table would have to be rewritten.
        let mut has_resumed = services.has_resumed.subscribe();
        drop(timeout(RESUME_TIMEOUT, has_resumed.wait_for(|is_done| *is_done)).await);
    }
    let is_needed =
        |wants_table: &Option<bool>| services.kernel.is_some() || *wants_table == Some(true);
    let mut wants_table = services.wants_table.subscribe();
    while wants_table.wait_for(is_needed).await.is_ok() {
        tokio::select! {
            () = watch::run(ServiceHandler(parts), client.clone(), parts.session, parts.streams) => {}
            _ = wants_table.wait_for(|wanted| !is_needed(wanted)) => {}
        }
        parts.streams.services.stop();
    }
}

impl Handler for ServiceHandler {
    type Update = ServiceUpdate;
    const RESOURCE: Resource = Resource::Services;

    async fn open(&self, client: &Client, node: String) -> Result<Streaming<ServiceUpdate>, Error> {
        client.watch_services(WatchServicesRequest { node }).await
    }

    fn is_expected(&self) -> bool {
        self.0.services.expects_updates()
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
