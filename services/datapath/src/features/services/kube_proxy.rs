//! Finds kube-proxy by what it has put into the kernel, in any of its modes, or by its port.

use std::time::{Duration, Instant};

use crate::features::firewall::{has_legacy_table, run_legacy};
use crate::kernel::nftables::{Family, Nftables, TableId};
use crate::kernel::{IPVS_LINK, Kernel, listeners, sockets};
use crate::model::error::{During, Error};

pub const NFTABLES_TABLE: &str = "kube-proxy";
const IPTABLES_CHAIN: &str = "KUBE-SERVICES";
/// It shows a running kube-proxy before its first sync, and after a flush of its rules. Replacements serve its health port too.
const METRICS_PORT: u16 = 10249;
pub const FAMILIES: [Family; 2] = [Family::Ip, Family::Ip6];
/// A run of iptables-legacy copies the whole table, which is large if kube-proxy uses it.
const LEGACY_FOUND_FOR: Duration = Duration::from_secs(60);
const LEGACY_MISSING_FOR: Duration = Duration::from_secs(5);

/// Looks at the calling thread's network namespace.
#[derive(Debug, Default)]
pub struct Detector {
    is_in_legacy: bool,
    next_legacy_run: Option<Instant>,
}

impl Detector {
    /// Whether kube-proxy runs, or has left its rules. It blocks.
    pub fn has_kube_proxy(&mut self) -> Result<bool, Error> {
        Ok(is_in_nftables()?
            || Kernel::open()?.link(IPVS_LINK)?.is_some()
            || self.check_legacy()
            || has_metrics_port())
    }

    fn check_legacy(&mut self) -> bool {
        let mut families = FAMILIES.to_vec();
        families.retain(|family| has_legacy_table(*family, "nat"));
        if families.is_empty() {
            return false;
        }
        if self.next_legacy_run.is_none_or(|at| at <= Instant::now()) {
            // A run fails while kube-proxy holds the lock.
            let before = self.is_in_legacy;
            self.is_in_legacy = families
                .into_iter()
                .any(|family| is_in_legacy(family).unwrap_or(before));
            let pause = if self.is_in_legacy {
                LEGACY_FOUND_FOR
            } else {
                LEGACY_MISSING_FOR
            };
            self.next_legacy_run = Some(Instant::now() + pause);
        }
        self.is_in_legacy
    }
}

fn has_metrics_port() -> bool {
    sockets::has_tcp_listener(METRICS_PORT)
        .unwrap_or_else(|_| listeners::tcp().iter().any(|at| at.port() == METRICS_PORT))
}

/// In mode nftables, or through iptables-nft.
fn is_in_nftables() -> Result<bool, Error> {
    const STEP: &str = "look for kube-proxy's rules";
    let mut nftables = Nftables::open()?;
    for family in FAMILIES {
        let output = nftables
            .rules(&TableId::new(family, "nat"), Some("OUTPUT"))
            .during(STEP)?;
        if output.iter().any(|rule| rule.mentions(IPTABLES_CHAIN))
            || nftables
                .has_table(&TableId::new(family, NFTABLES_TABLE))
                .during(STEP)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_in_legacy(family: Family) -> Option<bool> {
    Some(run_legacy(family, "--table nat --list-rules OUTPUT")?.contains(IPTABLES_CHAIN))
}
