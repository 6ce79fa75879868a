//! The data path's features, one module each. A feature's module computes the desired kernel state,
//! repairs differences, reports problems, and can remove the feature from the node.

pub mod announce;
pub mod clashes;
pub mod counter;
pub mod echo;
pub mod egress_claim;
pub mod fast_path;
pub mod fence;
pub mod firewall;
pub mod flows;
pub mod guard;
pub mod nat_bypass;
pub mod overlay;
pub mod own_source;
pub mod policy;
pub mod reverse_path;
pub mod route_export;
pub mod services;
pub mod source_routes;
pub mod speakers;
