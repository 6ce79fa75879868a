//! Manages the rules that Berth adds to the iptables `FORWARD` chain to accept the traffic of
//! overlay pods.

use std::io;

use ipnet::IpNet;

use crate::Host;
use crate::host::rules::model::{self, BaseChain, Effect, Table, Verdict};
use crate::host::rules::{ListedChain, Origin, has_legacy_table, run_legacy};
use crate::kernel::nftables::{Family, ListedRule, Nftables, Rule, Step, TableId, Transaction};
use crate::model::error::{During, Error};

const CHAIN: &str = "FORWARD";
const COMMENT: &str = "added by berth-agent";

/// Adds rules that accept the traffic of `subnets`, if the `FORWARD` chain would otherwise drop it.
/// The rules are placed as late in the chain as possible, so that the rules of the administrator
/// and of policy engines take precedence.
pub fn open(
    host: &Host,
    chain: &BaseChain,
    listed: &ListedChain,
    subnets: &[IpNet],
) -> io::Result<()> {
    let refusal = listed.rules.iter().position(refuses_all);
    if refusal.is_none() && !chain.has_drop_policy {
        return Ok(());
    }
    let Table::Nftables(table) = &chain.table else {
        for subnet in subnets {
            open_legacy(host, listed, refusal, subnet);
        }
        return Ok(());
    };
    let is_own = |origin: &&Origin| origin.mentions(COMMENT);
    let reached = &listed.origins[..refusal.unwrap_or(listed.rules.len())];
    let own = Vec::from_iter(reached.iter().filter(is_own));
    let is_open = |subnet: &IpNet| own.iter().any(|origin| origin.mentions(&comment(subnet)));
    if own.len() == 2 * subnets.len() && subnets.iter().all(is_open) {
        return Ok(());
    }
    let mut changes = Transaction::default();
    for origin in listed.origins.iter().filter(is_own) {
        changes.delete_rule(table, CHAIN, origin.id);
    }
    for rule in subnets.iter().flat_map(accepting) {
        changes.add_rule(table, CHAIN, &rule, refusal.map(|at| listed.origins[at].id));
    }
    tracing::info!(%table, ?subnets, "the firewall's FORWARD chain drops packets; adding rules that accept the pods' traffic");
    Nftables::open()?.commit(changes)
}

/// Adds the accept rules for a subnet with iptables-legacy. Errors are ignored: the chain then
/// keeps dropping packets, and that is detected and reported separately.
fn open_legacy(host: &Host, listed: &ListedChain, refusal: Option<usize>, subnet: &IpNet) {
    let family = Family::for_address(subnet.addr());
    let add = refusal.map_or(format!("--append {CHAIN}"), |at| {
        format!("--insert {CHAIN} {}", at + 1)
    });
    for side in ["-s", "-d"] {
        // Also look for the same rule without its comment, because another program may have added
        // it. We also fall back to that form if the kernel lacks the `comment` match.
        let rules = [
            legacy_rule(side, subnet),
            format!("{side} {subnet} -j ACCEPT"),
        ];
        let is_listed = |rule: &String| listed.origins.iter().any(|origin| origin.is(rule));
        let is_added = |rule: &String| run_legacy(family, &format!("{add} {rule}")).is_ok();
        if !rules.iter().any(is_listed) && rules.iter().any(is_added) {
            host.forget_legacy_tables();
        }
    }
}

/// Removes Berth's `FORWARD` rules for a subnet that the overlay no longer carries.
pub fn close(subnet: IpNet) -> Result<(), Error> {
    let table = TableId::new(Family::for_address(subnet.addr()), "filter");
    if has_legacy_table(&table) {
        for side in ["-s", "-d"] {
            // Ignore errors, because the command fails if the rule does not exist.
            drop(run_legacy(
                table.family,
                &format!("--delete {CHAIN} {}", legacy_rule(side, &subnet)),
            ));
        }
    }
    let is_own = |rule: &ListedRule| rule.mentions(&comment(&subnet));
    let deleted = Nftables::open()?.delete_rules(&table, CHAIN, is_own);
    deleted.during(format_args!("remove the firewall's rules for {subnet}"))
}

/// Returns true if the rule drops or rejects every packet that reaches it.
fn refuses_all(rule: &model::Rule) -> bool {
    use model::Step;
    let matters = |step: &&Step| !matches!(step, Step::Constant(true) | Step::Effect(Effect::Log));
    rule.iter().find(matters) == Some(&Step::Verdict(Verdict::Drop))
}

fn comment(subnet: &IpNet) -> String {
    format!("{COMMENT} for {subnet};")
}

fn accepting(subnet: &IpNet) -> [Rule; 2] {
    [Step::source, Step::destination].map(|side| Rule {
        steps: vec![side(*subnet), Step::Count, Step::Accept],
        comment: Some(comment(subnet)),
    })
}

fn legacy_rule(side: &str, subnet: &IpNet) -> String {
    format!("{side} {subnet} -m comment --comment berth-agent -j ACCEPT")
}

#[cfg(test)]
mod tests {
    use crate::kernel::nftables::{Family, TableId, Transaction};
    use crate::tests::{assert_golden, nft, parse};

    /// Promise: the rules that Berth adds to iptables' chain are those of the golden file.
    #[test]
    fn the_rules_are_golden() {
        let mut changes = Transaction::default();
        for (family, subnet) in [(Family::Ip, "10.88.0.0/16"), (Family::Ip6, "fd00:88::/64")] {
            for rule in super::accepting(&parse(subnet)) {
                changes.add_rule(&TableId::new(family, "filter"), "FORWARD", &rule, None);
            }
        }
        assert_golden("firewall", &nft::transaction(changes));
    }
}
