//! Describes the week of history that the tool `berth-long-history` generates. Also measures how
//! long a newly started server takes to answer its first queries about that history.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use berth_client::Client;
use berth_loadtest::Error;
use berth_loadtest::cluster::names;
use berth_loadtest::setup::{self, failed};
use berth_proto::v1;

use crate::ready::now_ns;

/// The number of /16 subnets in the generated history, which together have about a million
/// addresses.
pub(super) const SUBNETS: u64 = 16;
/// The number of days that the generated history covers.
pub(super) const DAYS: u64 = 7;
/// The number of usable addresses in a /16 subnet.
const HOSTS: u64 = 65_534;
/// The number of running pods per node. The number of nodes in the generated history is derived
/// from it.
const PODS_PER_NODE: u64 = 180;
/// The deadline for each of the first queries, which a server that has just started may be slow to
/// answer.
const FIRST_ANSWER_WITHIN: Duration = Duration::from_secs(600);

/// The size and time span of the generated week of history.
#[derive(Clone, Copy)]
pub(super) struct Week {
    /// The number of pods that were started. They are numbered from 0.
    pub pods: u64,
    pub live_pods: u64,
    pub nodes: u64,
    /// The time at which the first pod started, in milliseconds since the Unix epoch.
    pub first_wall_ms: u64,
    pub span_ms: u64,
}

impl Week {
    pub async fn read(client: &Client, events: u64) -> Result<Self, Error> {
        let time_after = async |after_revision| {
            let request = v1::ListHistoryRequest {
                after_revision,
                page_size: 1,
                ..Default::default()
            };
            let page = client.list_history(request).await;
            page.map(|page| page.groups.first().map_or(0, |group| group.wall_time_ms))
                .map_err(|source| failed("read the history", source))
        };
        let live_pods = events * 9 / 100;
        let nodes = (live_pods / PODS_PER_NODE + 1).next_multiple_of(SUBNETS);
        // Find the first pod's event by skipping the events that set the cluster version and create
        // the subnets and nodes.
        let first_wall_ms = time_after(1 + SUBNETS + nodes).await?;
        let span_ms = time_after(events - 1).await?.saturating_sub(first_wall_ms);
        Ok(Self {
            pods: events / 2,
            live_pods,
            nodes,
            first_wall_ms,
            span_ms,
        })
    }

    /// Returns the number of distinct addresses that pods have used.
    pub fn addresses(&self) -> u64 {
        self.pods.min(SUBNETS * HOSTS)
    }

    /// Sends three queries about the history's oldest moment, one after another, and returns the
    /// time at which each was answered.
    pub async fn first_answers(
        &self,
        client: &Client,
    ) -> Result<BTreeMap<&'static str, u64>, Error> {
        let client = client.within(FIRST_ANSWER_WITHIN);
        let unanswered = |source| failed("ask about the oldest moment", source);
        let at_wall_ms = self.first_wall_ms;
        let mut times = BTreeMap::new();
        let pod = holder(&client, address(0), at_wall_ms)
            .await
            .map_err(unanswered)?;
        times.insert("holder", now_ns());
        let held = holdings(&client, address(0), at_wall_ms, at_wall_ms)
            .await
            .map_err(unanswered)?;
        times.insert("holdings", now_ns());
        client
            .get_address_map(map(0, at_wall_ms))
            .await
            .map_err(unanswered)?;
        times.insert("map", now_ns());
        if pod != Some(name(0)) || held != [name(0)] {
            return Err(Error::Refused(format!(
                "at the oldest moment the server names {pod:?} and {held:?}, not {}; check that --events is what berth-long-history wrote",
                name(0)
            )));
        }
        Ok(times)
    }
}

/// Waits until the server has finished indexing the history for queries about past address use. The
/// indexing runs in the background, and would disturb the next measurement.
pub(super) async fn wait_for_index(client: &Client) -> Result<(), Error> {
    loop {
        let forecasts = client.list_forecasts(Default::default()).await;
        if !forecasts
            .map_err(|source| failed("wait for the index", source))?
            .indexing
        {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

pub(super) fn name(pod: u64) -> String {
    format!("{}/week-{pod}", setup::NAMESPACE)
}

pub(super) fn address(pod: u64) -> Ipv4Addr {
    Ipv4Addr::from_bits((10 << 24 | (pod % SUBNETS) << 16 | (1 + pod / SUBNETS % HOSTS)) as u32)
}

pub(super) fn map(subnet: u64, at_wall_ms: u64) -> v1::GetAddressMapRequest {
    v1::GetAddressMapRequest {
        vswitch: names::vswitch(setup::PREFIX, subnet as usize),
        at_wall_ms,
        ..Default::default()
    }
}

/// Returns the namespace and name of the pod that held the address at the given time, if any did.
pub(super) async fn holder(
    client: &Client,
    address: Ipv4Addr,
    at_wall_ms: u64,
) -> Result<Option<String>, berth_client::Error> {
    let request = v1::WhoHasRequest {
        address: address.to_string(),
        at_wall_ms,
        stale: false,
    };
    let answer = client.who_has(request).await?;
    let is_bound = answer.state() == v1::AddressState::Bound;
    let pod = answer
        .allocation
        .and_then(|allocation| allocation.pod)
        .filter(|_| is_bound);
    Ok(pod.map(|pod| format!("{}/{}", pod.namespace, pod.name)))
}

/// Returns all pods that held the address during the given period.
pub(super) async fn holdings(
    client: &Client,
    address: Ipv4Addr,
    from_wall_ms: u64,
    until_wall_ms: u64,
) -> Result<Vec<String>, berth_client::Error> {
    let request = v1::ListHoldingsRequest {
        address: address.to_string(),
        from_wall_ms,
        until_wall_ms,
        ..Default::default()
    };
    let holdings = client.list_all(request).await?.items;
    let pod = |holding: &v1::Holding| format!("{}/{}", holding.namespace, holding.pod);
    Ok(holdings.iter().map(pod).collect())
}
