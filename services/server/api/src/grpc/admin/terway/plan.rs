//! Turns what the cloud, the agent and Kubernetes say of a node into the steps of an import, and lists what is in their way.

use super::cloud::tags_against_terway;
use crate::grpc::admin::pool::groups;
use crate::grpc::admin::rows::Trial;
use crate::grpc::decode::{self, Decoded, invalid, name};
use berth_cloud::conductor::{TAG_CLUSTER, tags_of_cluster};
use berth_cloud::eni::{Eni, EniKind as CloudKind, EniStatus, Tags};
use berth_domain::capacity::NodeMode;
use berth_domain::command::{Adopt, AdoptEni, CreateClaim, ImportStep, NoteForeign, RegisterNode};
use berth_domain::id::{BootId, CloudVSwitchId, EniId, MacAddress, NodeName, VSwitchId};
use berth_domain::row::{AddressState, EniKind, NodePool};
use berth_proto::v1;
use std::collections::BTreeSet;
use std::sync::Arc;

/// With local IPAM, Terway's ENIs have no tag.
const DESCRIPTION: &str = "interface create by terway";

/// The node that is imported.
pub(super) struct Target {
    pub name: NodeName,
    /// None = it is registered.
    pub register: Option<RegisterNode>,
    /// None only in a dry run.
    pub pool: Option<Arc<NodePool>>,
    pub mode: NodeMode,
    pub report: Option<Arc<v1::TerwayReport>>,
}

pub(super) struct Plan {
    pub trial: Trial,
    pub response: v1::ImportEnisResponse,
    /// Adopted, now or earlier, and without the cluster's tag.
    pub untagged: Vec<berth_cloud::id::EniId>,
    /// The cluster's and the pool's.
    pub tags: Tags,
}

struct Input<'a> {
    request: &'a v1::ImportEnisRequest,
    target: Option<&'a Target>,
    /// Empty without a node.
    node: v1::ImportedNode,
    /// Empty without an agent.
    report: Arc<v1::TerwayReport>,
    /// What Berth will set on the node's ENIs.
    groups: BTreeSet<String>,
}

impl Plan {
    pub fn make(
        trial: Trial,
        request: &v1::ImportEnisRequest,
        target: Option<&Target>,
        enis: &[Eni],
    ) -> Self {
        let input = Input::new(request, target, enis);
        let mut tags = tags_of_cluster(&trial.ledger.cloud_owner());
        let of_pool = target
            .iter()
            .flat_map(|one| &one.pool)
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
            plan.consider(&input, eni);
        }
        plan.find_missing(&input, enis);
        plan
    }

    fn register(&mut self, target: &Target, is_dry: bool) -> Decoded<()> {
        self.response.was_registered = target.register.is_none();
        self.response.has_report = target.report.is_some();
        self.response.terway_runs = target.report.as_ref().is_some_and(|one| one.is_running);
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

    fn consider(&mut self, input: &Input, eni: &Eni) {
        let id = &eni.id;
        let keeps_veths =
            eni.kind != CloudKind::Member && input.target.is_some_and(Target::has_veths);
        let restarts = input
            .sandboxes(eni)
            .filter(|one| !(one.has_veth && keeps_veths));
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
        let (come, gone) = (Vec::new(), eni.addresses().collect());
        self.trial.step(ImportStep::NoteForeign(NoteForeign {
            vswitch,
            come,
            gone,
        }))?;
        // A claim takes free addresses, or those that its pod has.
        let is_used = |fixed: &&v1::FixedAddress| {
            input
                .sandboxes(eni)
                .any(|one| one.addresses == fixed.addresses)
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

    /// None = a dry run cannot go on, because the vSwitch is only planned.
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
        let is_shared = eni.kind != CloudKind::Member
            && input
                .target
                .is_some_and(|one| one.mode != NodeMode::Exclusive);
        for fixed in all {
            let pod = format!("{}/{}", fixed.namespace, fixed.pod);
            if is_shared && fixed.addresses.contains(&eni.primary.to_string()) {
                let why = format!(
                    "pod {pod} has the primary address of ENI {}, which cannot be static on a node with shared ENIs",
                    eni.id
                );
                match fixed.eni.is_empty() {
                    true => self
                        .response
                        .notes
                        .push(format!("{why}; its next pod gets another address")),
                    false => self
                        .response
                        .conflicts
                        .push(format!("{why}; move the pod to an exclusive node first")),
                }
                continue;
            }
            match input
                .create_claim(fixed, vswitch)
                .and_then(|step| self.trial.step(step))
            {
                Ok(_) => self.response.claims += 1,
                Err(why) => self.response.conflicts.push(format!(
                    "the fixed address of {pod}: {why}; see `berthctl claim show {pod}`"
                )),
            }
        }
    }

    /// Such an address would go to a second pod.
    fn find_unrecorded(&mut self, input: &Input, eni: &Eni) {
        for address in eni.addresses() {
            let text = address.to_string();
            let user = match input.node.pods.get(&text) {
                _ if input
                    .sandboxes(eni)
                    .any(|one| one.addresses.contains(&text)) =>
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
                .any(|eni| eni.kind != CloudKind::Primary && has(eni, addresses))
        };
        for sandbox in input
            .report
            .sandboxes
            .iter()
            .filter(|one| is_missing(&one.addresses))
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
            .filter(|one| !one.eni.is_empty() && is_missing(&one.addresses))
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

impl<'a> Input<'a> {
    fn new(request: &'a v1::ImportEnisRequest, target: Option<&'a Target>, enis: &[Eni]) -> Self {
        let node = request.node.clone().unwrap_or_default();
        let mut groups: BTreeSet<String> = match target.and_then(|one| one.pool.as_ref()) {
            Some(pool) => pool
                .security_groups
                .iter()
                .map(ToString::to_string)
                .collect(),
            None => node.planned_security_groups.iter().cloned().collect(),
        };
        if groups.is_empty() {
            groups.extend(
                enis.iter()
                    .filter(|eni| eni.kind == CloudKind::Primary)
                    .flat_map(groups_of),
            );
        }
        let report = target
            .and_then(|one| one.report.clone())
            .unwrap_or_default();
        Self {
            request,
            target,
            node,
            report,
            groups,
        }
    }

    fn sandboxes(&self, eni: &Eni) -> impl Iterator<Item = &v1::TerwaySandbox> {
        self.report
            .sandboxes
            .iter()
            .filter(move |one| has(eni, &one.addresses))
    }

    fn fixed(&self, eni: &Eni) -> impl Iterator<Item = &v1::FixedAddress> {
        self.request
            .fixed
            .iter()
            .filter(move |one| has(eni, &one.addresses))
    }

    /// Terway also puts pods on ENIs that it has not created.
    fn is_terways(&self, eni: &Eni) -> bool {
        eni.description == DESCRIPTION
            || eni
                .tags
                .get("creator")
                .is_some_and(|creator| creator.starts_with("terway"))
            || self.sandboxes(eni).next().is_some()
            || self.fixed(eni).next().is_some()
    }

    fn obstacles(&self, eni: &Eni) -> Vec<String> {
        let (id, mut found) = (&eni.id, Vec::new());
        let is_here = eni
            .attachment
            .as_ref()
            .is_some_and(|on| on.instance.as_str() == self.node.instance);
        let is_settled = match self.target {
            Some(_) => eni.status == EniStatus::InUse && is_here,
            None => eni.status == EniStatus::Available,
        };
        if !is_settled {
            found.push(format!("ENI {id} is {}, and not where Terway expects it; let Terway finish, and import again", eni.status.name()));
        }
        let own = groups_of(eni);
        if eni.kind != CloudKind::Member && !self.groups.is_empty() && own != self.groups {
            let [own, wanted] =
                [own, self.groups.clone()].map(|all| Vec::from_iter(all).join(", "));
            found.push(format!(
                "ENI {id} has the security groups {own}, which Berth would replace by the pool's {wanted}; change them in the cloud's console, \
                 or label the node berth.io/pool with a pool that has them"
            ));
        }
        found
    }

    fn adopt_eni(&self, eni: &Eni, vswitch: VSwitchId) -> Decoded<AdoptEni> {
        let kind = match eni.kind {
            CloudKind::Secondary => EniKind::Secondary,
            CloudKind::Trunk => EniKind::Trunk,
            CloudKind::Member => EniKind::Member,
            _ => {
                return Err(invalid(
                    "type",
                    "Berth cannot use this type of ENI; drain the node, and delete the ENI",
                ));
            }
        };
        let on_trunk = eni
            .attachment
            .as_ref()
            .filter(|_| kind == EniKind::Member && self.target.is_some());
        Ok(AdoptEni {
            has_own_groups: false,
            id: name("eni", eni.id.as_str(), EniId::new)?,
            mac: name("mac", &eni.mac, MacAddress::new)?,
            node: self.target.map(|one| one.name.clone()),
            vswitch,
            kind,
            security_groups: groups(&Vec::from_iter(groups_of(eni)))?,
            addresses: eni.addresses().collect(),
            vlan: on_trunk.and_then(|on| on.vlan),
        })
    }

    fn adopt_pod(&self, sandbox: &v1::TerwaySandbox) -> Decoded<ImportStep> {
        let cluster = self.request.cluster.clone();
        let key = sandbox
            .attachment
            .clone()
            .map(|key| v1::AttachmentKey { cluster, ..key });
        Ok(ImportStep::Adopt(Adopt {
            key: decode::attachment(key)?.into(),
            node: name("node", &self.node.name, NodeName::said)?,
            pod: decode::pod(sandbox.pod.clone())?,
            addresses: decode::addresses("addresses", &sandbox.addresses)?,
            boot: Some(name("boot_id", &self.report.boot_id, BootId::new)?),
        }))
    }

    fn create_claim(&self, fixed: &v1::FixedAddress, vswitch: VSwitchId) -> Decoded<ImportStep> {
        Ok(ImportStep::CreateClaim(CreateClaim {
            name: decode::claim_name_of(
                "pod",
                [&self.request.cluster, &fixed.namespace, &fixed.pod],
            )?,
            vswitch,
            addresses: decode::addresses("addresses", &fixed.addresses)?,
            policy: decode::policy(&fixed.policy)?,
            security_groups: Vec::new(),
        }))
    }
}

/// Whether the first address is on the ENI.
fn has(eni: &Eni, addresses: &[String]) -> bool {
    let first = addresses.first().and_then(|text| text.parse().ok());
    eni.addresses().any(|at| Some(at) == first)
}

fn groups_of(eni: &Eni) -> BTreeSet<String> {
    eni.security_groups
        .iter()
        .map(ToString::to_string)
        .collect()
}

fn pod_name(sandbox: &v1::TerwaySandbox) -> String {
    let pod = sandbox.pod.clone().unwrap_or_default();
    format!("{}/{}", pod.namespace, pod.name)
}
