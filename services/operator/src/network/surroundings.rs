//! Reports the addresses and networks that the cluster already uses, so that the servers can reject
//! a pod subnet that overlaps them.

use std::convert::Infallible;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use berth_proto::v1::facts_report::Report;
use berth_proto::v1::{ClusterNetworkFact, WorkloadFact};
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Api;
use tokio::net::lookup_host;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::plan::{Data, NetworkChoice};
use super::{RECORD, beside, first_install, other_network, service_cidrs};
use crate::failure::with_timeout;
use crate::follower::FollowerUpdate;

const NAME: &str = "ClusterNetwork/";
/// How often the cluster's networks are inspected and reported again.
const REPORT_EVERY: Duration = Duration::from_secs(30);
/// How often the ConfigMap `berth-node` is polled for changes. The interval is short so that the
/// servers learn of a change to the Helm value `network.beside` before the nodes act on it.
const READ_RECORD_EVERY: Duration = Duration::from_secs(3);
/// The timeout for resolving the API server's host name.
const RESOLVE_WITHIN: Duration = Duration::from_secs(1);

/// Runs forever, reporting the networks that the cluster uses.
///
/// At startup, the operator sends nothing to the servers until each of its sources has reported
/// once. So this function signals that it is done even if the inspection fails.
pub async fn report(
    kubernetes: &kube::Client,
    namespace: &str,
    sender: &mpsc::Sender<FollowerUpdate>,
) -> Infallible {
    let maps = Api::<ConfigMap>::namespaced(kubernetes.clone(), namespace);
    loop {
        let record = read_record(&maps).await.unwrap_or_default();
        if let Some(network) = inspect_networks(kubernetes, namespace, &record).await {
            let fact = Report::Workload(WorkloadFact {
                name: NAME.into(),
                network: Some(network),
                ..WorkloadFact::default()
            });
            drop(sender.send(FollowerUpdate::Facts(vec![fact])).await);
        }
        drop(
            sender
                .send(FollowerUpdate::Confirmed(NAME, Instant::now()))
                .await,
        );
        _ = timeout(REPORT_EVERY, wait_for_change(&maps, &record)).await;
    }
}

async fn read_record(maps: &Api<ConfigMap>) -> Option<Data> {
    with_timeout(maps.get(RECORD)).await.ok()?.data
}

async fn wait_for_change(maps: &Api<ConfigMap>, record: &Data) {
    loop {
        sleep(READ_RECORD_EVERY).await;
        if read_record(maps).await.is_some_and(|now| now != *record) {
            return;
        }
    }
}

async fn inspect_networks(
    kubernetes: &kube::Client,
    namespace: &str,
    record: &Data,
) -> Option<ClusterNetworkFact> {
    let choice = NetworkChoice::recorded(record).ok()??;
    let beside = match beside::read(record.get(beside::KEY)).ok()? {
        Some(setting) => Some(other_network::describe(kubernetes, setting).await),
        None => None,
    };
    // Read the node's routes from /proc. This works because the chart runs the operator in the
    // host's network namespace.
    let read = |file| std::fs::read_to_string(file).unwrap_or_default();
    let mut link_networks = Vec::from_iter(read("/proc/net/route").lines().filter_map(ipv4_link));
    link_networks.extend(read("/proc/net/ipv6_route").lines().filter_map(ipv6_link));
    Some(ClusterNetworkFact {
        is_secondary: choice.is_secondary_only(),
        shares_link: choice.shares_link(),
        service_cidrs: service_cidrs::find(kubernetes, namespace).await,
        api_servers: api_servers(kubernetes).await,
        link_networks,
        beside,
        chosen_values: first_install::chosen_values(record),
    })
}

/// Returns the API servers' addresses: the endpoints of the Service `kubernetes`, and the address
/// that this pod connects to, which may belong to a load balancer.
pub async fn api_servers(kubernetes: &kube::Client) -> Vec<String> {
    let slices = Api::<EndpointSlice>::namespaced(kubernetes.clone(), "default");
    let slice = with_timeout(slices.get("kubernetes"))
        .await
        .unwrap_or_default();
    let mut addresses = Vec::from_iter(
        slice
            .endpoints
            .into_iter()
            .flat_map(|endpoint| endpoint.addresses),
    );
    if let Ok(host) = std::env::var("KUBERNETES_SERVICE_HOST")
        && let Ok(Ok(found)) = timeout(RESOLVE_WITHIN, lookup_host((host, 0))).await
    {
        addresses.extend(found.map(|socket_address| socket_address.ip().to_string()));
    }
    addresses
}

/// Parses a line of /proc/net/route, and returns its destination if the network is directly
/// connected (has no gateway). Skips host routes, default routes, and the /1 routes with which VPNs
/// override the default.
fn ipv4_link(route: &str) -> Option<String> {
    let column = |at| u32::from_str_radix(route.split_whitespace().nth(at)?, 16).ok();
    let network = Ipv4Addr::from(column(1)?.to_ne_bytes());
    let prefix = column(7)?.count_ones();
    // Skip routes whose interface is `*`. They are of the type unreachable, and have no link.
    (column(2)? == 0 && (8..32).contains(&prefix) && !route.starts_with('*'))
        .then(|| format!("{network}/{prefix}"))
}

/// Parses a line of /proc/net/ipv6_route, and returns its destination if the network is directly
/// connected. Skips host routes, very wide routes and routes on the loopback interface.
fn ipv6_link(route: &str) -> Option<String> {
    let column = |at| u128::from_str_radix(route.split_whitespace().nth(at)?, 16).ok();
    let network = Ipv6Addr::from(column(0)?);
    let prefix = column(1)?;
    (column(4)? == 0 && (16..128).contains(&prefix) && !route.ends_with(" lo"))
        .then(|| format!("{network}/{prefix}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: a link's network is read in both families, and one behind a router is not (the control).
    #[test]
    fn only_links_count() {
        let ipv4 = |via: u32| {
            ipv4_link(&format!(
                "eth0\t006433C6\t{via:08X}\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0"
            ))
        };
        let ipv6 = |via: u128| {
            ipv6_link(&format!(
                "20010db8{0:024} 40 {0:032} 00 {via:032x} 00000100 00000001 00000000 00000001 eth0",
                0
            ))
        };
        assert_eq!(ipv4(0).as_deref(), Some("198.51.100.0/24"));
        assert_eq!(ipv6(0).as_deref(), Some("2001:db8::/64"));
        assert_eq!(ipv4(1).or(ipv6(1)), None);
    }
}
