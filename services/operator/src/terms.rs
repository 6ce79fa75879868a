//! Enums for the words in Kubernetes' objects that the operator branches on.
//!
//! The operator's own structs deserialize these enums directly. The structs of `k8s-openapi` have
//! strings instead, which `From<&str>` converts.

use k8s_openapi::api::core::v1::Node;
use serde::Deserialize;
use serde::de::value::{Error, StrDeserializer};

/// Defines enums whose variants are spelled as in Kubernetes, unless serde renames them.
macro_rules! terms {
    ($($(#[$doc:meta])* $name:ident { $($(#[$rename:meta])* $variant:ident),+ })+) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
        pub enum $name {
            $($(#[$rename])* $variant,)+
            /// The field is absent, or has a value that the operator does not tell apart.
            #[default]
            #[serde(other)]
            Other,
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                Self::deserialize(StrDeserializer::<Error>::new(text)).unwrap_or_default()
            }
        }
    )+};
}

terms! {
    /// The kind of an object, as a reference to it names it.
    ObjectKind { CronJob, DaemonSet, Installation, Job, Pod, ReplicaSet }
    /// The phase of a Pod, a PersistentVolume, or a KubeVirt migration.
    Phase { Running, Succeeded, Failed, Released }
    /// The type of a condition in an object's status.
    ConditionType { Ready, PodScheduled, Complete, Failed, Approved, Denied }
    /// The status of a condition.
    ConditionStatus { True, False, Unknown }
    /// The type of a Node's address.
    NodeAddressType {
        #[serde(rename = "InternalIP")] Internal,
        #[serde(rename = "ExternalIP")] External
    }
    /// The type of an EndpointSlice's addresses.
    AddressType { IPv4, IPv6 }
    /// How a Service keeps a client with one endpoint.
    SessionAffinity { #[serde(rename = "ClientIP")] ClientIp }
    /// Which of a Service's endpoints a node may use.
    TrafficPolicy { Local }
    /// How a load balancer delivers its traffic.
    IpMode { Proxy }
    /// When a container is restarted.
    RestartPolicy { Always }
    /// How a Deployment replaces its pods.
    StrategyType { Recreate }
    /// The operator of a toleration, or of a requirement in a node selector.
    Comparison { In, NotIn, Exists, DoesNotExist, Gt, Lt }
    /// A taint's effect on pods that do not tolerate it.
    TaintEffect { PreferNoSchedule }
    /// A webhook's setting that says whether a request goes ahead if the call to the webhook fails.
    FailurePolicy { Ignore }
    /// A cause that the API server gives for refusing a request.
    RefusalCause { NamespaceTerminating }
}

impl Phase {
    /// Converts an optional `phase` field.
    pub fn of(field: Option<&str>) -> Self {
        field.unwrap_or_default().into()
    }

    /// Returns true if the pod or migration has ended for good.
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed)
    }
}

/// Returns the status of the node's `Ready` condition, or `None` if it has no such condition yet.
pub fn readiness(node: &Node) -> Option<ConditionStatus> {
    let mut conditions = node.status.as_ref()?.conditions.iter().flatten();
    let ready =
        conditions.find(|condition| ConditionType::Ready == condition.type_.as_str().into())?;
    Some(ready.status.as_str().into())
}

#[cfg(test)]
mod tests {
    use super::{NodeAddressType, Phase};

    /// Promise: a word of a later Kubernetes release does not make an object unreadable.
    #[test]
    fn an_unknown_word_is_other() {
        let phases: Vec<Phase> = serde_json::from_str(r#"["Failed", "New", ""]"#).expect("read");
        assert_eq!(phases, [Phase::Failed, Phase::Other, Phase::Other]);
        assert_eq!(NodeAddressType::Internal, "InternalIP".into());
        assert_eq!(NodeAddressType::Other, "Internal".into());
    }
}
