//! Applies `NodePool` objects, which configure a group of nodes whose pods get their addresses from
//! ENIs.

use std::collections::HashMap;

use berth_client::Error;
use berth_proto::v1::{DeleteNodePoolRequest, EniMode, GetNodePoolRequest, SetNodePoolRequest};
use serde::Deserialize;
use serde_json::json;

use super::Kind;
use super::problem::Problem;
use super::spec::{Row, SelectionPolicy, Spec, Target, milliseconds, selection_policy};

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodePool {
    mode: Mode,
    v_switch_options: Vec<String>,
    v_switch_selection_policy: Option<SelectionPolicy>,
    draining: Vec<String>,
    #[serde(rename = "securityGroupIDs")]
    security_groups: Vec<String>,
    min_idle: u32,
    max_idle: Option<u32>,
    warm_up: u32,
    reclaim_after: Option<String>,
    reclaim_batch: u32,
    reclaim_every: Option<String>,
    #[serde(rename = "blockedENIs")]
    blocked_enis: Vec<String>,
    eni_tags: HashMap<String, String>,
    acceleration: bool,
    network_policy: bool,
    network_policy_exempt: bool,
}

/// How pods use the nodes' ENIs.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
enum Mode {
    Shared,
    #[default]
    Trunk,
    Exclusive,
}

// === impl NodePool ===

impl Spec for NodePool {
    const KIND: Kind = Kind::NODE_POOL;
    const NOUN: &str = "pool";

    async fn get(&self, at: &Target<'_>) -> Result<Row, Error> {
        let name = self.name(at);
        let stale = false;
        let request = GetNodePoolRequest { name, stale };
        let row = at.berth.get_node_pool(request).await?;
        Ok(Row {
            settings: json!({
                "mode": row.mode, "vSwitchOptions": row.vswitches, "vSwitchSelectionPolicy": row.choice, "draining": row.draining,
                "securityGroupIDs": row.security_groups, "minIdle": row.min_idle, "maxIdle": row.max_idle, "warmUp": row.warm_up,
                "reclaimAfter": format!("{}ms", row.reclaim_after_ms), "reclaimBatch": row.reclaim_batch,
                "reclaimEvery": format!("{}ms", row.reclaim_every_ms), "blockedENIs": row.blocked_enis, "eniTags": row.eni_tags,
                "acceleration": row.acceleration, "networkPolicy": row.network_policy, "networkPolicyExempt": row.network_policy_exempt,
            }),
            status: json!({"nodes": row.nodes, "enis": row.enis}),
            is_used: false,
            warnings: row.warnings,
            unservable: None,
        })
    }

    async fn put(&self, at: &Target<'_>, _before: Option<&Row>) -> Result<(), Problem> {
        // Use the same default as `berthctl pool set`. It is lower in exclusive mode, where each
        // warm (pre-allocated) address occupies a whole ENI.
        let max_idle = if self.mode == Mode::Exclusive { 1 } else { 10 };
        let mode = match self.mode {
            Mode::Shared => EniMode::Shared,
            Mode::Trunk => EniMode::SharedTrunk,
            Mode::Exclusive => EniMode::Exclusive,
        };
        let request = SetNodePoolRequest {
            change: at.change(),
            name: self.name(at),
            mode: mode.into(),
            vswitches: self.v_switch_options.clone(),
            draining: self.draining.clone(),
            choice: selection_policy(self.v_switch_selection_policy),
            security_groups: self.security_groups.clone(),
            min_idle: self.min_idle,
            max_idle: self.max_idle.unwrap_or(self.min_idle.max(max_idle)),
            blocked_enis: self.blocked_enis.clone(),
            eni_tags: self.eni_tags.clone(),
            warm_up: self.warm_up,
            reclaim_after_ms: milliseconds("reclaimAfter", self.reclaim_after.as_deref())?,
            reclaim_batch: self.reclaim_batch,
            reclaim_every_ms: milliseconds("reclaimEvery", self.reclaim_every.as_deref())?,
            acceleration: self.acceleration,
            network_policy: self.network_policy,
            network_policy_exempt: self.network_policy_exempt,
            update_mask: None,
        };
        at.berth.set_node_pool(request).await?;
        Ok(())
    }

    async fn delete(&self, at: &Target<'_>) -> Result<(), Error> {
        let change = at.change();
        let name = self.name(at);
        let request = DeleteNodePoolRequest { change, name };
        at.berth.delete_node_pool(request).await.map(drop)
    }
}
