//! The operator between Kubernetes and Berth.

mod berth;
mod certificates;
mod claims;
mod events;
mod facts;
mod former_holders;
mod leader;
mod mounts;
mod rights;
mod workloads;
