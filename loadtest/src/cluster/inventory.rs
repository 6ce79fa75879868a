//! Lists a cluster's subnets and nodes, and determines whether anything other than load tests uses
//! the cluster.

use std::collections::BTreeSet;

use berth_client::{Client, PagedRequest};
use berth_proto::v1;

use super::names;
use crate::error::{Error, failed};

/// The number of items to request per page of a list.
pub(super) const PAGE_SIZE: u32 = 500;

#[derive(Debug, Default)]
pub(crate) struct Inventory {
    pub(crate) vswitches: Vec<v1::VSwitch>,
    pub(crate) nodes: Vec<v1::Node>,
    /// The leading server's report on who uses the cluster.
    pub(crate) status: v1::GetLoadTestStatusResponse,
}

impl Inventory {
    pub(crate) async fn read(client: &Client) -> Result<Self, Error> {
        Ok(Self {
            vswitches: vswitches(client).await?,
            nodes: nodes(client).await?,
            status: status(client).await?,
        })
    }

    /// Returns true if anything other than load tests uses the cluster. A connected Berth operator
    /// counts as a user, because a new installation may not have any subnets or nodes yet.
    pub(crate) fn is_shared(&self) -> bool {
        let mut reporting = self.status.reporting_clusters.iter();
        self.owners().any(|prefix| prefix.is_none())
            || reporting.any(|name| !names::is_temporary(name) && name != names::KEPT_CLUSTER)
    }

    /// Returns the name prefixes of all load tests that have subnets or nodes on this cluster.
    pub(crate) fn prefixes(&self) -> BTreeSet<&str> {
        self.owners().flatten().collect()
    }

    /// Returns the vSwitches of the load test with this prefix. For `None`, returns those that no
    /// load test created.
    pub(crate) fn vswitches_of(&self, prefix: Option<&str>) -> Vec<&v1::VSwitch> {
        let all = self.vswitches.iter();
        all.filter(|row| names::prefix_of_vswitch(row) == prefix)
            .collect()
    }

    /// Returns the nodes of the load test with this prefix. For `None`, returns those that no load
    /// test created.
    pub(crate) fn nodes_of(&self, prefix: Option<&str>) -> Vec<&v1::Node> {
        let all = self.nodes.iter();
        all.filter(|row| names::prefix_of_node(row) == prefix)
            .collect()
    }

    /// Summarizes the objects with this prefix, as in "1 subnet, 3 nodes and 20 allocations".
    pub(crate) fn summary(&self, prefix: Option<&str>) -> String {
        let nodes = self.nodes_of(prefix);
        let allocations = nodes.iter().map(|node| node.allocations as usize).sum();
        format!(
            "{}, {} and {}",
            count_with_noun(self.vswitches_of(prefix).len(), "subnet"),
            count_with_noun(nodes.len(), "node"),
            count_with_noun(allocations, "allocation")
        )
    }

    fn owners(&self) -> impl Iterator<Item = Option<&str>> {
        let of_vswitches = self.vswitches.iter().map(names::prefix_of_vswitch);
        of_vswitches.chain(self.nodes.iter().map(names::prefix_of_node))
    }
}

pub(crate) fn count_with_noun(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

pub(crate) async fn status(client: &Client) -> Result<v1::GetLoadTestStatusResponse, Error> {
    let status = client.get_load_test_status(Default::default()).await;
    status.map_err(|source| failed("ask who uses the cluster", source))
}

pub(crate) async fn vswitches(client: &Client) -> Result<Vec<v1::VSwitch>, Error> {
    let request = v1::ListVSwitchesRequest {
        page_size: PAGE_SIZE,
        ..Default::default()
    };
    list(client, "subnets", request).await
}

pub(crate) async fn nodes(client: &Client) -> Result<Vec<v1::Node>, Error> {
    let request = v1::ListNodesRequest {
        page_size: PAGE_SIZE,
        ..Default::default()
    };
    list(client, "nodes", request).await
}

pub(crate) async fn claims(client: &Client) -> Result<Vec<v1::Claim>, Error> {
    let request = v1::ListClaimsRequest {
        page_size: PAGE_SIZE,
        ..Default::default()
    };
    list(client, "claims", request).await
}

async fn list<R: PagedRequest>(
    client: &Client,
    what: &str,
    request: R,
) -> Result<Vec<R::Item>, Error> {
    let rows = client
        .list_all(request)
        .await
        .map_err(|source| failed(format!("list the {what}"), source))?;
    Ok(rows.items)
}
