//! When a server that was just started serves: its health, asked again and again from before it listens.

use std::time::Duration;

use berth_client::{Channel, Client, Pem};
use berth_proto::v1::ListVSwitchesRequest;
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::setup::failed;
use crate::{Cluster, Error};

/// An ADD is answered once this serves.
const SERVICE: &str = "berth.v1.Allocator";
/// The error of what is measured.
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// A server that listens and is not ready yet may let a connection wait.
const PATIENCE: Duration = Duration::from_secs(5);

/// What a server is that serves.
#[derive(Clone, Debug, Serialize)]
pub struct Ready {
    /// On CLOCK_MONOTONIC, which all processes of a machine share.
    pub serving_at_ns: u64,
    /// Addresses bound, over all vSwitches: what was brought back.
    pub bound: u64,
    /// At which that was so.
    pub revision: u64,
}

/// Waits until the health of one endpoint says SERVING for [`SERVICE`], then counts.
pub fn ready(cluster: &Cluster, within: Duration) -> Result<Ready, Error> {
    cluster.run(async {
        let client = cluster.client()?;
        let serving_at_ns = serving(&client, &cluster.options().endpoints, within).await?;
        let (bound, revision) = bound(&client).await?;
        Ok(Ready {
            serving_at_ns,
            bound,
            revision,
        })
    })
}

async fn serving(client: &Client, endpoints: &[String], within: Duration) -> Result<u64, Error> {
    let unreachable = |reason: String| Error::Unreachable {
        endpoints: endpoints.join(","),
        reason,
    };
    let pem = client.certificates().map(|files| files.current());
    let until = Instant::now() + within;
    let mut seen = "no health check was sent".to_owned();
    for endpoint in endpoints
        .iter()
        .cycle()
        .take_while(|_| Instant::now() < until)
    {
        match timeout(PATIENCE, status(endpoint, pem.as_deref())).await {
            Ok(Ok(ServingStatus::Serving)) => return Ok(now_ns()),
            Ok(Ok(status)) => seen = format!("{SERVICE} is {}", status.as_str_name()),
            Ok(Err(error)) => seen = error.to_string(),
            Err(_) => "the health check timed out".clone_into(&mut seen),
        }
        sleep(LOOK_EVERY).await;
    }
    let seconds = within.as_secs();
    Err(unreachable(format!("not ready within {seconds} s: {seen}")))
}

async fn status(
    endpoint: &str,
    pem: Option<&Pem>,
) -> Result<ServingStatus, Box<dyn std::error::Error + Send + Sync>> {
    let mut health = HealthClient::new(Channel::connect(endpoint, pem).await?);
    let request = HealthCheckRequest {
        service: SERVICE.to_owned(),
    };
    Ok(health.check(request).await?.into_inner().status())
}

async fn bound(client: &Client) -> Result<(u64, u64), Error> {
    let vswitches = client.list_all(ListVSwitchesRequest::default()).await;
    let vswitches = vswitches.map_err(|source| failed("list vSwitches", source))?;
    let counts = vswitches.items.iter().flat_map(|vswitch| &vswitch.counts);
    let bound = counts.filter_map(|counts| counts.bound.parse::<u64>().ok());
    Ok((bound.sum(), vswitches.revision))
}

pub(crate) fn now_ns() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    // The monotonic clock starts at 0 with the machine.
    (now.tv_sec as u64) * 1_000_000_000 + now.tv_nsec as u64
}
