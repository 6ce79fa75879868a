//! `berth-cni` as the main plugin: every data path, tested with packets.

mod bad_input;
mod bandwidth;
mod cleanup;
mod debian_kernel;
mod dhcp;
mod enis;
mod fast_path;
mod faults;
mod first_packet;
mod hosts;
mod kube_proxy;
mod life;
mod migration;
mod other_routing;
mod outside;
mod overlay;
mod policy;
mod reach;
mod real_ipvs;
mod restore;
mod rollback;
mod services;
mod small_links;
mod stacked;
mod terway;
mod with_v2;
