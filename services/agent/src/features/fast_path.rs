//! DataPath V2's forwarding: it follows other programs' links, routes and rules, and shows or removes what is in the kernel.

use std::path::Path;
use std::time::Duration;

use berth_datapath::{Error, HOOK_PODS_AFTER, Node, Problem, Prover, Topic, Tracker};
use tokio::time::sleep;
use tracing::warn;

use super::health::limits;
use super::{Feature, Parts};
use crate::kernel::links::Links;
use crate::runner::{Cause, Reconciler, Signal, Triggers};

/// The kernel announces no change of iptables-legacy or of an ipset.
const PROVE_EVERY: Duration = Duration::from_secs(2);
const TRACK_EVERY: Duration = Duration::from_secs(1);

pub(super) const FEATURE: Feature = Feature {
    reconcilers: |parts| {
        let mut all: Vec<Box<dyn Reconciler>> = vec![Box::new(Hooks {
            parts,
            reported: None,
        })];
        let bpf_dir = parts.cluster.settings.bpf_dir.as_ref();
        if let Some(bpf_dir) = bpf_dir.filter(|_| parts.links.summary().has_fast_path) {
            all.push(Box::new(Connections(parts.links, Tracker::new(bpf_dir))));
            hook_soon(parts.links);
            all.push(Box::new(Steering(parts)));
            all.push(Box::new(Proof(parts, Prover::default())));
        }
        all
    },
    // The programs must go as soon as the agent has, so the clean-up begins with them.
    remove: || Ok(()),
};

/// Obeys a new qdisc, filter or setting of a link at once, and reports whatever limits the fast path.
struct Hooks {
    parts: &'static Parts,
    reported: Option<Problem>,
}

/// Obeys routes, routing rules and IPsec policies. The kernel does not announce the routes that go with their link, so it also polls.
struct Steering(&'static Parts);

/// Obeys other programs' netfilter rules.
struct Proof(&'static Parts, Prover);

/// Keeps conntrack's entries for the fast connections.
struct Connections(&'static Links, Tracker);

impl Reconciler for Connections {
    fn task(&self) -> &'static str {
        "tell conntrack of DataPath V2's connections, which needs the kernel module nf_conntrack_netlink and room below nf_conntrack_max"
    }

    fn reconcile(&mut self, _: &Cause) -> Result<Vec<Problem>, Error> {
        let Self(links, tracker) = self;
        // Under the node's lock, so that no adoption undoes a change of a pod's path.
        let served = links.read(Node::serve_handovers);
        tracker.track().and(served).map(|()| Vec::new())
    }

    fn interval(&self) -> Option<Duration> {
        Some(TRACK_EVERY)
    }
}

impl Reconciler for Hooks {
    fn task(&self) -> &'static str {
        "adapt DataPath V2 to the node's interfaces"
    }

    fn triggers(&self) -> Triggers {
        Triggers::default()
            .on(Signal::Pods, self.parts.links.changed())
            .on_host(Topic::Links)
    }

    fn is_concerned(&mut self, cause: &Cause) -> bool {
        let links = self.parts.links.summary();
        match cause {
            Cause::Host(changes) => links.has_fast_path && !changes.settings.is_empty(),
            _ => links.fast_path_problem != self.reported,
        }
    }

    fn reconcile(&mut self, cause: &Cause) -> Result<Vec<Problem>, Error> {
        let links = self.parts.links;
        if let Cause::Host(changes) = cause {
            links.change(|node| node.observe_links(&changes.settings))?;
        }
        self.reported = links.summary().fast_path_problem;
        Ok(limits::as_notes_if(
            self.parts.is_auto,
            Vec::from_iter(self.reported.clone()),
        ))
    }

    /// The upkeep looks at all links.
    fn interval(&self) -> Option<Duration> {
        None
    }
}

impl Reconciler for Steering {
    fn task(&self) -> &'static str {
        "adapt DataPath V2 to the node's routing"
    }

    fn triggers(&self) -> Triggers {
        Triggers::default().on_host(Topic::Routing)
    }

    fn reconcile(&mut self, _: &Cause) -> Result<Vec<Problem>, Error> {
        let links = self.0.links;
        let traffic = links.read(Node::fast_traffic);
        let found = traffic.steering();
        links.change(|node| node.set_steering(&traffic, found))?;
        Ok(Vec::new())
    }
}

impl Reconciler for Proof {
    fn task(&self) -> &'static str {
        "adapt DataPath V2 to the node's firewall rules"
    }

    fn triggers(&self) -> Triggers {
        Triggers::default()
            .on(Signal::Pods, self.0.links.changed())
            .on_host(Topic::Rules)
    }

    fn is_concerned(&mut self, cause: &Cause) -> bool {
        matches!(cause, Cause::Host(_)) || self.0.links.summary().needs_proof
    }

    fn reconcile(&mut self, _: &Cause) -> Result<Vec<Problem>, Error> {
        let Self(Parts { host, links, .. }, prover) = self;
        let bypass = links.read(Node::bypass);
        let unproven = prover.unproven(host, &bypass);
        links.change(|node| {
            node.set_unproven(bypass, unproven)?;
            if prover.take_change() {
                node.resample()?;
            }
            Ok(Vec::new())
        })
    }

    fn interval(&self) -> Option<Duration> {
        Some(PROVE_EVERY)
    }
}

/// After an ADD, and after the start for the pods that were there. Their packets take the ordinary path until then.
pub fn hook_soon(links: &'static Links) {
    if !links.summary().has_fast_path {
        return;
    }
    tokio::spawn(async move {
        sleep(HOOK_PODS_AFTER).await;
        if let Err(reason) = links.with(Node::hook_new_pods).await {
            warn!(%reason, "cannot enable DataPath V2 for a new pod, which uses ordinary kernel routing for now; retrying");
        }
    });
}

/// `berth-agent inspect`. `limits`: why the node uses less than all of V2.
pub fn inspect(bpf_dir: &Path, limits: &str, lists_all: bool) -> Result<String, Error> {
    let forwarding = match berth_datapath::describe_fast_path(bpf_dir, lists_all) {
        // Forwarding may have fallen back by itself.
        Err(reason) if berth_datapath::services::is_in_use(bpf_dir) => reason.to_string(),
        Err(_) if !limits.is_empty() => return Ok(limits.to_owned()),
        described => described?,
    };
    let services = berth_datapath::services::describe(bpf_dir, lists_all)?;
    let hint = if lists_all {
        ""
    } else {
        "\nTo list every pod, flow and Service, add --all."
    };
    Ok(format!(
        "{limits}{}\n\n{services}{hint}",
        forwarding.trim_end()
    ))
}

/// `berth-agent --remove-data-path`
pub fn remove(bpf_dir: &Path) -> Result<&'static str, Error> {
    Ok(match berth_datapath::remove_fast_path(bpf_dir)? {
        true => "Removed the programs and maps of DataPath V2.",
        false => "Nothing to remove: this node has no programs or maps of DataPath V2.",
    })
}
