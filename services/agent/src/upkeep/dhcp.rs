//! Clears an ENI as soon as a DHCP client configures it. Until the next upkeep, the node would open connections from the leased address.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use berth_datapath::{EniMonitor, Error, Mac, Node};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::warn;

use crate::kernel::links::{Links, UPKEEP_EVERY};
use crate::pods::Pods;
use crate::session::Session;

/// Between two rounds, in case the other program puts everything back at once.
const PAUSE: Duration = Duration::from_millis(50);
/// Another plugin's veths come and go with its pods.
const UNKNOWN_LINKS_MAX: usize = 1_024;

/// Does nothing until the node is in a pool.
pub async fn run(links: &'static Links, session: &'static Session, pods: &'static Pods) {
    let mut enis = links.enis.subscribe();
    // The sender lives as long as the agent.
    drop(enis.wait_for(Option::is_some).await);
    enis.mark_changed();
    let mut changes = watch_links();
    let mut unknown = BTreeSet::new();
    loop {
        let changed = tokio::select! {
            Some(macs) = changes.recv() => Some(macs),
            _ = enis.changed() => None,
        };
        let known = enis.borrow().clone().unwrap_or_default();
        if let Some(changed) = changed {
            if unknown.len() > UNKNOWN_LINKS_MAX {
                unknown.clear();
            }
            let unknown_before = unknown.len();
            unknown.extend(&changed - &known);
            if unknown.len() > unknown_before {
                // The answer says whether a new link is Berth's. Once it has a lease, its routes may cut the servers off.
                session.renew_soon();
            }
            if changed.is_disjoint(&known) {
                continue;
            }
        }
        let round = links.with(move |node| {
            clear_enis(node, links, session, pods);
            Ok(())
        });
        // After a panic the upkeep tries again, and reports it.
        drop(round.await);
        sleep(PAUSE).await;
    }
}

pub(super) fn clear_enis(node: &Node, links: &Links, session: &Session, pods: &Pods) {
    // Under another main plugin, the ENIs' addresses and routes are the administrator's.
    let has_other_plugin = session.identity.secondary_only
        || node.requests().all(|one| one.vlan_only) && pods.attachments().iter().next().is_some();
    let enis = links.enis.borrow().clone().filter(|_| !has_other_plugin);
    if let Err(reason) = node.clear_enis(enis.unwrap_or_default()) {
        warn!(%reason, "cannot remove other programs' addresses and routes from Berth's ENIs; retrying");
    }
}

/// The MACs of the links that have changed.
fn watch_links() -> mpsc::Receiver<BTreeSet<Mac>> {
    let (sender, receiver) = mpsc::channel(1);
    let watch = move || -> Result<(), Error> {
        let mut monitor = EniMonitor::open()?;
        while sender.blocking_send(monitor.wait()?).is_ok() {}
        Ok(())
    };
    thread::spawn(move || {
        while let Err(reason) = watch() {
            warn!(%reason, "cannot watch the node's addresses, so a DHCP lease on an ENI lasts some seconds; retrying");
            thread::sleep(UPKEEP_EVERY);
        }
    });
    receiver
}
