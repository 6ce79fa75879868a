//! Adapts the fast path as soon as another program changes its netfilter rules.

use std::thread;
use std::time::{Duration, Instant};

use berth_datapath::{Error, RuleMonitor};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tracing::warn;

use super::links::Links;
use super::steering::processor_time;

/// The kernel announces no change of iptables-legacy or of an ipset.
const POLL_MIN: Duration = Duration::from_secs(2);
const POLL_MAX: Duration = Duration::from_secs(60);
/// Pauses, as multiples of a check's processor time. They matter only with very many rules.
const PAUSE_MIN: u32 = 4;
const PAUSE_WITHOUT_CHANGE: u32 = 100;
/// The same for the time that has passed, which includes the runs of iptables-legacy.
const PAUSE_BY_CLOCK: u32 = 30;

/// `changed` is told of each switch.
pub fn run(runtime: &Handle, links: &Links, changed: &Notify) {
    let mut monitor = RuleMonitor::open().unwrap_or_else(|reason| {
        warn!(%reason, "DataPath V2 will need some seconds to notice new firewall rules; restart berth-agent to try again");
        RuleMonitor::default()
    });
    loop {
        let begun = Instant::now();
        let before = processor_time();
        match check(runtime, links, &mut monitor) {
            Ok(false) => {}
            Ok(true) => changed.notify_one(),
            Err(reason) => {
                warn!(%reason, "cannot adapt DataPath V2 to the node's firewall rules; retrying")
            }
        }
        let cost = processor_time().saturating_sub(before);
        let pause = (cost * PAUSE_WITHOUT_CHANGE).max(begun.elapsed() * PAUSE_BY_CLOCK);
        thread::sleep(cost * PAUSE_MIN);
        monitor.wait(pause.clamp(POLL_MIN, POLL_MAX));
    }
}

fn check(runtime: &Handle, links: &Links, monitor: &mut RuleMonitor) -> Result<bool, Error> {
    let bypass = runtime.block_on(links.with(|node| Ok(node.bypass())))?;
    let unproven = bypass.unproven(monitor);
    let has_new_rules = monitor.take_change();
    runtime.block_on(links.with(move |node| {
        let has_switched = node.set_unproven(&bypass, unproven)?;
        if has_new_rules {
            node.resample()?;
        }
        Ok(has_switched)
    }))
}
