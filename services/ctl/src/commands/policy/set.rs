//! Implements `berthctl policy set`, which creates or changes a PodNetworking rule.

use berth_proto::v1;
use clap::Args;

use berthctl_common::error::Error;
use berthctl_common::options::change::Change;
use berthctl_common::options::field_mask;
use berthctl_common::output::Document;
use berthctl_common::output::view::pod_networking::DryRun;
use berthctl_common::session::Session;

/// The label that Kubernetes sets on every namespace, with the namespace's name as its value.
const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";

const EXAMPLES: &str = "\
Examples:
  berthctl policy set db --pod-labels app=db --namespace shop --fixed ttl=10m --dry-run
  berthctl policy set db --pod-labels 'app=db,tier in (a,b)' --namespace shop --vswitch pods-h --vswitch pods-i --fixed ttl=10m
  berthctl policy set pay --pod-labels app=pay --vswitch pay-h --security-group sg-0abc --fixed keep
  berthctl policy set batch --namespace-labels team=batch --vswitch pods-big --choice most-free --no-static
  berthctl policy set everybody --match-all --priority -1 --vswitch pods-h --vswitch pods-i

For an existing rule, only the options that you give change. Pass '' to clear a list; an empty selector matches everything. A
rule affects only new pods: running pods keep their addresses.
If several rules match a pod, the highest priority wins, and then the first name in alphabetical order; see
`berthctl policy match`. CNI arguments and the pod annotations berth.io/vswitch and berth.io/static-address override the rule.
Security groups do not judge traffic between pods on shared ENIs of one node; use a NetworkPolicy for that.
Rules need the pods' labels, so they apply only if berth-operator or `berthctl facts report` supplies them.";

/// Create or change a PodNetworking rule, which selects pods by label and sets where their
/// addresses come from
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Set {
    /// The rule's name; the rule is created if it does not exist
    name: String,
    /// Select pods by label, in the syntax of `kubectl --selector`: app=db,tier in (a,b),!legacy
    #[arg(long, value_name = "SELECTOR")]
    pod_labels: Option<String>,
    /// Select namespaces by label, in the same syntax. With --pod-labels, a pod must match both
    /// selectors
    #[arg(long, value_name = "SELECTOR", conflicts_with = "namespaces")]
    namespace_labels: Option<String>,
    /// Select a namespace by name; may be repeated
    #[arg(long = "namespace", value_name = "NAME")]
    namespaces: Vec<String>,
    /// Select all pods in all namespaces; required if no selector narrows the rule
    #[arg(long, conflicts_with_all = ["pod_labels", "namespace_labels", "namespaces"])]
    match_all: bool,
    /// If several rules match a pod, the highest priority wins; may be negative [default: 0]
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    priority: Option<i32>,
    /// A vSwitch to take addresses from; may be repeated. Give at least one for each zone where the
    /// pods run. On a cloud, if no node pool lists the vSwitch, other pods cannot use it [default:
    /// any vSwitch in the node's zone]
    #[arg(long = "vswitch", value_name = "NAME")]
    vswitches: Vec<String>,
    /// How to choose among a zone's vSwitches: in the given order, at random, or the one with the
    /// most free addresses [default: ordered]
    #[arg(long, value_parser = ["ordered", "random", "most-free"])]
    choice: Option<String>,
    /// A security group for the pods' ENIs; may be repeated. A pod gets its own ENI with these
    /// groups: an exclusive ENI or a trunk member. On a node with shared ENIs, it shares an ENI
    /// only with pods that have the same vSwitch and groups [default: the groups of the node's
    /// pool]
    #[arg(long = "security-group", value_name = "ID")]
    security_groups: Vec<String>,
    /// The kind of ENI for the pods: "default" follows the node's pool, "eni" is a dedicated ENI on
    /// an exclusive node, and "trunk" is a member ENI of the node's trunk [default: default]
    #[arg(long, value_parser = ["default", "eni", "trunk"])]
    eni_type: Option<String>,
    /// Give the pods static addresses, and set when they are released: "keep" (or "never"),
    /// "delete" (when the pod is deleted) or "ttl=10m" (that long after the deletion). "none" turns
    /// this off
    #[arg(long, value_name = "RELEASE", conflicts_with = "no_static")]
    fixed: Option<String>,
    /// Forbid static addresses; a pod that requests one is refused
    #[arg(long)]
    no_static: bool,
    /// Show how many pods the rule would apply to, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    change: Change,
}

// === impl Set ===

impl Set {
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let is_dry_run = self.dry_run;
        let request = self.to_wire();
        let made = session.client().set_pod_networking(request).await?;
        Ok(if is_dry_run {
            Box::new(DryRun(made))
        } else {
            Box::new(made)
        })
    }

    fn to_wire(&self) -> v1::SetPodNetworkingRequest {
        let by_name = (!self.namespaces.is_empty())
            .then(|| format!("{NAMESPACE_NAME} in ({})", self.namespaces.join(",")));
        let release = self.fixed.as_deref().filter(|release| *release != "none");
        let allocation_type = match (release, self.no_static) {
            (Some(_), _) => "fixed",
            (None, true) => "elastic-only",
            (None, false) => "elastic",
        };
        let is_kept = self.fixed.is_some() || self.no_static;
        let namespaces = by_name.is_some() || self.namespace_labels.is_some();
        let selects = self.match_all || self.pod_labels.is_some() || namespaces;
        let named = field_mask::from_flags([
            ("priority", self.priority.is_some()),
            ("pod_selector", self.match_all || self.pod_labels.is_some()),
            ("namespace_selector", self.match_all || namespaces),
            ("match_all", selects),
            ("vswitches", !self.vswitches.is_empty()),
            ("choice", self.choice.is_some()),
            ("security_groups", !self.security_groups.is_empty()),
            ("eni_type", self.eni_type.is_some()),
            ("allocation_type", is_kept),
            ("release", is_kept),
        ]);
        v1::SetPodNetworkingRequest {
            change: Some(self.change.to_wire()),
            name: self.name.clone(),
            priority: self.priority.unwrap_or(0),
            pod_selector: self.pod_labels.clone(),
            namespace_selector: by_name.or_else(|| self.namespace_labels.clone()),
            match_all: self.match_all,
            vswitches: field_mask::without_empty(self.vswitches.clone()),
            choice: self.choice.clone().unwrap_or_default(),
            security_groups: field_mask::without_empty(self.security_groups.clone()),
            eni_type: self.eni_type.clone().unwrap_or_default(),
            allocation_type: allocation_type.to_owned(),
            release: release.unwrap_or_default().to_owned(),
            dry_run: self.dry_run,
            update_mask: named,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::commands::policy::Command;
    use crate::commands::{Arguments, Noun};

    fn said(line: &str) -> berth_proto::v1::SetPodNetworkingRequest {
        let arguments = Arguments::try_parse_from(line.split(' ')).expect(line);
        match arguments.noun {
            Noun::Policy(Command::Set(set)) => set.to_wire(),
            other => panic!("{other:?}"),
        }
    }

    /// Promise: a selector that is not said is absent, one that is empty is not; names of namespaces become one, a priority may be
    /// negative, and only what is said is set.
    #[test]
    fn what_is_said_is_asked_for() {
        let asked = said("berthctl policy set db --namespace shop --namespace web --priority -5");
        let by_name = "kubernetes.io/metadata.name in (shop,web)";
        assert_eq!(asked.namespace_selector.as_deref(), Some(by_name));
        assert_eq!((asked.pod_selector, asked.priority), (None, -5));
        assert_eq!(asked.allocation_type, "elastic");
        let asked = said("berthctl policy set db --pod-labels= --fixed ttl=10m");
        assert_eq!(asked.pod_selector.as_deref(), Some(""));
        assert_eq!(
            (asked.allocation_type.as_str(), asked.release.as_str()),
            ("fixed", "ttl=10m")
        );
        let named = |line: &str| said(line).update_mask.expect("a mask").paths;
        assert_eq!(named("berthctl policy set db --priority 5"), ["priority"]);
        let asked = named("berthctl policy set db --pod-labels a=b --fixed none");
        let fields = ["pod_selector", "match_all", "allocation_type", "release"];
        assert_eq!(asked, fields);
        let both = "berthctl policy set db --match-all --pod-labels a=b";
        assert!(Arguments::try_parse_from(both.split(' ')).is_err());
    }
}
