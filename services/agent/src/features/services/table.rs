//! The two reconcilers that replace kube-proxy. One decides whether the node needs Berth's nftables
//! table for Services, and the other writes that table.

use std::time::{Duration, Instant, SystemTime};

use berth_conventions::reason::Reason;
use berth_datapath::services::{self, NatTable};
use berth_datapath::{Error, Node, Problem};
use tracing::info;

use super::choice::{KubeProxy, Observed};
use super::health_ports::Health;
use crate::arguments::ReplaceKubeProxy;
use crate::clock::boot_time_ms;
use crate::features::Parts;
use crate::runner::{Cause, Reconciler, Round, USUAL_INTERVAL};

/// How often to check for kube-proxy, and to verify Berth's nftables table for Services. A node
/// that uses neither this table nor the eBPF programs checks less often.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the agent waits for Berth's servers to send the current Services. After that, it uses
/// the Services saved on disk, which may be outdated. If the kernel already has Berth's nftables
/// table for Services, the agent does not wait.
const WAIT_FOR_SERVERS: Duration = Duration::from_secs(3);

/// Creates the reconciler that looks for kube-proxy, and decides whether to replace it.
pub fn choose(parts: &'static Parts) -> Reconciler {
    let services = parts.services;
    let mut observed = Observed::default();
    Reconciler::new("look for kube-proxy", move |round| {
        let state = match observe(parts) {
            // An agent that expects no Services, for example outside Kubernetes, might have no
            // access to nftables. So ignore the error and assume that kube-proxy is present. The
            // agent then does not try to replace kube-proxy.
            Err(_) if !services.expects_updates() => KubeProxy::Present,
            observed => observed?,
        };
        observed.record(state, boot_time_ms());
        let wants_table = observed.wants_table(services.mode, services.proxies().has_table);
        let outcome =
            services.change_proxies(|proxies| proxies.has_kube_proxy = state != KubeProxy::Absent);
        services
            .wants_table
            .send_if_modified(|wanted| wanted.replace(wants_table) != Some(wants_table));
        let may_report = services.is_responsible && services.is_in_kubernetes();
        round.problems = Vec::from_iter(observed.problem(wants_table).filter(|_| may_report));
        let is_urgent = wants_table || services.kernel.is_some();
        round.interval = Some(if is_urgent {
            CHECK_INTERVAL
        } else {
            USUAL_INTERVAL
        });
        outcome
    })
}

/// Finds the state of kube-proxy. The checks for `Starting` and `Stopped` are expensive, so they
/// run only if their result can matter.
fn observe(parts: &Parts) -> Result<KubeProxy, Error> {
    let services = parts.services;
    let has_table = services.proxies().has_table;
    let may_hand_over = has_table && services.mode == ReplaceKubeProxy::Auto;
    Ok(if !services::has_kube_proxy(parts.host)? {
        KubeProxy::Absent
    } else if may_hand_over && !services::has_kube_proxy_synced(parts.host)? {
        KubeProxy::Starting
    } else if services.is_from_chart && !services::is_kube_proxy_running() {
        KubeProxy::Stopped
    } else {
        KubeProxy::Present
    })
}

/// Creates the reconciler that writes or removes the Service table.
pub fn write(parts: &'static Parts) -> Reconciler {
    // If the table exists, the saved Services usually match it. Loading them at once lets the
    // agent reuse that table, and then write only what has changed.
    let wait = if parts.services.proxies().has_table {
        Duration::ZERO
    } else {
        WAIT_FOR_SERVERS
    };
    let mut writer = Writer {
        parts,
        table: None,
        is_removed: !parts.services.proxies().has_table,
        restore_at: Some(Instant::now() + wait),
    };
    let reconciler = Reconciler::new("translate Services with nftables", move |round| {
        let wants_table = *parts.services.wants_table.borrow();
        let outcome = match wants_table {
            Some(true) => writer.write(round),
            Some(false) => writer.remove(round),
            None => return Ok(()),
        };
        parts.services.has_resumed.send_replace(true);
        outcome
    });
    reconciler
        .at_least_every(USUAL_INTERVAL)
        .on_damaged_tables()
        .on(Cause::Signal, parts.services.wants_table.subscribe())
        .on(Cause::Cluster, parts.services.changed.subscribe())
}

struct Writer {
    parts: &'static Parts,
    /// Berth's nftables table for Services. It is `None` until the node needs the table and has
    /// loaded the Services.
    table: Option<NatTable>,
    /// True if the kernel is known not to have the table.
    is_removed: bool,
    /// The time at which to load the saved Services, or `None` if that has been tried.
    restore_at: Option<Instant>,
}

impl Writer {
    fn write(&mut self, round: &mut Round) -> Result<(), Error> {
        let services = self.parts.services;
        round.interval = Some(CHECK_INTERVAL);
        self.is_removed = false;
        if self
            .restore_at
            .take_if(|at| *at <= Instant::now())
            .is_some()
        {
            services.restore();
        }
        if !services.catalog.lock().has_snapshot {
            return Ok(());
        }
        let table = self.table.get_or_insert_default();
        if matches!(round.cause, Cause::Timer) {
            table.verify();
        }
        let scope = self.parts.links.read(Node::service_scope);
        let written = services.write_table(table, scope);
        services
            .health
            .send_replace(Some(self.health(written.is_ok())));
        round.problems = Vec::from_iter(written.as_ref().err().map(write_problem));
        written?;
        round.problems.extend(self.find_unserved_pod());
        if !services.proxies().has_table {
            info!("Berth replaces kube-proxy on this node, and translates all calls to Services");
            services.change_proxies(|proxies| proxies.has_table = true)?;
        }
        let deleted = self.table.as_mut().map_or(Ok(()), NatTable::delete_stale);
        services.saved.lock().save_if_due(services.catalog);
        deleted
    }

    /// Checks for a pod that cannot reach Services, and returns a problem if there is one. Such a
    /// pod's traffic bypasses the node's nftables table, and the eBPF programs do not handle it
    /// either.
    fn find_unserved_pod(&self) -> Option<Problem> {
        let services = self.parts.services;
        let bypassing: Vec<String> = self.parts.links.read(|node| {
            let pods = node
                .attachments()
                .filter(|pod| pod.request.owner.is_primary() && !services::reaches_proxy(pod));
            pods.map(|pod| pod.request.pod.clone()).collect()
        });
        let is_unserved = |pod: &String| {
            services.kernel.is_none() || services.catalog.lock().opt_outs.contains(pod)
        };
        let pod = bypassing.into_iter().find(is_unserved)?;
        let message = format!(
            "the pod {pod} reaches no Service, because it sends through its own ENI and its sockets are not translated; add the \
             Services' range to node_cidrs in the CNI configuration, and recreate the pod"
        );
        Some(Problem::new(Reason::ServicesNotTranslated, message))
    }

    fn health(&self, is_current: bool) -> Health {
        let catalog = self.parts.services.catalog.lock();
        let checks = catalog.health_checks.iter();
        Health {
            is_current,
            checked_at: SystemTime::now(),
            is_node_being_deleted: catalog.is_node_being_deleted,
            checks: checks
                .map(|(name, check)| (check.port, (name.clone(), check.local_endpoints)))
                .collect(),
        }
    }

    fn remove(&mut self, round: &mut Round) -> Result<(), Error> {
        let services = self.parts.services;
        round.problems.clear();
        round.interval = None;
        services.forget_table();
        if self.is_removed {
            return Ok(());
        }
        if services.proxies().has_table {
            info!("Berth no longer replaces kube-proxy on this node");
        }
        // First tell the eBPF programs that the nftables table is going away, and then remove it.
        // If the node has no kube-proxy, the programs can then take over the traffic without a gap.
        services.change_proxies(|proxies| proxies.has_table = false)?;
        services.health.send_replace(None);
        self.table = None;
        NatTable::remove()?;
        self.is_removed = true;
        Ok(())
    }
}

fn write_problem(error: &Error) -> Problem {
    let message = format!(
        "Services on this node are missing or outdated, because the agent {error}. Remove that cause, or start kube-proxy and then set the \
         Helm value network.replaceKubeProxy=off"
    );
    Problem::new(Reason::ServicesNotTranslated, message)
}
