//! Plans the import of a node from Terway. It turns the data from the cloud, the agent and
//! Kubernetes into import steps, and lists the conflicts that prevent the import.

use super::cloud::tags_against_terway;
use super::input::{Input, has_first_address};
use crate::rows::Trial;
use berth_cloud::conductor::{TAG_CLUSTER, tags_of_cluster};
use berth_cloud::eni::{Eni, EniKind as CloudKind, Tags};
use berth_domain::capacity::NodeMode;
use berth_domain::command::{ImportStep, NoteForeign, RegisterNode};
use berth_domain::id::{CloudVSwitchId, NodeName, VSwitchId};
use berth_domain::row::{AddressState, NodePool};
use berth_proto::v1;
use berthd_api::grpc::decode::{Decoded, invalid, name};
use std::sync::Arc;

/// The node that is being imported from Terway.
pub(super) struct Target {
    pub name: NodeName,
    /// The command that registers the node, or `None` if it is already registered.
    pub register: Option<RegisterNode>,
    /// The node's pool. It can only be `None` in a dry run, where the pool may not exist yet.
    pub pool: Option<Arc<NodePool>>,
    pub mode: NodeMode,
    pub report: Option<Arc<v1::TerwayReport>>,
}

pub(super) struct Plan {
    pub trial: Trial,
    pub response: v1::ImportEnisResponse,
    /// The ENIs that this or an earlier import has taken over, and that do not have the cluster's
    /// tag yet.
    pub untagged: Vec<berth_cloud::id::EniId>,
    /// The tags to add to imported ENIs: the cluster's tag and the pool's ENI tags.
    pub tags: Tags,
}

impl Plan {
    pub fn make(
        trial: Trial,
        request: &v1::ImportEnisRequest,
        target: Option<&Target>,
        enis: &[Eni],
    ) -> Self {
        let input = Input::new(&trial.ledger, request, target, enis);
        let mut tags = tags_of_cluster(&trial.ledger.cloud_owner());
        let of_pool = target
            .iter()
            .flat_map(|imported| &imported.pool)
            .flat_map(|pool| &pool.eni_tags);
        tags.extend(of_pool.map(|tag| (tag.key.to_string(), tag.value.to_string())));
        let mut plan = Self {
            trial,
            tags,
            response: Default::default(),
            untagged: Vec::new(),
        };
        if let Some(Err(why)) = target.map(|target| plan.register(target, request.dry_run)) {
            plan.response.conflicts.push(why.to_string());
            return plan;
        }
        for eni in enis.iter().filter(|eni| eni.kind != CloudKind::Primary) {
            plan.plan_eni(&input, eni);
        }
        plan.find_missing(&input, enis);
        plan
    }

    fn register(&mut self, target: &Target, is_dry: bool) -> Decoded<()> {
        self.response.was_registered = target.register.is_none();
        self.response.has_report = target.report.is_some();
        self.response.terway_runs = target
            .report
            .as_ref()
            .is_some_and(|report| report.is_running);
        let Some(register) = target.register.clone() else {
            return Ok(());
        };
        if target.report.is_none() && !is_dry {
            let reason = "its berth-agent has not reported Terway's pods; check that the agent runs there (Helm value agent.nodeSelector)";
            return Err(invalid("node", reason));
        }
        self.trial
            .step(ImportStep::RegisterNode(register))
            .map(drop)
    }

    fn plan_eni(&mut self, input: &Input, eni: &Eni) {
        let id = &eni.id;
        let keeps_veths =
            eni.kind != CloudKind::Member && input.target.is_some_and(Target::has_veths);
        let restarts = input
            .sandboxes(eni)
            .filter(|sandbox| !(sandbox.has_veth && keeps_veths));
        self.response.restarts.extend(restarts.map(pod_name));
        let has_row = { self.trial.ledger.enis() }.any(|row| {
            row.id
                .as_ref()
                .is_some_and(|own| own.as_str() == id.as_str())
        });
        let owner = eni.tags.get(TAG_CLUSTER);
        if has_row {
            let is_half_done = owner.is_none()
                && tags_against_terway()
                    .iter()
                    .all(|(key, value)| eni.tags.get(key) == Some(value));
            self.untagged.extend(is_half_done.then(|| id.clone()));
        } else if !input.is_terways(eni) {
            self.response.notes.push(format!(
                "ENI {id} is not Terway's; Berth leaves it alone, and does not count on its slot"
            ));
        } else if let Some(owner) = owner {
            let why = format!(
                "ENI {id} belongs to the Berth cluster {owner}; if that no longer uses it, remove its tag {TAG_CLUSTER}"
            );
            self.response.conflicts.push(why);
        } else {
            self.response.conflicts.extend(input.obstacles(eni));
            if let Err(why) = self.adopt(input, eni) {
                self.response.conflicts.push(format!("ENI {id}: {why}"));
            }
        }
    }

    fn adopt(&mut self, input: &Input, eni: &Eni) -> Decoded<()> {
        self.untagged.push(eni.id.clone());
        self.response.enis += 1;
        self.response.pods += input.sandboxes(eni).count() as u32;
        let Some(vswitch) = self.vswitch(input, eni)? else {
            self.response.claims += input.fixed(eni).count() as u32;
            return Ok(());
        };
        let come = Vec::new();
        let gone = eni.addresses().collect();
        self.trial.step(ImportStep::NoteForeign(NoteForeign {
            vswitch,
            come,
            gone,
        }))?;
        // The order of the steps matters, because a claim can only take an address that is free or
        // that its own pod has. So first create the claims that have no running pod, while their
        // addresses are still free. Then adopt the ENI and its pods, and finally create the claims
        // of those pods.
        let is_used = |fixed: &&v1::FixedAddress| {
            input
                .sandboxes(eni)
                .any(|sandbox| sandbox.addresses == fixed.addresses)
        };
        let (used, unused): (Vec<_>, Vec<_>) = input.fixed(eni).partition(is_used);
        self.claim(input, eni, vswitch, &unused);
        self.trial
            .step(ImportStep::AdoptEni(input.adopt_eni(eni, vswitch)?))?;
        for sandbox in input.sandboxes(eni) {
            if let Err(why) = input
                .adopt_pod(sandbox)
                .and_then(|step| self.trial.step(step))
            {
                self.response.conflicts.push(format!(
                    "pod {}: {why}; correct that, or delete the pod",
                    pod_name(sandbox)
                ));
            }
        }
        self.claim(input, eni, vswitch, &used);
        if self.response.has_report || !input.request.dry_run {
            self.find_unrecorded(input, eni);
        }
        Ok(())
    }

    /// Returns the ID of the ENI's vSwitch. Returns `None` in a dry run if the vSwitch is only
    /// planned, in which case the ENI cannot be checked further.
    fn vswitch(&self, input: &Input, eni: &Eni) -> Decoded<Option<VSwitchId>> {
        let id = name("vswitch", eni.vswitch.as_str(), CloudVSwitchId::new)?;
        let is_planned =
            input.request.dry_run && input.request.planned_vswitches.contains(&id.to_string());
        let row = self.trial.ledger.vswitch_in_cloud(&id);
        let reason = match row {
            None if !is_planned => {
                format!("Berth does not know {id}; create a VSwitch object with this cloudID")
            }
            Some(row) if eni.ipv6.iter().any(|at| !row.contains((*at).into())) => {
                format!(
                    "{id} lacks the ENI's IPv6 addresses in Berth; set the Helm value cloud.ipv6=true"
                )
            }
            _ => return Ok(row.map(|row| row.id)),
        };
        Err(invalid("vswitch", reason))
    }

    fn claim(&mut self, input: &Input, eni: &Eni, vswitch: VSwitchId, all: &[&v1::FixedAddress]) {
        let is_shared = input.is_shared(eni);
        for fixed in all {
            let pod = format!("{}/{}", fixed.namespace, fixed.pod);
            if is_shared && fixed.addresses.contains(&eni.primary.to_string()) {
                let why = format!(
                    "pod {pod} has the primary address of ENI {}, which cannot be static on a node with shared ENIs",
                    eni.id
                );
                if fixed.eni.is_empty() {
                    self.response
                        .notes
                        .push(format!("{why}; its next pod gets another address"))
                } else {
                    self.response
                        .conflicts
                        .push(format!("{why}; move the pod to an exclusive node first"))
                }
                continue;
            }
            match input
                .create_claim(&self.trial.ledger, fixed, eni, vswitch)
                .and_then(|step| self.trial.step(step))
            {
                Ok(_) => self.response.claims += 1,
                Err(why) => self.response.conflicts.push(format!(
                    "the fixed address of {pod}: {why}; see `berthctl claim show {pod}`"
                )),
            }
        }
    }

    /// Adds a conflict for each address on the ENI that is in use but cannot be imported, because
    /// the agent has found no sandbox for it. Berth would otherwise assign that address to a second
    /// pod.
    fn find_unrecorded(&mut self, input: &Input, eni: &Eni) {
        for address in eni.addresses() {
            let text = address.to_string();
            let user = match input.node.pods.get(&text) {
                _ if input
                    .sandboxes(eni)
                    .any(|sandbox| sandbox.addresses.contains(&text)) =>
                {
                    continue;
                }
                Some(pod) => format!("pod {pod}"),
                None if input.report.other_addresses.contains(&text) => "a container".to_owned(),
                None => continue,
            };
            if !matches!(
                self.trial.ledger.address_state(address),
                Some(AddressState::Bound { .. })
            ) {
                self.response.conflicts.push(format!(
                    "{user} has {address}, but the agent finds no such interface in the runtime's /var/lib/cni/results; if this persists, delete the pod"
                ));
            }
        }
    }

    fn find_missing(&mut self, input: &Input, enis: &[Eni]) {
        let is_missing = |addresses: &[String]| {
            !enis
                .iter()
                .any(|eni| eni.kind != CloudKind::Primary && has_first_address(eni, addresses))
        };
        for sandbox in input
            .report
            .sandboxes
            .iter()
            .filter(|sandbox| is_missing(&sandbox.addresses))
        {
            self.response.conflicts.push(format!(
                "pod {} has {}, which is not assigned to a secondary ENI of its node; delete the pod",
                pod_name(sandbox),
                sandbox.addresses.join(" and ")
            ));
        }
        for fixed in input
            .request
            .fixed
            .iter()
            .filter(|fixed| !fixed.eni.is_empty() && is_missing(&fixed.addresses))
        {
            self.response.conflicts.push(format!(
                "the cloud does not have the address of PodENI {}/{} on ENI {}; delete that object",
                fixed.namespace, fixed.pod, fixed.eni
            ));
        }
    }
}

impl Target {
    fn has_veths(&self) -> bool {
        self.mode != NodeMode::Exclusive && self.pool.as_ref().is_none_or(|pool| !pool.acceleration)
    }
}

fn pod_name(sandbox: &v1::TerwaySandbox) -> String {
    let pod = sandbox.pod.clone().unwrap_or_default();
    format!("{}/{}", pod.namespace, pod.name)
}
