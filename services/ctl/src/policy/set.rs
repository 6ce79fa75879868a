//! `berthctl policy set`

use berth_proto::v1;
use clap::Args;

use crate::change::Change;
use crate::error::Error;
use crate::mask;
use crate::output::Document;
use crate::session::Session;
use crate::view::pod_networking::Tried;

/// The label that Kubernetes gives every namespace.
const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";

const EXAMPLES: &str = "\
Examples:
  berthctl policy set db --pod-labels app=db --namespace shop --fixed ttl=10m --dry-run
  berthctl policy set db --pod-labels 'app=db,tier in (a,b)' --namespace shop --vswitch pods-h --vswitch pods-i --fixed ttl=10m
  berthctl policy set batch --namespace-labels team=batch --vswitch pods-big --choice most-free --no-static
  berthctl policy set everybody --match-all --priority -1 --vswitch pods-h --vswitch pods-i

Of a known rule what is not named stays; '' empties a list, a selector that is '' selects all. It is for pods that come; who has an address keeps it.
Of several rules that select a pod the one with the highest priority applies, of equals the one whose name comes first:
see `berthctl policy match`. What CNI arguments or the pod's annotations berth.io/vswitch and berth.io/static-address say
counts before the rule. Pods are known by their labels: without an operator or `berthctl facts report` no rule applies.";

/// Make a rule for pods, or change one
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct Set {
    /// Its name; an unknown one makes a rule
    pub name: String,
    /// The pods' labels, as `kubectl --selector` takes them: app=db,tier in (a,b),!legacy
    #[arg(long, value_name = "SELECTOR")]
    pub pod_labels: Option<String>,
    /// The labels of the pods' namespaces, likewise; with --pod-labels both have to match
    #[arg(long, value_name = "SELECTOR", conflicts_with = "namespaces")]
    pub namespace_labels: Option<String>,
    /// A namespace by its name; may be repeated
    #[arg(long = "namespace", value_name = "NAME")]
    pub namespaces: Vec<String>,
    /// Every pod of every namespace: has to be said where no selector leaves some out
    #[arg(long, conflicts_with_all = ["pod_labels", "namespace_labels", "namespaces"])]
    pub match_all: bool,
    /// Of several rules the one with the highest applies; may be negative [default: 0]
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    pub priority: Option<i32>,
    /// A vSwitch that addresses come from; repeat it for more, one at least in each zone with such pods [default: any of the node's zone]
    #[arg(long = "vswitch", value_name = "NAME")]
    pub vswitches: Vec<String>,
    /// Which vSwitch of a zone is taken: in the order given, any, or the one with most free addresses [default: ordered]
    #[arg(long, value_parser = ["ordered", "random", "most-free"])]
    pub choice: Option<String>,
    /// The security groups of the pods' interfaces; may be repeated. A node whose pool has others is refused [default: the pool's]
    #[arg(long = "security-group", value_name = "ID")]
    pub security_groups: Vec<String>,
    /// The pods' interfaces: what the node has, or one of their own (exclusive nodes), or a trunk's member [default: default]
    #[arg(long, value_parser = ["default", "eni", "trunk"])]
    pub eni_type: Option<String>,
    /// Pods keep their addresses: for ever ("never" given back), until the pod is deleted ("delete"), or so long after it ("ttl=10m"); "none" = they
    /// do not
    #[arg(long, value_name = "RELEASE", conflicts_with = "no_static")]
    pub fixed: Option<String>,
    /// Pods may have no static address: who asks for one is refused
    #[arg(long)]
    pub no_static: bool,
    /// Change nothing, and show how many pods it would reach
    #[arg(long)]
    pub dry_run: bool,
    /// Why, and the request id.
    #[command(flatten)]
    pub change: Change,
}

// === impl Set ===

impl Set {
    /// Asks the leader, and shows the rule.
    pub async fn run(self, session: &Session) -> Result<Box<dyn Document>, Error> {
        let is_tried = self.dry_run;
        let request = self.to_wire();
        let known = session
            .client()
            .get_pod_networking(v1::GetPodNetworkingRequest {
                name: request.name.clone(),
                stale: false,
            });
        if known.await.is_ok() {
            session.check_masks().await?;
        }
        let made = session.client().set_pod_networking(request).await?;
        Ok(match is_tried {
            true => Box::new(Tried(made)),
            false => Box::new(made),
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
        let named = mask::of([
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
            vswitches: mask::listed(self.vswitches.clone()),
            choice: self.choice.clone().unwrap_or_default(),
            security_groups: mask::listed(self.security_groups.clone()),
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

    use crate::arguments::{Arguments, Noun};
    use crate::policy::Command;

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
