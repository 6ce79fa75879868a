//! Implements `berthctl pool set`, which creates or changes a node pool.

use berth_conventions::output::note;
use berth_proto::v1;
use clap::Args;
use std::time::Duration;

use crate::commands::capacity::Mode;
use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::options::field_mask;
use berthctl_common::output::Document;
use berthctl_common::session::Session;
use berthctl_common::time;

const EXAMPLES: &str = "\
Examples:
  berthctl pool set web --vswitch pods-h --vswitch pods-i --security-group sg-0abc --max-idle 20
  berthctl pool set web --vswitch pods-h --vswitch pods-i --vswitch pods-j --drain pods-h --security-group sg-0abc
  berthctl pool set web --vswitch pods-h --security-group sg-0abc --min-idle 3 --warm-up 10 --reclaim-after 10m --reclaim-batch 5
  berthctl pool set database --mode exclusive --vswitch pods-h --security-group sg-0abc --security-group sg-0def

For an existing pool, only the options that you give change. Pass '' to clear a list. The mode cannot change while the pool
has nodes.
A draining vSwitch supplies no new addresses, and its ENIs are deleted once their pods are gone.
A blocked ENI gets no new pods, and is deleted once its pods are gone.";

/// The default for `--max-idle` in a new pool: the maximum number of warm (pre-allocated) addresses
/// per node.
const MAX_IDLE: u32 = 10;
/// The default for `--max-idle` in a new pool whose pods each have their own ENI. It is lower than
/// `MAX_IDLE`, because each warm (pre-allocated) address in such a pool needs a whole ENI. Those
/// ENIs count against the cloud account's quota.
const MAX_IDLE_EXCLUSIVE: u32 = 1;

/// Create or change a node pool: a group of nodes whose pods get addresses from cloud network
/// interfaces (ENIs)
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Set {
    /// The pool's name; the pool is created if it does not exist
    name: String,
    /// How pods use ENIs [default: trunk]
    #[arg(long, value_enum)]
    mode: Option<Mode>,
    /// A vSwitch to take addresses from; may be repeated. It must have been created with
    /// --cloud-id. Give at least one for each zone that has nodes. Required for a new pool
    #[arg(long = "vswitch", value_name = "NAME")]
    vswitches: Vec<String>,
    /// Stop taking new addresses from this vSwitch of the pool; may be repeated
    #[arg(long = "drain", value_name = "NAME")]
    draining: Vec<String>,
    /// How to choose among a zone's vSwitches: in the given order, at random, or the one with the
    /// most free addresses [default: ordered]
    #[arg(long, value_parser = ["ordered", "random", "most-free"])]
    choice: Option<String>,
    /// A security group for the pool's ENIs; may be repeated, up to 10 [default: those of each
    /// node's instance]
    #[arg(long = "security-group", value_name = "ID")]
    security_groups: Vec<String>,
    /// The minimum number of warm (pre-allocated, unused) addresses on each node, per IP family
    /// [default: 0]
    #[arg(long, value_name = "COUNT")]
    min_idle: Option<u32>,
    /// The maximum number of warm addresses on each node, per IP family [default: 10, or 1 on
    /// exclusive nodes; at least --min-idle]
    #[arg(long, value_name = "COUNT")]
    max_idle: Option<u32>,
    /// How many addresses a new node gets up front, including those that its pods use; may exceed
    /// --max-idle [default: 0]
    #[arg(long, value_name = "COUNT")]
    warm_up: Option<u32>,
    /// Release a warm address after it has been idle this long, such as 10m, but keep at least
    /// --min-idle. With 0s, only the addresses above --max-idle are released
    #[arg(long, value_name = "TIME", value_parser = time::parse_distance)]
    reclaim_after: Option<Duration>,
    /// How many idle addresses to release in one batch [default: all]
    #[arg(long, value_name = "COUNT")]
    reclaim_batch: Option<u32>,
    /// The time between two batches of released addresses, such as 1m
    #[arg(long, value_name = "TIME", value_parser = time::parse_distance)]
    reclaim_every: Option<Duration>,
    /// A tag that the pool's ENIs must have; may be repeated. Berth adds the tag to new ENIs, and
    /// ignores ENIs that lack it, so tag the existing ENIs first
    #[arg(long = "eni-tag", value_name = "KEY=VALUE", value_parser = tag)]
    eni_tags: Vec<Option<(String, String)>>,
    /// Connect pods on shared ENIs with ipvlan instead of veth; not available on exclusive nodes
    /// [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    acceleration: Option<bool>,
    /// Do not enforce NetworkPolicies on the pool's nodes, regardless of the cluster's setting
    /// [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    network_policy_exempt: Option<bool>,
    /// Has no effect; see --network-policy-exempt
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    network_policy: Option<bool>,
    /// Put no new pods on this ENI (eni-...), and delete it once it is unused; may be repeated
    #[arg(long = "block-eni", value_name = "ID")]
    blocked_enis: Vec<String>,
    #[command(flatten)]
    change: Change,
}

/// Parses an `--eni-tag` value of the form KEY=VALUE. Returns `None` for an empty string, which
/// clears the list of tags.
fn tag(text: &str) -> Result<Option<(String, String)>, String> {
    match text.split_once('=') {
        None if text.is_empty() => Ok(None),
        Some((key, value)) if !key.is_empty() && !value.is_empty() => {
            Ok(Some((key.to_owned(), value.to_owned())))
        }
        _ => Err("expected KEY=VALUE".into()),
    }
}

fn ms(time: Option<Duration>) -> u64 {
    time.map_or(0, |time| {
        u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
    })
}

// === impl Set ===

impl Set {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        if self.network_policy.is_some() {
            note(
                "berthctl: --network-policy has no effect: pools follow the Helm value network.policy, unless you pass \
                 --network-policy-exempt",
            );
        }
        let named = field_mask::from_flags([
            ("mode", self.mode.is_some()),
            ("vswitches", !self.vswitches.is_empty()),
            ("draining", !self.draining.is_empty()),
            ("choice", self.choice.is_some()),
            ("security_groups", !self.security_groups.is_empty()),
            ("min_idle", self.min_idle.is_some()),
            ("max_idle", self.max_idle.is_some()),
            ("blocked_enis", !self.blocked_enis.is_empty()),
            ("eni_tags", !self.eni_tags.is_empty()),
            ("warm_up", self.warm_up.is_some()),
            ("reclaim_after_ms", self.reclaim_after.is_some()),
            ("reclaim_batch", self.reclaim_batch.is_some()),
            ("reclaim_every_ms", self.reclaim_every.is_some()),
            ("acceleration", self.acceleration.is_some()),
            ("network_policy", self.network_policy.is_some()),
            (
                "network_policy_exempt",
                self.network_policy_exempt.is_some(),
            ),
        ]);
        let max_idle = if self.mode == Some(Mode::Exclusive) {
            MAX_IDLE_EXCLUSIVE
        } else {
            MAX_IDLE
        };
        let request = v1::SetNodePoolRequest {
            change: Some(self.change.to_wire()),
            name: self.name,
            mode: self.mode.unwrap_or(Mode::Trunk).to_wire(),
            vswitches: field_mask::without_empty(self.vswitches),
            draining: field_mask::without_empty(self.draining),
            choice: self.choice.unwrap_or_default(),
            security_groups: field_mask::without_empty(self.security_groups),
            min_idle: self.min_idle.unwrap_or(0),
            max_idle: self
                .max_idle
                .unwrap_or(max_idle.max(self.min_idle.unwrap_or(0))),
            blocked_enis: field_mask::without_empty(self.blocked_enis),
            eni_tags: self.eni_tags.into_iter().flatten().collect(),
            warm_up: self.warm_up.unwrap_or(0),
            reclaim_after_ms: ms(self.reclaim_after),
            reclaim_batch: self.reclaim_batch.unwrap_or(0),
            reclaim_every_ms: ms(self.reclaim_every),
            acceleration: self.acceleration.unwrap_or(false),
            network_policy: self.network_policy.unwrap_or(false),
            network_policy_exempt: self.network_policy_exempt.unwrap_or(false),
            update_mask: named,
        };
        let known = session
            .client()
            .get_node_pool(v1::GetNodePoolRequest {
                name: request.name.clone(),
                stale: false,
            })
            .await;
        let is_new = known
            .as_ref()
            .is_err_and(|error| error.code() == v1::RefusalCode::NotFound);
        if is_new && request.vswitches.is_empty() {
            return Err(Error::with_remedy(
                format!("node pool {} does not exist", request.name),
                "add --vswitch to create it, or see `berthctl pool list`",
            ));
        }
        if let Ok(known) = known {
            let becomes_exclusive =
                self.mode == Some(Mode::Exclusive) && known.mode() != request.mode();
            if becomes_exclusive && self.max_idle.is_none() && known.max_idle > MAX_IDLE_EXCLUSIVE {
                note(&format!(
                    "berthctl: each node of this pool may now keep {} unused ENIs, which count against the account's ENI quota; pass \
                     --max-idle {MAX_IDLE_EXCLUSIVE} to keep fewer",
                    known.max_idle
                ));
            }
        }
        let made = session.client().set_node_pool(request).await?;
        Ok(Box::new(made))
    }
}
