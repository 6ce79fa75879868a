//! The chart and Berth's custom resources on Kubernetes' own API server. Needs `helm`, `kubectl`, `etcd`, `kube-apiserver` and `kube-scheduler`.

mod applied;
mod chart;
mod deleted;
mod egress;
mod failover;
mod generated;
mod import;
mod leftovers;
mod network;
mod outside;
mod policies;
mod queue;
mod races;
mod reset;
mod rollback;
mod rollout;
mod scheduling;
mod services;
mod shared;
mod tenants;
mod terway;
mod values;
mod vms;
mod webhooks;
mod workloads;
mod world;
