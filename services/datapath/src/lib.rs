//! The node's data path: everything that Berth installs in a node's kernel to carry or block pod
//! traffic.
//!
//! This crate knows nothing of CNI, gRPC or how addresses are allocated. Read `OVERVIEW.md` first.

// The crate's layers, from lowest to highest. Each layer uses only the layers listed before it.
mod model;

mod kernel;

mod host;

mod pods;

mod features;

mod node;

pub mod cleanup;

pub use features::counter::CountedFlow;
pub use features::fast_path::foreign_rules::{Bypass, Prover, Unproven};
pub use features::fast_path::limits::{Limit, Source, Traffic};
pub use features::fast_path::steering::{FastTraffic, Steering};
pub use features::fast_path::{
    HOOK_PODS_AFTER, Tracker, describe as describe_fast_path, remove as remove_fast_path, resample,
    serve_handovers, verdicts,
};
pub use features::fence::{Fence, ProxyFence, Side};
pub use features::guard::remove as remove_guards;
pub use features::overlay::{Overlay, Path};
pub use features::own_source::{OwnSources, SourceWatch};
pub use features::policy::denials::{Denials, DeniedPackets};
pub use features::policy::remove as remove_policies;
pub use features::reverse_path::ReversePathFilters;
pub use features::{
    announce, clashes, echo, egress_claim, firewall, flows, nat_bypass, route_export, services,
    source_routes, speakers,
};
pub use host::Host;
pub use host::in_use::visit_ranges_in_use;
pub use host::monitor::Topic;
pub use host::networks::NodeNetworks;
pub use host::pace::Pace;
pub use host::uplink::Uplink;
pub use kernel::bpf::take_refused_entries;
pub use kernel::{ChangedLinks, DEVICE, HostChanges, Namespace, Wiring};
pub use model::attachment::{
    Address, Attachment, HostPort, Mac, Mode, Owner, Request, Route, Transport,
};
pub use model::attachment::{GATEWAY_IPV4, NODE_LOCAL_DNS, gateway_for};
pub use model::cluster::{Changes, ClusterState, Location, NodeId, Peer, Problem};
pub use model::egress_claim::{EgressClaim, EgressPorts, OpenPorts};
pub use model::encoded::Encoded;
pub use model::error::Error;
pub use model::kernel_feature::KernelFeature;
pub use model::outside::{Announce, Outside};
pub use model::records::Records;
pub use model::settings::{OverlaySettings, PolicyMode, Settings};
pub use node::{
    ClusterSubnets, HeldAttachments, Node, PodLink, Shaping, pod_links, remove_terways_rules,
    terway_veths,
};
pub use pods::egress_nat::EgressNat;
pub use pods::preflight::FirstPod;
pub use pods::ranges::PodRanges;

#[cfg(test)]
mod tests;
