//! Implements `berth-agent clean-up`, which removes Berth from the node, except for the parts that
//! running pods still need.

mod files;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use berth_conventions::output::note;
use berth_datapath::{Fence, cleanup};

use crate::arguments::{Arguments, CleanUp, Stage};
use crate::journal::{FileError, at};
use crate::pods::Pods;
use crate::pods::sandbox::{Sandbox, inside};
use crate::{clock, features, state_dir};
use files::Installed;

/// How often the stage `wait` checks whether pods have ended.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const INSTALLED_AGAIN: &str = "Nothing is removed, because Berth is installed on this node again.";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("an agent runs on this node; stop it first, or uninstall the chart")]
    AgentRuns,
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Kernel(#[from] berth_datapath::Error),
    #[error("cannot clean up this node: {0}; run the command as root, or reboot the node")]
    System(#[from] io::Error),
}

/// A pod's interface, as recorded in the state that the last agent left on disk.
struct Recorded {
    sandbox: Sandbox,
    interface: String,
    /// The interface's addresses. Empty if another plugin created the interface.
    addresses: Vec<IpAddr>,
    veth: Option<String>,
}

/// Describes what still depends on Berth on this node, which determines how much can be removed.
#[derive(PartialEq, Eq)]
struct Usage {
    pod_count: usize,
    /// The addresses of pods that have ended. An address that a running pod also has is left out.
    ended: BTreeSet<IpAddr>,
    /// Berth's conflists that are safe to remove, because the runtime would then fall back to
    /// another plugin's configuration.
    conflists_with_successor: Vec<PathBuf>,
}

struct Cleaner<'a> {
    state_dir: &'a Path,
    options: &'a CleanUp,
    recorded: Vec<Recorded>,
    files: Installed,
}

/// Runs the requested stage of the clean-up, or `start` and `finish` if none is given. Returns a
/// message for the user.
pub fn run(arguments: &Arguments, options: &CleanUp) -> Result<String, Error> {
    let state_dir = &arguments.state_dir;
    let lock = match options.stage {
        None => Some(state_dir::begin_clean_up(state_dir)?.ok_or(Error::AgentRuns)?),
        Some(Stage::Start) => state_dir::begin_clean_up(state_dir)?,
        Some(Stage::Wait | Stage::Finish) => state_dir::resume_clean_up(state_dir)?,
    };
    let Some(lock) = lock else {
        return Ok(INSTALLED_AGAIN.into());
    };
    let recorded = recorded(state_dir).map_err(at(state_dir))?;
    let cleaner = Cleaner {
        state_dir,
        options,
        recorded,
        files: Installed::find(options)?,
    };
    match options.stage {
        None => cleaner
            .start(&arguments.bpf_dir)
            .and_then(|_| cleaner.finish()),
        Some(Stage::Start) => cleaner.start(&arguments.bpf_dir),
        Some(Stage::Wait) => cleaner.wait(lock),
        Some(Stage::Finish) => cleaner.finish(),
    }
}

fn recorded(state_dir: &Path) -> io::Result<Vec<Recorded>> {
    let pods = Pods::open(state_dir, &clock::boot_id()?, false)?;
    let attachments = pods.attachments();
    let all = attachments.records().iter().filter_map(|(key, record)| {
        let link = record.link.as_ref();
        let of_link = link.map(|link| Sandbox {
            path: link.request.netns.clone(),
            inode: link.netns_inode,
        });
        Some(Recorded {
            sandbox: of_link.or_else(|| record.allocation.as_ref()?.sandbox.clone())?,
            interface: key.interface.clone(),
            veth: link.and_then(|link| Some(link.request.node_link()?.0)),
            addresses: link
                .into_iter()
                .flat_map(|link| link.request.ips())
                .collect(),
        })
    });
    Ok(all.collect())
}

impl Cleaner<'_> {
    /// Removes the parts of Berth that would misbehave without a running agent. These include the
    /// eBPF fast path, the Service table, the guards that drop packets after a flush of nftables,
    /// and the rules that block a static address unless the agent keeps renewing its lease. Also
    /// removes everything that the running pods do not need.
    fn start(&self, bpf_dir: &Path) -> Result<String, Error> {
        berth_datapath::remove_guards()?;
        berth_datapath::remove_fast_path(bpf_dir)?;
        features::services::remove(self.state_dir)?;
        self.lift_fences()?;
        let usage = self.usage()?;
        self.shrink(&usage)?;
        let count = usage.pod_count;
        if let Some(path) = &self.options.pod_count_file {
            fs::write(path, count.to_string()).map_err(at(path))?;
        }
        Ok(format!("Pods that still use Berth on this node: {count}."))
    }

    /// Cleans up after each pod that ends, until none is left. The state folder is locked only
    /// during a change, so that a new agent can start in the meantime.
    fn wait(&self, lock: File) -> Result<String, Error> {
        drop(lock);
        let mut last = None;
        while state_dir::is_cleaning_up(self.state_dir) {
            let now = self.usage()?;
            if last.as_ref() != Some(&now)
                && let Some(_lock) = state_dir::resume_clean_up(self.state_dir)?
            {
                self.shrink(&now)?;
                if now.pod_count == 0 {
                    return Ok("No pod uses Berth on this node.".into());
                }
                last = Some(now);
            }
            sleep(POLL_INTERVAL);
        }
        Ok(INSTALLED_AGAIN.into())
    }

    fn finish(&self) -> Result<String, Error> {
        let count = self.usage()?.pod_count;
        if count > 0 {
            return Ok(format!(
                "Pods that still use Berth on this node: {count}. They keep their network; run this command again when they have ended."
            ));
        }
        features::remove_all()?;
        berth_datapath::ReversePathFilters::open(self.state_dir, &clock::boot_id()?).restore()?;
        self.files.remove_all()?;
        // Remove the file that records how much of the servers' database (the ledger) this node has
        // seen. Otherwise a later installation would try to recover that old data.
        files::remove(&self.state_dir.join(crate::session::ledger::FILE))?;
        Ok("Removed Berth's network from this node.".into())
    }

    /// Determines which pods still use Berth. The node's veths are checked too, because a running
    /// pod's record or namespace path may have been lost.
    fn usage(&self) -> Result<Usage, Error> {
        let veths = cleanup::veths()?;
        let (running, ended): (Vec<&Recorded>, Vec<&Recorded>) =
            self.recorded.iter().partition(|recorded| {
                recorded.sandbox.is_at_its_path()
                    || recorded
                        .veth
                        .as_ref()
                        .is_some_and(|name| veths.contains(name))
            });
        let sandboxes = BTreeSet::from_iter(running.iter().map(|recorded| recorded.sandbox.inode));
        let mut ended = BTreeSet::from_iter(
            ended
                .iter()
                .flat_map(|recorded| &recorded.addresses)
                .copied(),
        );
        ended.retain(|address| {
            !running
                .iter()
                .any(|recorded| recorded.addresses.contains(address))
        });
        Ok(Usage {
            pod_count: sandboxes.len().max(veths.len()),
            ended,
            conflists_with_successor: self.files.conflists_with_successor(),
        })
    }

    fn shrink(&self, usage: &Usage) -> Result<(), Error> {
        cleanup::shrink(&usage.ended)?;
        // Keep Berth's conflist while pods use Berth and no other network would take over. A
        // runtime without any CNI configuration cannot tear down a pod.
        for conflist in &self.files.conflists {
            if usage.pod_count == 0 || usage.conflists_with_successor.contains(conflist) {
                files::remove_conflist(conflist)?;
            }
        }
        Ok(())
    }

    /// Removes the fences from the pods' static addresses. A fence blocks an address when the
    /// node's lease on it expires, and after the clean-up no agent will renew that lease.
    ///
    /// If a lease has already expired, its address stays blocked, because it may have moved to
    /// another node.
    fn lift_fences(&self) -> Result<(), Error> {
        let mut are_all_lifted = true;
        for recorded in self
            .recorded
            .iter()
            .filter(|recorded| recorded.sandbox.is_at_its_path())
        {
            let path = &recorded.sandbox.path;
            if !inside(path, || Fence::lift_if_open(&recorded.interface))?? {
                note(&format!(
                    "berth-agent: the lease of the static address in {path} has expired, so it stays blocked; delete that pod"
                ));
                are_all_lifted = false;
            }
        }
        if are_all_lifted {
            cleanup::lift_proxy_fence()?;
        }
        Ok(())
    }
}
