//! Implements `berthctl claim template set`, which creates or changes the set of static addresses
//! that a workload's pods share.

use berth_proto::v1;
use clap::Args;

use crate::commands::allocation::pod::PodName;
use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::options::field_mask;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Examples:
  berthctl claim template set shop/web --workload Deployment/web --slots 5 --vswitch pods --reason 'firewall rule 12'
  berthctl claim template set shop/web --workload Deployment/web --slots 5 --vswitch pods --address 10.0.3.10-10.0.3.20
  berthctl claim template set shop/web --workload Deployment/web --slots 3 --vswitch pods --overflow dynamic
  berthctl claim template set shop/etl --pod-labels app=etl --slots 4 --vswitch pods

A Deployment's pods get new names each time, so they cannot have claims of their own. Instead they share the template's slots: each slot is
a claim with an address, and a new pod takes the free slot with the lowest number. A rolling update starts new pods before it stops old
ones, so allow enough slots for the surge, or the update stalls; Berth warns about this. Berth learns which pods belong to the workload
from berth-operator or `berthctl facts report`; without either, the pods get dynamic addresses. When you change an existing template,
options that you omit keep their values.";

/// Give a workload's pods static addresses, or change the number of those addresses
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Set {
    /// The template, as NAMESPACE/NAME; it is created if it does not exist
    #[arg(value_parser = template_name)]
    name: PodName,
    /// The name of the Kubernetes cluster, if this Berth installation serves several
    #[arg(long, value_name = "NAME", default_value = crate::commands::claim::name::CLUSTER_DEFAULT)]
    cluster: String,
    /// The workload whose pods get the addresses, such as Deployment/web, cronjob/export or
    /// rollout/pay. It can only be changed while no pod has one of the addresses
    #[arg(long, value_name = "KIND/NAME")]
    workload: Option<String>,
    /// The labels that the pods must have, such as app=web,tier!=canary. A new template needs this,
    /// --workload, or both
    #[arg(short = 'l', long, visible_alias = "selector", value_name = "SELECTOR")]
    pod_labels: Option<String>,
    /// The vSwitch to take the addresses from. Required for a new template; cannot be changed
    #[arg(long, value_name = "NAME")]
    vswitch: Option<String>,
    /// The number of slots, each of which holds one pod's address. Required for a new template.
    /// Lowering it releases the last slots, and is refused while pods use them
    #[arg(long, value_name = "NUMBER")]
    slots: Option<u32>,
    /// What a pod does if no slot is free: wait for one, or take a dynamic address [default: wait]
    #[arg(long, value_parser = ["wait", "dynamic"])]
    overflow: Option<String>,
    /// When to release a slot's address: "keep" (or "never"), "scale-down" (when the workload is
    /// scaled down below the slot's number), or "ttl=10m" (that long after its last pod is gone)
    /// [default: never]
    #[arg(long)]
    policy: Option<String>,
    /// An address or a range from which the slots take their addresses; may be repeated. If you
    /// change the list, unused slots move into it; '' removes the list [default: any free
    /// addresses]
    #[arg(long = "address", value_name = "ADDRESS")]
    addresses: Vec<String>,
    /// A security group for the ENIs that carry the addresses; may be repeated, cannot be changed
    /// [default: from the pods' PodNetworking rule or their nodes' pool]
    #[arg(long = "security-group", value_name = "ID")]
    security_groups: Vec<String>,
    #[command(flatten)]
    change: Change,
}

// === impl Set ===

impl Set {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        if self.vswitch.is_none() || self.slots.is_none() {
            let name = format!("{}/{}", self.cluster, self.name);
            let request = v1::GetClaimTemplateRequest { name, stale: false };
            let known = session.client().get_claim_template(request).await;
            if known.is_err_and(|error| error.code() == v1::RefusalCode::NotFound) {
                return Err(Error::with_remedy(
                    format!("claim template {} does not exist", self.name),
                    "give both --vswitch and --slots to create it, or see `berthctl claim template list`",
                ));
            }
        }
        let named = field_mask::from_flags([
            ("workload", self.workload.is_some()),
            ("pod_labels", self.pod_labels.is_some()),
            ("vswitch", self.vswitch.is_some()),
            ("slots", self.slots.is_some()),
            ("overflow", self.overflow.is_some()),
            ("policy", self.policy.is_some()),
            ("addresses", !self.addresses.is_empty()),
            ("security_groups", !self.security_groups.is_empty()),
        ]);
        let request = v1::SetClaimTemplateRequest {
            change: Some(self.change.to_wire()),
            cluster: self.cluster,
            namespace: self.name.namespace,
            name: self.name.name,
            workload: self.workload.unwrap_or_default(),
            pod_labels: self.pod_labels.unwrap_or_default(),
            vswitch: self.vswitch.unwrap_or_default(),
            slots: self.slots.unwrap_or(0),
            overflow: self.overflow.unwrap_or_default(),
            policy: self.policy.unwrap_or_default(),
            addresses: field_mask::without_empty(self.addresses),
            security_groups: field_mask::without_empty(self.security_groups),
            update_mask: named,
        };
        let made = session
            .client_with_long_timeout()
            .set_claim_template(request)
            .await?;
        Ok(Box::new(made))
    }
}

fn template_name(text: &str) -> Result<PodName, String> {
    text.parse::<PodName>().map_err(|_| {
        format!("{text:?} is not a valid claim template name; write NAMESPACE/NAME, for example shop/web")
    })
}
