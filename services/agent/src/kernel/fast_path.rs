//! The agent's part in DataPath V2: it moves new pods to the fast path, and shows or removes what is in the kernel.

use crate::kernel::links::Links;
use std::path::Path;
use std::time::Duration;
use std::{io, thread};

use berth_datapath::{Error, HOOK_PODS_AFTER, LinkWatch, Node};
use tokio::sync::{Notify, mpsc};
use tokio::time::sleep;
use tracing::warn;

/// Between two looks at the links, however often another program changes them.
const LINK_PAUSE: Duration = Duration::from_millis(20);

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

/// Obeys a new qdisc, filter or setting of a link at once. `report` is told if the node's problem changes.
pub async fn watch_links(links: &'static Links, report: &'static Notify) {
    if !links.summary().has_fast_path {
        return;
    }
    let (changed, mut changes) = mpsc::channel(1);
    let watch = move || -> io::Result<()> {
        let watch = LinkWatch::open()?;
        loop {
            if changed.blocking_send(watch.wait()?).is_err() {
                return Ok(());
            }
        }
    };
    thread::spawn(move || {
        if let Err(reason) = watch() {
            warn!(%reason, "cannot watch the node's interfaces, so a new qdisc or tc filter takes effect only after some seconds; restart berth-agent");
        }
    });
    while let Some(changed) = changes.recv().await {
        // The upkeep tries again, and reports what lasts.
        if let Ok(true) = links.with(move |node| node.observe_links(&changed)).await {
            report.notify_one();
        }
        sleep(LINK_PAUSE).await;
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
