//! Takes Berth's rules out of iptables' chain FORWARD again.

use ipnet::IpNet;

use super::{comment, has_legacy_table, legacy_rule, run_legacy};
use crate::kernel::nftables::{Family, ListedRule, Nftables, TableId, Transaction};
use crate::model::error::{During, Error};

const CHAIN: &str = "FORWARD";

/// For a subnet that the overlay no longer carries.
pub fn close(subnet: IpNet) -> Result<(), Error> {
    let family = match subnet {
        IpNet::V4(_) => Family::Ip,
        IpNet::V6(_) => Family::Ip6,
    };
    if has_legacy_table(family, "filter") {
        for side in ["-s", "-d"] {
            // It fails if there is no such rule.
            run_legacy(
                family,
                &format!("--delete {CHAIN} {}", legacy_rule(side, &subnet)),
            );
        }
    }
    let step = format!("remove the firewall's rules for {subnet}");
    let (mut nftables, table) = (Nftables::open()?, TableId::new(family, "filter"));
    let rules = nftables.rules(&table, Some(CHAIN)).during(&step)?;
    let own = rules.iter().filter(|rule| rule.mentions(&comment(&subnet)));
    let mut changes = Transaction::default();
    for handle in own.filter_map(ListedRule::handle) {
        changes.delete_rule(&table, CHAIN, handle);
    }
    match changes.is_empty() {
        true => Ok(()),
        false => nftables.commit(changes).during(&step),
    }
}
