//! The kernel state that every pod needs: its interfaces, routes and routing rules, and the
//! nftables table `inet berth`.

pub mod detour;
pub mod egress_nat;
pub mod eni_marks;
pub mod links;
pub mod masquerade;
pub mod netfilter;
pub mod peer_source;
pub mod plan;
pub mod preflight;
pub mod ranges;
pub mod service_source;
pub mod sources;
pub mod survey;
