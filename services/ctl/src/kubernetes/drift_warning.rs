//! Warns the user if the operator will undo the change that a command is about to make. That
//! happens if a Kubernetes object or a Helm value declares the same setting.

use berth_conventions::annotations::PAUSED;
use berth_conventions::output::note;
use clap::ArgMatches;
use clap::parser::ValueSource;
use serde_json::Value;

use berthctl_common::connection::Connection;
use berthctl_common::kubernetes::json::items;
use berthctl_common::kubernetes::kubectl::Kubectl;

/// The kinds of Berth's Kubernetes objects.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    VSwitch,
    BgpPeer,
    NodePool,
    PodNetworking,
    IpClaim,
    IpClaimTemplate,
    IpQuota,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Self::VSwitch => "VSwitch",
            Self::BgpPeer => "BGPPeer",
            Self::NodePool => "NodePool",
            Self::PodNetworking => "PodNetworking",
            Self::IpClaim => "IPClaim",
            Self::IpClaimTemplate => "IPClaimTemplate",
            Self::IpQuota => "IPQuota",
        }
    }
}

/// The kind of change that a berthctl command makes to a vSwitch, a claim or another record.
#[derive(Clone, Copy, PartialEq)]
enum Action {
    Set,
    Extend,
    Transfer,
    Delete,
}

/// Lists each command that changes a setting, with the kind of Kubernetes object that may declare
/// that setting, and the command's effect.
const CHANGES: &[(&str, Kind, Action)] = &[
    ("vswitch set", Kind::VSwitch, Action::Set),
    ("vswitch delete", Kind::VSwitch, Action::Delete),
    ("bgp set", Kind::BgpPeer, Action::Set),
    ("bgp delete", Kind::BgpPeer, Action::Delete),
    ("pool set", Kind::NodePool, Action::Set),
    ("pool delete", Kind::NodePool, Action::Delete),
    ("policy set", Kind::PodNetworking, Action::Set),
    ("policy delete", Kind::PodNetworking, Action::Delete),
    ("claim set", Kind::IpClaim, Action::Set),
    ("claim extend", Kind::IpClaim, Action::Extend),
    ("claim transfer", Kind::IpClaim, Action::Transfer),
    ("claim delete", Kind::IpClaim, Action::Delete),
    ("claim template set", Kind::IpClaimTemplate, Action::Set),
    (
        "claim template delete",
        Kind::IpClaimTemplate,
        Action::Delete,
    ),
    ("quota set", Kind::IpQuota, Action::Set),
    ("quota delete", Kind::IpQuota, Action::Delete),
];

/// Pairs each option of `vswitch set` with the corresponding field of the VSwitch object. The
/// operator only undoes changes to fields that the object sets.
const VSWITCH_FIELDS: &[(&str, &str)] = &[
    ("cidr", "cidr"),
    ("gateway", "gateway"),
    ("ipv6_cidr", "ipv6Cidr"),
    ("ipv6_gateway", "ipv6Gateway"),
    ("exclusions", "exclude"),
    ("add_exclusions", "exclude"),
    ("remove_exclusions", "exclude"),
    ("cooling", "cooling"),
    ("fencing", "fencing"),
    ("namespaces", "namespaces"),
    ("masquerade", "masquerade"),
    ("masquerade_exempt", "masqueradeExempt"),
    ("announce", "announce"),
    ("interface", "interface"),
    ("routers", "routers"),
];

/// A berthctl command that changes a setting which a Kubernetes object may declare.
struct Change<'a> {
    kind: Kind,
    action: Action,
    options: &'a ArgMatches,
}

/// Prints a warning to stderr if the operator will undo this command's change.
///
/// We only look for Kubernetes objects if the user reaches the servers through `berthctl login` or
/// a port-forward. Otherwise kubectl might point at a different cluster than berthctl does.
pub fn warn(matches: &ArgMatches, connection: &Connection) {
    let by_login = connection.to_context().is_encrypted() && connection.tls.tls_ca.is_none();
    let by_kubernetes = by_login || !connection.tunnels.is_empty();
    let Some(change) = Change::from_matches(matches).filter(|_| by_kubernetes) else {
        return;
    };
    let kind = format!("{}.berth.io", change.kind.name().to_lowercase());
    let list = ["get", &kind, "--all-namespaces", "--request-timeout=5s"];
    let warning = match Kubectl::new(None).json(&list) {
        Ok(list) => items(&list["items"]).find_map(|object| change.warning(object)),
        Err(error) => Some(format!(
            "cannot check whether a Kubernetes {} object manages this setting ({}); if one does, berth-operator will undo the change",
            change.kind.name(),
            error.to_full_message()
        )),
    };
    if let Some(warning) = warning {
        note(&format!("berthctl: warning: {warning}"));
    }
}

impl<'a> Change<'a> {
    fn from_matches(matches: &'a ArgMatches) -> Option<Self> {
        let mut words = Vec::new();
        let mut options = matches;
        while let Some((word, inner)) = options.subcommand() {
            words.push(word);
            options = inner;
        }
        let command = words.join(" ");
        let &(_, kind, action) = CHANGES.iter().find(|(known, ..)| *known == command)?;
        let change = Self {
            kind,
            action,
            options,
        };
        // The operator never reverts a claim's description, because an IPClaim object does not
        // declare one. So `claim set` needs a warning only if it changes egress settings.
        let is_only_description =
            kind == Kind::IpClaim && action == Action::Set && !change.has("egress");
        (!change.has("dry_run") && !is_only_description).then_some(change)
    }

    fn has(&self, option: &str) -> bool {
        self.options.ids().any(|id| id == option)
            && self.options.value_source(option) == Some(ValueSource::CommandLine)
    }

    /// Returns the warning if the operator will undo the change because of `object`, and `None`
    /// otherwise.
    fn warning(&self, object: &Value) -> Option<String> {
        let kind = self.kind.name();
        let metadata = &object["metadata"];
        let paused = metadata["annotations"][PAUSED].as_str();
        if paused.is_some_and(|value| !value.trim().eq_ignore_ascii_case("false"))
            || !self.is_about(object)
        {
            return None;
        }
        let what = match (self.kind, self.action) {
            (Kind::VSwitch, Action::Set) => {
                let is_undone = |(option, field): &&(&str, &str)| {
                    self.has(option) && !object["spec"][*field].is_null()
                };
                format!("its {}", VSWITCH_FIELDS.iter().find(is_undone)?.1)
            }
            _ => "it".to_owned(),
        };
        let name = metadata["name"].as_str()?;
        let namespace = metadata["namespace"]
            .as_str()
            .map_or_else(String::new, |name| format!(" --namespace {name}"));
        let target = format!("{}.berth.io {name}{namespace}", kind.to_lowercase());
        let verb = if self.action == Action::Delete {
            "delete"
        } else {
            "edit"
        };
        let is_charts = metadata["labels"]["app.kubernetes.io/managed-by"] == "berth-operator";
        let instead = if self.kind == Kind::VSwitch && is_charts {
            format!(
                "If it comes from the Helm value `subnets`, change the entry {name} there and run `helm upgrade`; otherwise run \
                 `kubectl {verb} {target}`"
            )
        } else {
            format!("Run `kubectl {verb} {target}` instead")
        };
        Some(format!(
            "the operator will undo this change within seconds, because the {kind} object {name} declares {what}. {instead}. In an \
             emergency, pause the object: `kubectl annotate {target} {PAUSED}=true`"
        ))
    }

    /// Returns true if the command changes the ledger entry that the operator creates from the
    /// Kubernetes `object`. Such an entry is a vSwitch or a claim, for example.
    fn is_about(&self, object: &Value) -> bool {
        let text = |value: &'_ Value| value.as_str().unwrap_or_default().to_owned();
        let name = text(&object["metadata"]["name"]);
        let namespace = text(&object["metadata"]["namespace"]);
        if berth_conventions::generated_claim::id(&name).is_some() {
            return false;
        }
        let spec = &object["spec"];
        let pod = spec["pod"].as_str().unwrap_or(&name);
        let row = match (
            self.kind,
            text(&spec["key"]).as_str(),
            text(&spec["interface"]).as_str(),
        ) {
            (Kind::IpClaim, ..) if spec["egress"].is_object() => {
                format!("{namespace}/egress={name}")
            }
            (Kind::IpClaim, "", "" | "eth0") => format!("{namespace}/{pod}"),
            (Kind::IpClaim, "", interface) => format!("{namespace}/{pod}@{interface}"),
            (Kind::IpClaim, key, _) => format!("{namespace}/key={key}"),
            (Kind::IpClaimTemplate, ..) => format!("{namespace}/{name}"),
            (Kind::IpQuota, ..) => namespace,
            _ => name.clone(),
        };
        let option = if self.kind == Kind::IpQuota {
            "namespace"
        } else {
            "name"
        };
        let named = self
            .options
            .try_get_raw(option)
            .ok()
            .flatten()
            .into_iter()
            .flatten();
        // Also match by suffix, because the name on the command line may start with a cluster name.
        named
            .filter_map(|named| named.to_str())
            .any(|named| named == row || named.ends_with(&format!("/{row}")))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::Change;

    fn warning(line: &str, object: &Value) -> String {
        let words = ["berthctl"].into_iter().chain(line.split(' '));
        let matches = crate::commands::command().get_matches_from(words);
        Change::from_matches(&matches)
            .and_then(|change| change.warning(object))
            .unwrap_or_default()
    }

    /// Promise: a change of what an object declares gets a warning that names its owner; what the operator leaves alone gets none.
    #[test]
    fn only_what_will_be_undone_is_warned_of() {
        let mut pods = json!({"metadata": {"name": "pods"}, "spec": {"cidr": "10.0.0.0/24"}});
        let widen = "subnet set pods --cidr 10.0.0.0/23";
        assert!(warning(widen, &pods).contains("`kubectl edit vswitch.berth.io pods` instead"));
        assert!(warning("vswitch delete pods", &pods).contains("kubectl delete"));
        for line in [
            "vswitch set pods --cooling 1min",
            "vswitch delete other",
            "vswitch show pods",
        ] {
            assert_eq!(warning(line, &pods), "", "{line}");
        }
        pods["metadata"]["labels"] = json!({"app.kubernetes.io/managed-by": "berth-operator"});
        assert!(warning(widen, &pods).contains("Helm value `subnets`"));
        pods["metadata"]["annotations"] = json!({"berth.io/paused": "true"});
        assert_eq!(warning(widen, &pods), "");

        let claim =
            json!({"metadata": {"name": "db", "namespace": "shop"}, "spec": {"pod": "db-0"}});
        assert!(warning("claim delete default/shop/db-0", &claim).contains("db --namespace shop"));
        assert_eq!(warning("claim delete bank/db-0", &claim), "");

        let egress =
            json!({"metadata": {"name": "out", "namespace": "shop"}, "spec": {"egress": {}}});
        for (line, is_undone) in [
            ("claim set shop/egress=out --except 10.0.0.1", true),
            ("claim set shop/egress=out --all-pods", true),
            ("claim delete shop/egress=out", true),
            ("claim set shop/egress=out --description partner", false),
            ("claim set shop/egress=other --all-pods", false),
            ("claim delete shop/out", false),
        ] {
            assert_eq!(!warning(line, &egress).is_empty(), is_undone, "{line}");
        }
    }
}
