//! Implements `berthctl claim create`, which reserves a static address. A claim can reserve the
//! address for one pod, or under a key that pods request with the annotation `berth.io/claim`. An
//! egress claim reserves a source address that many pods share for outgoing connections.

use berth_conventions::output::note;
use berth_proto::v1;
use clap::Args;

use super::egress;
use crate::commands::allocation::pod::PodName;
use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::output::Document;
use berthctl_common::session::Session;

const EXAMPLES: &str = "\
Examples:
  berthctl claim create shop/db-0 --vswitch zone-a
  berthctl claim create shop/db-0 --vswitch zone-a --address 10.0.3.7 --policy ttl=10m --reason 'firewall rule 12'
  berthctl claim create shop/db-0 --vswitch zone-a --vswitch zone-a-more
  berthctl claim create shop/db-0@net1 --vswitch storage
  berthctl claim create shop/key=vip --vswitch zone-a --address 10.0.3.10-10.0.3.20
  berthctl claim create shop/egress=partner --vswitch office --address 198.51.100.130 --pod-labels app=billing

shop/key=vip is a claim for any one pod at a time in the namespace that has the annotation berth.io/claim=vip.
For the pods of a Deployment, use a template: `berthctl claim template set`.
The last example creates an egress claim: hosts outside the cluster see its address as the source of the selected pods' calls.
It needs an announced vSwitch and the overlay.";

/// Create a claim, which reserves a static address for a pod, for a key that pods request by
/// annotation, or for the outgoing calls of many pods. The pods need not exist yet
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Create {
    /// The pod (NAMESPACE/NAME), one of its secondary interfaces (NAMESPACE/NAME@INTERFACE), a key
    /// (NAMESPACE/key=KEY), or an egress claim's name (NAMESPACE/egress=NAME)
    pod: PodName,
    /// The name of the Kubernetes cluster, if this Berth installation serves several
    #[arg(long, value_name = "NAME", default_value = "default")]
    cluster: String,
    /// The vSwitch to take the address from; if repeated, the first one that can satisfy the
    /// request is used
    #[arg(long = "vswitch", value_name = "NAME", required = true)]
    vswitches: Vec<String>,
    /// A specific address, or a range to choose from; at most one per IP family [default: any free
    /// address]
    #[arg(long = "address", value_name = "ADDRESS")]
    addresses: Vec<String>,
    /// When to release the address: "keep" (or "never"), "delete" (when the pod is deleted),
    /// "scale-down" (when scaling down its StatefulSet removes the pod), or "ttl=10m" (that long
    /// after the pod is gone)
    #[arg(long, default_value = "never")]
    policy: String,
    /// A security group for the ENI that carries the address; may be repeated [default: from the
    /// pod's PodNetworking rule or its node's pool]
    #[arg(long = "security-group", value_name = "ID")]
    security_groups: Vec<String>,
    #[command(flatten)]
    description: berthctl_common::options::description::Description,
    #[command(flatten)]
    change: Change,
    #[command(flatten)]
    egress: egress::Settings,
}

// === impl Create ===

impl Create {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let name = format!("{}/{}", self.cluster, self.pod);
        let made = if !self.egress.is_given() {
            let client = session.client_with_long_timeout();
            client.create_claim(self.to_request()).await?
        } else if v1::is_egress_claim(&name) {
            let request = self.to_egress_request(name)?;
            self.egress.create(session, request).await?
        } else {
            return Err(egress::not_an_egress_claim(&name));
        };
        if v1::is_egress_claim(&made.name) && made.egress.is_none() {
            note(&format!(
                "warning: the address is reserved, but no pod uses it yet; select pods with `berthctl claim set {} --pod-labels SELECTOR`",
                made.name
            ));
        }
        let made = self
            .description
            .apply_to_claim(session, made, &self.change)
            .await?;
        warn_of_new_address(session, &made).await;
        Ok(Box::new(made))
    }

    fn to_request(&self) -> v1::CreateClaimRequest {
        let (pod, key) = match self.pod.name.strip_prefix("key=") {
            Some(key) => (String::new(), key.to_owned()),
            None => (self.pod.name.clone(), String::new()),
        };
        let mut vswitches = self.vswitches.iter().cloned();
        v1::CreateClaimRequest {
            restored_claim_id: 0,
            change: Some(self.change.to_wire()),
            cluster: self.cluster.clone(),
            namespace: self.pod.namespace.clone(),
            pod,
            vswitch: vswitches.next().unwrap_or_default(),
            addresses: self.addresses.clone(),
            policy: self.policy.clone(),
            key,
            security_groups: self.security_groups.clone(),
            other_vswitches: vswitches.collect(),
            declared_wall_ms: 0,
        }
    }

    /// Builds the request that creates an egress claim. The request's `spec` is left empty, and is
    /// filled in later. Fails if the user passed an option that egress claims do not support.
    fn to_egress_request(&self, name: String) -> Result<v1::SetEgressClaimRequest, Error> {
        if !["never", "keep"].contains(&self.policy.trim().to_lowercase().as_str()) {
            return Err(Error::with_remedy(
                "an egress claim keeps its address until it is deleted",
                "leave out --policy",
            ));
        }
        if !self.security_groups.is_empty() {
            return Err(Error::with_remedy(
                "an egress claim's address is not on an ENI",
                "leave out --security-group",
            ));
        }
        Ok(v1::SetEgressClaimRequest {
            change: Some(self.change.to_wire()),
            name,
            vswitches: self.vswitches.clone(),
            addresses: self.addresses.clone(),
            spec: None,
        })
    }
}

/// Prints a warning if the claim's pod is already running with a different address. Errors are
/// ignored, because the claim has already been created.
async fn warn_of_new_address(session: &Session, claim: &v1::Claim) {
    if claim.pod.is_empty() || !claim.holder.is_empty() {
        return;
    }
    let request = v1::ListAllocationsRequest {
        namespace: claim.namespace.clone(),
        pod: claim.pod.clone(),
        vswitch: claim.vswitch.clone(),
        ..Default::default()
    };
    let Ok(listed) = session.client().list_allocations(request).await else {
        return;
    };
    let is_dynamic_in_cluster = |row: &&v1::Allocation| {
        row.claim.is_empty()
            && row
                .attachment
                .as_ref()
                .is_some_and(|key| key.cluster == claim.cluster)
    };
    if let Some(running) = listed.allocations.iter().find(is_dynamic_in_cluster) {
        let hint = if running.eni.is_empty() {
            ""
        } else {
            "; a shared ENI's primary address cannot become static"
        };
        note(&format!(
            "warning: the running pod has {}, and gets {} when it is re-created{hint}",
            running.addresses.join(", "),
            claim.addresses.join(", ")
        ));
    }
}
