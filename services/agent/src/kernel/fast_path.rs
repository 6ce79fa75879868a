//! The agent's part in DataPath V2: it moves new pods to the fast path, and shows or removes what is in the kernel.

use crate::kernel::links::Links;
use std::path::Path;
use std::time::Duration;
use std::{io, thread};

use berth_datapath::{Error, HOOK_PODS_AFTER, Node, QdiscWatch};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::warn;

/// Between two looks at the qdiscs, however often another program changes them.
const QDISC_PAUSE: Duration = Duration::from_millis(20);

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

/// Takes a pod off the fast path as soon as it gets a bandwidth limit, which fast packets would bypass.
pub async fn watch_qdiscs(links: &'static Links) {
    if !links.summary().has_fast_path {
        return;
    }
    let (changed, mut changes) = mpsc::channel(1);
    let watch = move || -> io::Result<()> {
        let qdiscs = QdiscWatch::open()?;
        loop {
            qdiscs.wait()?;
            if changed.blocking_send(()).is_err() {
                return Ok(());
            }
        }
    };
    thread::spawn(move || {
        if let Err(reason) = watch() {
            warn!(%reason, "cannot watch the node's qdiscs, so a late bandwidth limit takes effect only after some seconds; restart berth-agent");
        }
    });
    while changes.recv().await.is_some() {
        // The upkeep tries again, and reports what lasts.
        drop(links.with(Node::hook_new_pods).await);
        sleep(QDISC_PAUSE).await;
    }
}

/// `berth-agent inspect`. `limits`: why the node uses less than all of V2.
pub fn inspect(bpf_dir: &Path, limits: &str) -> Result<String, Error> {
    let forwarding = match berth_datapath::describe_fast_path(bpf_dir) {
        // Forwarding may have fallen back by itself.
        Err(reason) if berth_datapath::services::is_in_use(bpf_dir) => reason.to_string(),
        Err(_) if !limits.is_empty() => return Ok(limits.to_owned()),
        described => described?,
    };
    let services = berth_datapath::services::describe(bpf_dir)?;
    Ok(format!("{limits}{}\n\n{services}", forwarding.trim_end()))
}

/// `berth-agent --remove-data-path`
pub fn remove(bpf_dir: &Path) -> Result<&'static str, Error> {
    Ok(match berth_datapath::remove_fast_path(bpf_dir)? {
        true => "Removed the programs and maps of DataPath V2.",
        false => "Nothing to remove: this node has no programs or maps of DataPath V2.",
    })
}
