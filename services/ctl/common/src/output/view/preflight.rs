//! Displays the result of `berthctl cloud preflight`, which checks a cloud account before Berth
//! uses it.

use berth_cloud::instance_type::InstanceTypeFacts;
use berth_cloud::preflight::{Finding as Found, Question, Seen};
use berth_cloud::vswitch::{CloudVSwitch, Instance};
use serde::Serialize;

use crate::output::Document;
use crate::output::table;

/// The result of checking a cloud account with `berthctl cloud preflight`.
#[derive(Debug, Serialize)]
pub struct Preflight {
    /// True if the account has everything that Berth needs.
    pub holds: bool,
    /// The result of the permission check for each cloud API action that Berth needs.
    pub rights: Vec<Right>,
    /// The instances that the user named and that exist.
    pub instances: Vec<Machine>,
    /// The vSwitches that the user named, or else all vSwitches in the instances' VPCs.
    pub vswitches: Vec<VSwitch>,
    /// The number of secondary ENIs in the instances' VPCs, regardless of who created them.
    pub enis: usize,
    /// The account's quota of secondary ENIs in the region, or `None` if it could not be read.
    pub eni_quota: Option<u64>,
    /// The problems found: first the missing requirements, and then the recommendations.
    pub findings: Vec<Finding>,
}

/// The result of checking the permission for one cloud API action.
#[derive(Debug, Serialize)]
pub struct Right {
    /// The action's name, as it is written in RAM (Resource Access Management) policies.
    pub action: String,
    /// The result: "allowed", "failed", or "not tried" for an action that would change something.
    pub state: String,
    /// The error message if the action failed, and otherwise empty.
    pub reason: String,
}

/// A cloud instance, with the network limits of its instance type.
#[derive(Debug, Serialize)]
pub struct Machine {
    pub id: String,
    pub instance_type: String,
    pub zone: String,
    /// The maximum number of ENIs including the primary one, or `None` if the cloud did not report
    /// it.
    pub enis: Option<u32>,
    /// The maximum number of IPv4 addresses per ENI.
    pub addresses_per_eni: Option<u32>,
    /// Whether the instance type supports a trunk ENI, through which pods can have their own ENIs.
    pub can_trunk: Option<bool>,
}

#[derive(Debug, Serialize)]
pub struct VSwitch {
    pub id: String,
    pub zone: String,
    /// The vSwitch's IPv4 CIDR.
    pub cidr: String,
    /// The vSwitch's IPv6 CIDR, or an empty string if it has none.
    pub ipv6_cidr: String,
    /// The number of addresses that are still available in the vSwitch.
    pub available: u64,
}

/// A problem with the cloud account that prevents Berth from working, or may do so later.
#[derive(Debug, Serialize)]
pub struct Finding {
    /// "missing" for an unmet requirement, or "advice" for a recommendation.
    pub severity: String,
    /// A description of the problem, including what to check.
    pub message: String,
}

// === impl Preflight ===

impl Preflight {
    /// Builds the result from the data `seen` in the cloud and the user's `question`.
    pub fn new(seen: &Seen, question: &Question) -> Self {
        let tried = seen.rights.iter().map(|(action, ended)| Right {
            action: action.name().to_owned(),
            state: if ended.is_ok() { "allowed" } else { "failed" }.to_owned(),
            reason: ended
                .as_ref()
                .err()
                .map(ToString::to_string)
                .unwrap_or_default(),
        });
        let untried = Seen::untried().map(|action| Right {
            action: action.name().to_owned(),
            state: "not tried".to_owned(),
            reason: String::new(),
        });
        let found = seen.findings(question);
        Self {
            holds: !found.iter().any(|finding| finding.is_missing),
            rights: tried.chain(untried).collect(),
            instances: seen
                .instances
                .iter()
                .map(|instance| Machine::new(instance, &seen.types))
                .collect(),
            vswitches: seen.vswitches.iter().map(VSwitch::from).collect(),
            enis: seen.enis,
            eni_quota: seen.eni_quota,
            findings: found.into_iter().map(Finding::from).collect(),
        }
    }
}

impl Document for Preflight {
    fn text(&self) -> String {
        let rights = self
            .rights
            .iter()
            .map(|right| vec![right.action.clone(), right.state.clone()]);
        let mut parts = vec![table::columns(&["ACTION", "RIGHT"], rights)];
        if !self.instances.is_empty() {
            let header = [
                "INSTANCE",
                "TYPE",
                "ZONE",
                "ENIS",
                "ADDRESSES EACH",
                "TRUNK",
            ];
            parts.push(table::columns(
                &header,
                self.instances.iter().map(Machine::row),
            ));
        }
        if !self.vswitches.is_empty() {
            let header = ["VSWITCH", "ZONE", "CIDR", "IPV6", "LEFT"];
            parts.push(table::columns(
                &header,
                self.vswitches.iter().map(VSwitch::row),
            ));
            let quota = self.eni_quota.map(|quota| quota.to_string());
            parts.push(format!(
                "Secondary ENIs in these VPCs: {}. The account's ENI quota in this region: {}.",
                self.enis,
                quota.as_deref().unwrap_or("unknown")
            ));
        }
        let findings = self
            .findings
            .iter()
            .map(|finding| vec![finding.severity.clone(), finding.message.clone()]);
        parts.push(if self.findings.is_empty() {
            "The checks found nothing missing.".to_owned()
        } else {
            table::columns(&["SEVERITY", "FINDING"], findings)
        });
        parts.join("\n\n")
    }

    fn is_success(&self) -> bool {
        self.holds
    }
}

// === impl Machine ===

impl Machine {
    fn new(instance: &Instance, types: &[InstanceTypeFacts]) -> Self {
        let mut types = types.iter();
        let facts = types.find(|facts| facts.name == instance.instance_type);
        Self {
            id: instance.id.to_string(),
            instance_type: instance.instance_type.to_string(),
            zone: instance.zone.to_string(),
            enis: facts.map(|facts| facts.enis),
            addresses_per_eni: facts.map(|facts| facts.addresses_per_eni),
            can_trunk: facts.map(|facts| facts.can_trunk),
        }
    }

    fn row(&self) -> Vec<String> {
        let number = |count: Option<u32>| count.map(|count| count.to_string()).unwrap_or_default();
        let trunk = self.can_trunk.map(|can| if can { "yes" } else { "no" });
        vec![
            self.id.clone(),
            self.instance_type.clone(),
            self.zone.clone(),
            number(self.enis),
            number(self.addresses_per_eni),
            trunk.unwrap_or_default().to_owned(),
        ]
    }
}

// === impl VSwitch ===

impl VSwitch {
    fn row(&self) -> Vec<String> {
        let id = self.id.clone();
        let zone = self.zone.clone();
        let cidr = self.cidr.clone();
        vec![
            id,
            zone,
            cidr,
            self.ipv6_cidr.clone(),
            self.available.to_string(),
        ]
    }
}

impl From<&CloudVSwitch> for VSwitch {
    fn from(vswitch: &CloudVSwitch) -> Self {
        Self {
            id: vswitch.id.to_string(),
            zone: vswitch.zone.to_string(),
            cidr: vswitch.cidr.clone(),
            ipv6_cidr: vswitch.ipv6_cidr.clone().unwrap_or_default(),
            available: vswitch.available,
        }
    }
}

// === impl Finding ===

impl From<Found> for Finding {
    fn from(found: Found) -> Self {
        let severity = if found.is_missing {
            "missing"
        } else {
            "advice"
        };
        Self {
            severity: severity.to_owned(),
            message: found.message,
        }
    }
}
