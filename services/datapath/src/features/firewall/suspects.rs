//! Other programs' input chains that can drop a pod's packet, and the command that opens each.

use std::collections::BTreeSet;
use std::io;

use ipnet::IpNet;

use super::{NAME, has_legacy_table, names, of_family, run_legacy};
use crate::kernel::nftables::{BaseChain, Family, ListedRule, Nftables, Summary, TableId};

/// Kubernetes and policy engines refuse packets in these chains, and mean to.
const NO_FIREWALLS: [&str; 2] = ["KUBE-", "cali-"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Suspect {
    pub chain: BaseChain,
    /// Rules refuse these subnets by name, so the administrator has decided what their pods may reach.
    pub refused: Vec<IpNet>,
    is_legacy: bool,
    is_ufw: bool,
    /// It shows that the firewall has changed.
    rule_count: usize,
}

impl Suspect {
    /// None if neither the chain nor one that it leads to refuses anything.
    pub fn of(
        nftables: &mut Nftables,
        chain: &BaseChain,
        subnets: &[IpNet],
    ) -> io::Result<Option<Self>> {
        let (table, mut refused) = (&chain.table, of_family(subnets, chain.table.family));
        if refused.is_empty() || table.name.starts_with(NAME) || table.name == "kube-proxy" {
            return Ok(None);
        }
        let (mut due, mut seen, mut rules) =
            (vec![chain.name.clone()], BTreeSet::new(), Vec::new());
        while let Some(name) = due.pop() {
            if is_firewall(&name) && seen.insert(name.clone()) {
                let listed = nftables.rules(table, Some(&name))?;
                due.extend(
                    listed
                        .iter()
                        .filter_map(ListedRule::next_chain)
                        .map(str::to_owned),
                );
                rules.extend(listed);
            }
        }
        let rule_count = rules.len();
        rules.retain(ListedRule::may_refuse);
        refused.retain(|subnet| rules.iter().any(|rule| names(rule, *subnet)));
        Ok((chain.has_drop_policy || !rules.is_empty()).then(|| Self {
            chain: chain.clone(),
            refused,
            is_legacy: false,
            is_ufw: seen.iter().any(|name| name.starts_with("ufw")),
            rule_count,
        }))
    }

    /// Wherever iptables-legacy has its table: it is read too rarely to wait for a refusal to show there.
    pub fn legacy(family: Family, subnets: &[IpNet]) -> Option<Self> {
        let mut refused = of_family(subnets, family);
        if refused.is_empty() || !has_legacy_table(family, "filter") {
            return None;
        }
        let listed = run_legacy(family, "--list-rules").unwrap_or_default();
        let is_meant = |rule: &&str| is_firewall(rule) && !rule.starts_with("FORWARD ");
        let rules = listed
            .lines()
            .filter_map(|line| line.strip_prefix("-A "))
            .filter(is_meant);
        let refusals = rules
            .clone()
            .filter(|rule| rule.contains("-j DROP") || rule.contains("-j REJECT"));
        refused.retain(|subnet| {
            refusals
                .clone()
                .any(|rule| rule.contains(&format!("-s {subnet} ")))
        });
        Some(Self {
            chain: BaseChain {
                table: TableId::new(family, "filter"),
                name: "INPUT".into(),
                is_input: true,
                priority: 0,
                has_drop_policy: listed.contains("-P INPUT DROP"),
            },
            refused,
            is_legacy: true,
            is_ufw: listed.contains("-A INPUT -j ufw"),
            rule_count: rules.count(),
        })
    }

    /// It reads a legacy table again, so ask only after a drop. A table that cannot be read stays a suspect.
    pub fn may_refuse(&self) -> bool {
        !self.is_legacy
            || run_legacy(self.chain.table.family, "--list-rules")
                .is_none_or(|listed| refuses_input(&listed))
    }

    pub fn is_legacy_of(&self, family: Family) -> bool {
        self.is_legacy && self.chain.table.family == family
    }

    pub fn sees(&self, subnet: IpNet) -> bool {
        !of_family(&[subnet], self.chain.table.family).is_empty()
    }

    pub fn place(&self) -> String {
        let BaseChain { table, name, .. } = &self.chain;
        match self.is_legacy {
            true => format!("chain {name} of {}tables-legacy", table.family.name()),
            false => format!("chain {name} of the nftables table {table}"),
        }
    }

    pub fn remedy(&self, subnet: IpNet) -> String {
        let BaseChain { table, name, .. } = &self.chain;
        let ip = if subnet.addr().is_ipv6() { "ip6" } else { "ip" };
        let variant = if self.is_legacy { "-legacy" } else { "" };
        match (table.name.as_str(), name.as_str()) {
            _ if self.is_ufw => format!("ufw prepend allow from {subnet}"),
            ("firewalld", _) => format!(
                "firewall-cmd --permanent --zone=trusted --add-source={subnet}; firewall-cmd --reload"
            ),
            ("filter", "INPUT") if table.family != Family::Inet => {
                format!("{ip}tables{variant} -I INPUT -s {subnet} -j ACCEPT")
            }
            _ => format!("nft insert rule {table} {name} {ip} saddr {subnet} accept"),
        }
    }
}

/// Whether INPUT, or a firewall's chain that it leads to, refuses anything.
fn refuses_input(listed: &str) -> bool {
    let (mut due, mut seen) = (vec!["INPUT".to_owned()], BTreeSet::new());
    while let Some(name) = due.pop() {
        let prefix = format!("-A {name} ");
        if is_firewall(&name) && seen.insert(name) {
            let rules = listed.lines().filter(|line| line.starts_with(&prefix));
            due.extend(rules.filter_map(|rule| Summary::of_line(rule).jump));
        }
    }
    listed.contains("-P INPUT DROP") || seen.contains("DROP") || seen.contains("REJECT")
}

fn is_firewall(chain: &str) -> bool {
    !NO_FIREWALLS.iter().any(|prefix| chain.starts_with(prefix))
}
