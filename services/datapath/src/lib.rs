//! The node's data path: everything that Berth puts into a node's kernel to carry pods' packets, or to stop them.
//!
//! Knows nothing of CNI, gRPC or who may have which address. Read `OVERVIEW.md` first.

pub mod announce;
mod attachment;
mod bridged;
pub mod cleanup;
mod cluster;
mod detour;
pub mod echo;
pub mod egress;
mod encoded;
mod eni_marks;
mod error;
mod fast_path;
mod fence;
mod firewall;
mod foreign_rules;
mod kernel;
mod limits;
mod links;
mod masquerade;
mod netfilter;
mod networks;
mod node;
mod outside;
mod overlay;
mod own_source;
mod plan;
mod policy;
mod ranges;
mod records;
pub mod route_export;
mod service_source;
pub mod services;
mod settings;
pub mod speakers;
mod steering;
mod survey;
mod uplink;

pub use attachment::{Address, Attachment, HostPort, Mac, Mode, Owner, Request, Route, Transport};
pub use attachment::{GATEWAY_IPV4, NODE_LOCAL_DNS, node_hop};
pub use cluster::{Changes, ClusterState, Location, NodeId, Peer, Problem};
pub use encoded::Encoded;
pub use error::Error;
pub use fast_path::{
    HOOK_PODS_AFTER, describe as describe_fast_path, remove as remove_fast_path, verdicts,
};
pub use fence::{Fence, ProxyFence, Side};
pub use firewall::Firewall;
pub use foreign_rules::{Bypass, RuleMonitor, Unproven};
pub use kernel::bpf::take_refused_entries;
pub use kernel::{ChangedLinks, DEVICE, EniMonitor, LinkWatch, Namespace, RoutingMonitor, Wiring};
pub use limits::{Limit, Source, Traffic};
pub use networks::NodeNetworks;
pub use node::{
    ClusterSubnets, Held, Node, PodLink, Shaping, pod_links, remove_terways_rules, terway_veths,
};
pub use outside::{Announce, Outside};
pub use overlay::{Overlay, Path};
pub use own_source::{OwnSources, SourceWatch};
pub use policy::denials::Denials;
pub use ranges::PodRanges;
pub use records::Records;
pub use settings::{OverlaySettings, PolicyMode, Settings};
pub use steering::{FastTraffic, Steering};
pub use uplink::Uplink;

#[cfg(test)]
mod tests;
