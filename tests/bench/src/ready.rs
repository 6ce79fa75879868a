//! Measures when a newly started server begins to serve. It polls the server's health check, and
//! can be started before the server is listening.

#[cfg(test)]
mod tests;

use std::time::Duration;

use berth_client::{Channel, Client, Pem};
use berth_loadtest::setup::failed;
use berth_loadtest::{Cluster, Error};
use berth_proto::v1::ListVSwitchesRequest;
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

/// The gRPC service whose health is checked. Once it is serving, the server answers ADDs.
const SERVICE: &str = "berth.v1.Allocator";
/// The pause between two health checks. It limits the resolution of the measurement.
const POLL_EVERY: Duration = Duration::from_millis(2);
/// The timeout of one health check. A server that is listening but not ready yet may leave a
/// connection waiting.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The time at which a server started serving, and the state that it had restored.
#[derive(Clone, Debug, Serialize)]
pub struct Ready {
    /// The time of the first successful health check. It is on CLOCK_MONOTONIC, which all processes
    /// on a machine share.
    pub serving_at_ns: u64,
    /// The number of addresses bound to pods in all vSwitches, which shows how much state the
    /// server restored.
    pub bound: u64,
    /// The ledger revision at which `bound` was counted.
    pub revision: u64,
}

/// Waits until one of the endpoints reports [`SERVICE`] as serving, and then counts the addresses
/// that are bound to pods.
pub fn ready(cluster: &Cluster, within: Duration) -> Result<Ready, Error> {
    cluster.run(async {
        let client = cluster.client()?;
        let serving_at_ns =
            wait_until_serving(&client, &cluster.options().endpoints, within).await?;
        let (bound, revision) = count_bound(&client).await?;
        Ok(Ready {
            serving_at_ns,
            bound,
            revision,
        })
    })
}

async fn wait_until_serving(
    client: &Client,
    endpoints: &[String],
    within: Duration,
) -> Result<u64, Error> {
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
        match timeout(CHECK_TIMEOUT, status(endpoint, pem.as_deref())).await {
            Ok(Ok(ServingStatus::Serving)) => return Ok(now_ns()),
            Ok(Ok(status)) => seen = format!("{SERVICE} is {}", status.as_str_name()),
            Ok(Err(error)) => seen = error.to_string(),
            Err(_) => "the health check timed out".clone_into(&mut seen),
        }
        sleep(POLL_EVERY).await;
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

async fn count_bound(client: &Client) -> Result<(u64, u64), Error> {
    let vswitches = client
        .list_all(ListVSwitchesRequest::default())
        .await
        .map_err(|source| failed("list vSwitches", source))?;
    let counts = vswitches.items.iter().flat_map(|vswitch| &vswitch.counts);
    let bound = counts.filter_map(|counts| counts.bound.parse::<u64>().ok());
    Ok((bound.sum(), vswitches.revision))
}

pub(crate) fn now_ns() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    // The monotonic clock starts at 0 when the machine boots, so the value is never negative.
    (now.tv_sec as u64) * 1_000_000_000 + now.tv_nsec as u64
}
