//! Displays the result of importing pod addresses from Kubernetes, with `berthctl import pods` or
//! `berthctl import whereabouts`.

use std::net::IpAddr;

use serde::Serialize;

use berthctl_common::output::Document;
use berthctl_common::output::table;

/// The result of an import of pod addresses: what happened to each subnet, the problems found, and
/// the next steps.
#[derive(Debug, Default, Serialize)]
pub struct Takeover {
    /// True if this was a dry run, so nothing was changed.
    pub dry_run: bool,
    /// The result for each vSwitch.
    pub subnets: Vec<SubnetReport>,
    /// The problems found, with the most severe first.
    pub findings: Vec<Finding>,
    /// The next steps for the user, one sentence each.
    pub next: Vec<String>,
}

/// The result of importing one subnet.
#[derive(Debug, Serialize)]
pub struct SubnetReport {
    /// The name of the subnet's vSwitch in Berth.
    pub vswitch: String,
    /// The vSwitch's CIDRs, with IPv4 first.
    pub cidrs: Vec<String>,
    /// The address ranges that no pod can get.
    pub exclusions: Vec<String>,
    /// The NetworkAttachmentDefinitions that use the subnet, as "NAMESPACE/NAME".
    pub networks: Vec<String>,
    /// The number of addresses that Berth has assigned to their pods, in this import or an earlier
    /// one.
    pub adopted: usize,
    /// The number of addresses that pods have, but that Berth has not taken over yet.
    pub to_adopt: usize,
    /// The state of the subnet's import: "ready", "blocked", "imported", "frozen" or "switched".
    pub state: &'static str,
}

/// A problem or a noteworthy condition that an import has found.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Finding {
    /// The type of the problem, which determines whether it blocks the import.
    pub kind: Kind,
    /// The affected address, or `None` if the problem is not about a single address.
    pub address: Option<IpAddr>,
    /// A message that explains the cause and what to do.
    pub message: String,
}

/// The type of a problem that an import has found. The variants are ordered from most to least
/// severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// Two pods, or a pod and something else, have the same address.
    Duplicate,
    /// Berth cannot take over the address or subnet.
    Conflict,
    /// A pod has an address that the old IP address manager has not recorded. That manager could
    /// therefore give the address to a second pod.
    Untracked,
    /// The old IP address manager has recorded an address for a pod that does not have it.
    Leak,
    /// The old IP address manager's records are inconsistent with each other.
    Mismatch,
    /// A pod has an address that is excluded from its subnet.
    Excluded,
    /// A key in a NetworkAttachmentDefinition had no effect, or will have a different effect after
    /// the switch to Berth.
    Config,
    /// A pod is still starting, and does not show its address yet.
    Starting,
}

impl Finding {
    /// Returns true if this problem blocks the import, because an address is or could become
    /// duplicated.
    pub fn is_blocking(&self) -> bool {
        self.kind <= Kind::Conflict
    }
}

impl Document for Takeover {
    fn text(&self) -> String {
        let finding = |item: &Finding| {
            let address = item.address.map(|at| at.to_string()).unwrap_or_default();
            vec![
                format!("{:?}", item.kind).to_lowercase(),
                address,
                item.message.clone(),
            ]
        };
        let subnet = |report: &SubnetReport| {
            vec![
                report.vswitch.clone(),
                report.cidrs.join(", "),
                report.networks.join(", "),
                report.adopted.to_string(),
                report.to_adopt.to_string(),
                report.state.to_owned(),
            ]
        };
        let findings = if self.findings.is_empty() {
            "no duplicate, leaked or conflicting addresses found".to_owned()
        } else {
            table::columns(
                &["FINDING", "ADDRESS", "WHY"],
                self.findings.iter().map(finding),
            )
        };
        let mut parts = vec![findings];
        if !self.subnets.is_empty() {
            let header = [
                "VSWITCH", "CIDR", "NETWORKS", "ADOPTED", "TO ADOPT", "STATE",
            ];
            parts.push(table::columns(&header, self.subnets.iter().map(subnet)));
        }
        if !self.next.is_empty() {
            parts.push(self.next.join("\n"));
        }
        parts.join("\n\n")
    }

    fn is_success(&self) -> bool {
        !self.findings.iter().any(Finding::is_blocking)
    }
}
