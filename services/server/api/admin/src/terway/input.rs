//! Combines what the import request, the node's agent and the cloud report about each ENI, and
//! builds the commands that take over an ENI with its pods.

use super::plan::Target;
use super::restart;
use crate::pool::groups;
use berth_cloud::eni::{Eni, EniKind as CloudKind, EniStatus};
use berth_domain::Ledger;
use berth_domain::command::{Adopt, AdoptEni, CreateClaim, ImportStep};
use berth_domain::id::{BootId, EniId, MacAddress, NodeName, VSwitchId};
use berth_domain::row::EniKind;
use berth_proto::v1;
use berthd_api::grpc::decode::{self, Decoded, invalid, name};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The description that Terway gives to its ENIs. We need it to recognise them, because Terway does
/// not tag its ENIs when it uses local IPAM.
const DESCRIPTION: &str = "interface create by terway";

pub(super) struct Input<'a> {
    pub request: &'a v1::ImportEnisRequest,
    pub target: Option<&'a Target>,
    /// The node to import. Its fields are empty if the request imports no node.
    pub node: v1::ImportedNode,
    /// The agent's report about Terway's pods on the node. Empty if there is no agent.
    pub report: Arc<v1::TerwayReport>,
    /// The security groups that ordinary pods get on the imported node. If no node is imported,
    /// these are the groups that all nodes have in common. Empty if the groups are unknown or
    /// differ between nodes.
    groups: BTreeSet<String>,
}

impl<'a> Input<'a> {
    pub fn new(
        ledger: &Ledger,
        request: &'a v1::ImportEnisRequest,
        target: Option<&'a Target>,
        enis: &[Eni],
    ) -> Self {
        let node = request.node.clone().unwrap_or_default();
        let mut groups: BTreeSet<String> = match target.and_then(|imported| imported.pool.as_ref())
        {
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
        if target.is_none() {
            let all = ledger
                .nodes()
                .filter_map(|node| Some(ledger.pool_of(node)?.groups_of(node)));
            if let [only] = Vec::from_iter(BTreeSet::from_iter(all))[..] {
                groups.extend(only.iter().map(ToString::to_string));
            }
        }
        let report = target
            .and_then(|imported| imported.report.clone())
            .unwrap_or_default();
        Self {
            request,
            target,
            node,
            report,
            groups,
        }
    }

    pub fn sandboxes(&self, eni: &Eni) -> impl Iterator<Item = &v1::TerwaySandbox> {
        self.report
            .sandboxes
            .iter()
            .filter(move |sandbox| has_first_address(eni, &sandbox.addresses))
    }

    pub fn fixed(&self, eni: &Eni) -> impl Iterator<Item = &v1::FixedAddress> {
        self.request
            .fixed
            .iter()
            .filter(move |fixed| has_first_address(eni, &fixed.addresses))
    }

    /// Returns true if Terway created this ENI or uses it for pods. Terway also puts pods on ENIs
    /// that it did not create.
    pub fn is_terways(&self, eni: &Eni) -> bool {
        eni.description == DESCRIPTION
            || eni
                .tags
                .get("creator")
                .is_some_and(|creator| creator.starts_with("terway"))
            || self.sandboxes(eni).next().is_some()
            || self.fixed(eni).next().is_some()
    }

    pub fn is_shared(&self, eni: &Eni) -> bool {
        eni.kind != CloudKind::Member && self.target.is_some_and(|target| target.mode.shares_enis())
    }

    pub fn obstacles(&self, eni: &Eni) -> Vec<String> {
        let id = &eni.id;
        let mut found = Vec::new();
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
        let eni_groups = groups_of(eni);
        if self.is_shared(eni) && !self.groups.is_empty() && eni_groups != self.groups {
            let [eni_groups, wanted] =
                [eni_groups, self.groups.clone()].map(|all| Vec::from_iter(all).join(", "));
            found.push(format!(
                "ENI {id} has the security groups {eni_groups}, which Berth would replace by the pool's {wanted}; change them in the cloud's console, \
                 or label the node berth.io/pool with a pool that has them"
            ));
        }
        found
    }

    pub fn adopt_eni(&self, eni: &Eni, vswitch: VSwitchId) -> Decoded<AdoptEni> {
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
            has_own_groups: kind == EniKind::Secondary
                && !self.is_shared(eni)
                && groups_of(eni) != self.groups,
            id: name("eni", eni.id.as_str(), EniId::new)?,
            mac: name("mac", &eni.mac, MacAddress::new)?,
            node: self.target.map(|target| target.name.clone()),
            vswitch,
            kind,
            security_groups: groups(&Vec::from_iter(groups_of(eni)))?,
            addresses: eni.addresses().collect(),
            vlan: on_trunk.and_then(|on| on.vlan),
        })
    }

    pub fn adopt_pod(&self, sandbox: &v1::TerwaySandbox) -> Decoded<ImportStep> {
        let cluster = self.request.cluster.clone();
        let key = sandbox
            .attachment
            .clone()
            .map(|key| v1::AttachmentKey { cluster, ..key });
        Ok(ImportStep::Adopt(Adopt {
            key: decode::attachment(key)?.into(),
            node: name("node", &self.node.name, NodeName::parse_lenient)?,
            pod: decode::pod(sandbox.pod.clone())?,
            addresses: decode::addresses("addresses", &sandbox.addresses)?,
            boot: Some(name("boot_id", &self.report.boot_id, BootId::new)?),
        }))
    }

    /// Builds the import step that creates a claim for one of Terway's fixed addresses.
    ///
    /// A claim's security groups can never be changed. So the claim only gets the ENI's security
    /// groups if the pod would otherwise end up with different ones.
    pub fn create_claim(
        &self,
        ledger: &Ledger,
        fixed: &v1::FixedAddress,
        eni: &Eni,
        vswitch: VSwitchId,
    ) -> Decoded<ImportStep> {
        let needs =
            restart::needs(ledger, self.request, &fixed.namespace, &fixed.pod).unwrap_or_default();
        let of_rule = needs
            .requirements()
            .rule
            .into_iter()
            .flat_map(|rule| &rule.spec.security_groups);
        let of_rule = BTreeSet::from_iter(of_rule.map(ToString::to_string));
        let otherwise = if of_rule.is_empty() {
            &self.groups
        } else {
            &of_rule
        };
        let mut claim_groups = groups_of(eni);
        if self.is_shared(eni) || claim_groups == *otherwise {
            claim_groups.clear();
        }
        Ok(ImportStep::CreateClaim(CreateClaim {
            name: decode::claim_name_of(
                "pod",
                [&self.request.cluster, &fixed.namespace, &fixed.pod],
            )?,
            vswitch,
            addresses: decode::addresses("addresses", &fixed.addresses)?,
            policy: decode::policy(&fixed.policy)?,
            security_groups: groups(&Vec::from_iter(claim_groups))?,
        }))
    }
}

/// Returns true if the first of `addresses` is on this ENI.
pub(super) fn has_first_address(eni: &Eni, addresses: &[String]) -> bool {
    let first = addresses.first().and_then(|text| text.parse().ok());
    eni.addresses().any(|at| Some(at) == first)
}

pub(super) fn groups_of(eni: &Eni) -> BTreeSet<String> {
    eni.security_groups
        .iter()
        .map(ToString::to_string)
        .collect()
}
