//! What keeps the translation of Services right between the stream's updates.

use std::time::Duration;

use berth_datapath::services::{self, Diversions, Resets, Services};
use berth_datapath::{Error, Problem, Topic};
use tracing::info;

use crate::features::health::limits;
use crate::features::{Feature, Parts};
use crate::runner::{Cause, Reconciler, Signal, Triggers, USUAL_INTERVAL};
use crate::watch::CURRENT_FOR_MS;

const LOOK_EVERY: Duration = Duration::from_secs(1);
const RESET_EVERY: Duration = Duration::from_millis(200);

pub(in crate::features) const FEATURE: Feature = Feature {
    reconcilers: |parts| match &parts.services.kernel {
        Some(kernel) => vec![
            Box::new(Upkeep { parts, kernel }),
            Box::new(KubeProxy {
                kernel,
                has_expired: false,
            }),
            Box::new(NodeRules(kernel, Diversions::default())),
            Box::new(PodRules(kernel)),
            Box::new(UdpSockets {
                parts,
                kernel,
                looks_again: false,
            }),
            Box::new(TcpResets {
                parts,
                kernel,
                resets: Resets::default(),
            }),
        ],
        None if parts.services.fallback.is_some() => vec![Box::new(Fallback(parts))],
        None => Vec::new(),
    },
    // The programs go with those of the fast path.
    remove: || Ok(()),
};

/// Reports why Services are not translated at all.
struct Fallback(&'static Parts);

/// Forgets deleted pods, and writes what did not fit.
struct Upkeep {
    parts: &'static Parts,
    kernel: &'static Services,
}

/// Tells the programs whether kube-proxy can take over, and logs who has the Services.
struct KubeProxy {
    kernel: &'static Services,
    has_expired: bool,
}

/// Leaves the calls to kube-proxy that the node's other rules name.
struct NodeRules(&'static Services, Diversions);

/// Leaves the pods to kube-proxy that get rules or routes of their own.
struct PodRules(&'static Services);

/// Disconnects UDP sockets from backends that have left.
struct UdpSockets {
    parts: &'static Parts,
    kernel: &'static Services,
    /// It looks a second time after each change, for a `connect` that had just chosen the old backend.
    looks_again: bool,
}

/// Resets TCP connections to backends that are gone.
struct TcpResets {
    parts: &'static Parts,
    kernel: &'static Services,
    resets: Resets,
}

impl Reconciler for Fallback {
    fn task(&self) -> &'static str {
        "look for kube-proxy"
    }

    fn reconcile(&mut self, _: &Cause) -> Result<Vec<Problem>, Error> {
        let parts = self.0;
        let is_taken_over = parts.is_auto && services::has_kube_proxy(parts.host).unwrap_or(false);
        Ok(limits::as_notes_if(
            is_taken_over,
            Vec::from_iter(parts.services.fallback.clone()),
        ))
    }
}

impl Reconciler for Upkeep {
    fn task(&self) -> &'static str {
        "enable DataPath V2's Service load balancing for some pods, which use kube-proxy for now"
    }

    fn reconcile(&mut self, _: &Cause) -> Result<Vec<Problem>, Error> {
        let Self { parts, kernel } = *self;
        let freshness = super::freshness(parts.services);
        // Under the links' lock, so that an older list never replaces a newer one.
        let listed = parts
            .links
            .read(|node| kernel.set_pods(node.attachments(), freshness));
        if freshness.is_current {
            kernel.retry();
        } else if parts.streams.services.age_ms() >= Some(CURRENT_FOR_MS)
            && parts.streams.routes.is_current()
        {
            // No operator reports deleted backends, but the ledger still releases their addresses. The next round tries again.
            drop(kernel.disconnect_udp_from(|backend| parts.cluster.is_unused(backend)));
        }
        let problems =
            limits::as_notes_if(parts.is_auto && kernel.has_kube_proxy(), kernel.problems());
        // A full map must be reported although it keeps pods out too.
        if problems.is_empty() {
            listed?;
        }
        Ok(problems)
    }
}

impl Reconciler for KubeProxy {
    fn task(&self) -> &'static str {
        "decide whether kube-proxy should take over Services"
    }

    fn reconcile(&mut self, _: &Cause) -> Result<Vec<Problem>, Error> {
        let had_expired = std::mem::replace(&mut self.has_expired, self.kernel.find_kube_proxy()?);
        if self.has_expired && !had_expired {
            info!(
                "this node's Services are outdated; kube-proxy handles them until they are current again"
            );
        } else if had_expired && !self.has_expired {
            info!("DataPath V2 handles Services again");
        }
        Ok(Vec::new())
    }

    /// The first round waits, so that a start with a prompt stream logs nothing.
    fn triggers(&self) -> Triggers {
        Triggers::default().after(tokio::time::sleep(LOOK_EVERY))
    }

    fn interval(&self) -> Option<Duration> {
        Some(LOOK_EVERY)
    }
}

impl Reconciler for NodeRules {
    fn task(&self) -> &'static str {
        "check which calls of Services must be left to kube-proxy"
    }

    fn reconcile(&mut self, _: &Cause) -> Result<Vec<Problem>, Error> {
        let Self(kernel, diversions) = self;
        kernel.find_diversions(diversions).map(|()| Vec::new())
    }

    fn interval(&self) -> Option<Duration> {
        Some(LOOK_EVERY)
    }
}

impl Reconciler for PodRules {
    fn task(&self) -> &'static str {
        "check which pods must be left to kube-proxy"
    }

    fn triggers(&self) -> Triggers {
        Triggers::default().on_host(Topic::Namespaces)
    }

    fn reconcile(&mut self, cause: &Cause) -> Result<Vec<Problem>, Error> {
        match cause {
            Cause::Host(changes) => self.0.check_pods(&changes.namespaces)?,
            _ => self.0.check_pods(&Default::default())?,
        }
        Ok(Vec::new())
    }

    fn interval(&self) -> Option<Duration> {
        Some(LOOK_EVERY)
    }
}

impl Reconciler for UdpSockets {
    fn task(&self) -> &'static str {
        "disconnect UDP sockets from deleted Service backends"
    }

    fn triggers(&self) -> Triggers {
        Triggers::default().on(
            Signal::Other,
            self.parts.services.udp_is_stranded.subscribe(),
        )
    }

    fn reconcile(&mut self, cause: &Cause) -> Result<Vec<Problem>, Error> {
        let is_new = matches!(cause, Cause::Signal(_));
        self.looks_again |= is_new;
        if self.looks_again {
            let sockets = self.kernel.disconnect_udp()?;
            if sockets > 0 {
                info!(
                    sockets,
                    "disconnected UDP sockets from Service backends that are no longer serving"
                );
            }
        }
        self.looks_again = is_new;
        Ok(Vec::new())
    }

    fn interval(&self) -> Option<Duration> {
        self.looks_again.then_some(USUAL_INTERVAL)
    }
}

impl Reconciler for TcpResets {
    fn task(&self) -> &'static str {
        "reset TCP connections to deleted Service backends"
    }

    fn reconcile(&mut self, _: &Cause) -> Result<Vec<Problem>, Error> {
        let Parts {
            streams, cluster, ..
        } = self.parts;
        let is_released = |backend| streams.routes.is_current() && cluster.is_unused(backend);
        let connections = self.kernel.reset_tcp(&mut self.resets, is_released)?;
        if connections > 0 {
            info!(
                connections,
                "reset TCP connections to Service backends that are gone"
            );
        }
        Ok(Vec::new())
    }

    fn interval(&self) -> Option<Duration> {
        Some(RESET_EVERY)
    }
}
