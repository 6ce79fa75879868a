//! What `berth-long-history` has written, and a server's first answers about it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use berth_client::Client;
use berth_proto::v1;

use crate::Error;
use crate::cluster::names;
use crate::ready::now_ns;
use crate::setup::{self, failed};

/// So many /16s have a million addresses.
pub(super) const SUBNETS: u64 = 16;
pub(super) const DAYS: u64 = 7;
const HOSTS: u64 = 65_534;
const PODS_PER_NODE: u64 = 180;
const FIRST_ANSWER_WITHIN: Duration = Duration::from_secs(600);

#[derive(Clone, Copy)]
pub(super) struct Week {
    /// All pods below this number were started.
    pub pods: u64,
    pub live_pods: u64,
    pub nodes: u64,
    /// When the first pod started.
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
        // The cluster version, the subnets and the nodes come first.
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

    /// How many addresses have had a pod.
    pub fn addresses(&self) -> u64 {
        self.pods.min(SUBNETS * HOSTS)
    }

    /// Asks three questions about the oldest moment in turn, and returns the time of each answer.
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

/// The server builds its index of past maps in the background, which would disturb what is measured next.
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

/// The pod that had the address then.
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

/// The pods that had the address in the period, from all pages.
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
