//! Sets up the cloud API client, and determines the region if it is not configured.

use super::Error;
use crate::config::{CloudName, Config};
use berth_cloud::alibaba::client::{self, Client, Settings};
use berth_cloud::id::RegionId;
use berth_cloud::{Cloud, Routed};
use berth_store::directory::Note;
use berthd_allocator::cloud::Provision;
use std::sync::Arc;

const REGION_FILE: &str = "region";

/// Creates the cloud client for the configured provider. Credentials and endpoints come from the
/// environment. `note` only identifies the data directory, in which the region is cached.
pub(super) async fn provision(config: &Config, note: &Note) -> Result<Provision, Error> {
    let cloud: Arc<dyn Cloud> = match &config.cloud {
        Some((CloudName::Alibaba, region)) => {
            let region = match region {
                Some(region) => region.clone(),
                None => own_region(&note.with_file_name(REGION_FILE)).await?,
            };
            Arc::new(Client::new(Settings::from_environment(region)?)?)
        }
        None => Arc::new(Routed),
    };
    Ok(Provision {
        orphan_after_ms: config.orphan_after_ms,
        ..Provision::of(cloud, config.cloud_rates.clone())
    })
}

/// Returns this machine's region from the instance metadata service, and caches it in the data
/// directory. Later starts use the cached value. It cannot become outdated, because a ledger's
/// vSwitches never move to another region.
async fn own_region(note: &Note) -> Result<RegionId, Error> {
    if let Some(region) = note.read().and_then(RegionId::new) {
        return Ok(region);
    }
    let region = client::instance_region(&|name| std::env::var(name).ok())
        .await
        .map_err(|error| Error::Region(error.to_string()))?;
    tracing::info!(%region, "read the region from the instance metadata");
    if let Err(error) = note.write(region.as_str()) {
        tracing::warn!(%error, "cannot save the region, so the next start asks the instance metadata again; check the data directory's disk");
    }
    Ok(region)
}
