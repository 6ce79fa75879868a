//! Other programs' rules that drop pods' packets. An `accept` in Berth's own table cannot overrule them.
//!
//! The overlay lets its pods through iptables' chain FORWARD, as other network plugins do. Every other firewall is only reported.

mod close;
pub mod input;
mod suspects;

pub use close::close;

use std::collections::BTreeSet;
use std::process::Command;
use std::{fs, io};

use ipnet::IpNet;

use crate::Problem;
use crate::kernel::nftables::{BaseChain, Family, ListedRule, Nftables, Rule, Step, Transaction};
use crate::kernel::octets;
use crate::model::error::{During, Error};
use suspects::Suspect;

/// A rule that mentions it shows that the administrator has thought of Berth.
const NAME: &str = "berth";
/// Of the rules that Berth adds.
const COMMENT: &str = "added by berth-agent";
/// kube-proxy can have so many chains that listing them takes a second.
const CHAINS_PER_ROUND: usize = 2_000;
/// A run of iptables-legacy copies the whole table, and locks it.
const ROUNDS_BETWEEN_LEGACY_RUNS: usize = 12;

/// The firewalls of the calling thread's network namespace.
#[derive(Debug, Default)]
pub struct Firewall {
    round: usize,
    subnets: Vec<IpNet>,
    chains: Vec<BaseChain>,
    chain_count: usize,
    legacy_problems: Vec<Problem>,
    legacy_suspects: Vec<Suspect>,
    input: input::Input,
}

impl Firewall {
    /// One round: opens what it may, and returns what still blocks these subnets. Costly lists are read only in some rounds.
    /// `shared`: those of them that have other hosts too.
    pub fn check(
        &mut self,
        subnets: &[IpNet],
        shared: &BTreeSet<IpNet>,
        may_open: bool,
    ) -> Result<Vec<Problem>, Error> {
        if self.subnets != subnets {
            (self.round, self.subnets) = (0, subnets.to_vec());
        }
        let (round, nftables) = (self.round, &mut Nftables::open()?);
        self.round += 1;
        if round.is_multiple_of(1 + self.chain_count / CHAINS_PER_ROUND) {
            (self.chains, self.chain_count) =
                nftables.base_chains().during("list the nftables chains")?;
        }
        if round.is_multiple_of(ROUNDS_BETWEEN_LEGACY_RUNS) {
            let families = [Family::Ip, Family::Ip6].into_iter();
            let check = |family| legacy(family, &of_family(subnets, family), may_open);
            self.legacy_problems = families.filter_map(check).collect();
            self.legacy_suspects.clear();
        }
        let mut problems = self.legacy_problems.clone();
        for chain in self.chains.iter().filter(|chain| !chain.is_input) {
            let subnets = of_family(subnets, chain.table.family);
            let found = check_chain(nftables, chain, &subnets, may_open);
            problems
                .extend(found.during(format_args!("check the firewall's table {}", chain.table))?);
        }
        let suspects = self
            .suspects(nftables)
            .during("read the firewall's input chains")?;
        problems.extend(self.input.check(nftables, subnets, shared, suspects)?);
        for subnet in shared.iter().map(IpNet::to_string) {
            for problem in problems
                .iter_mut()
                .filter(|it| it.message.contains(&subnet))
            {
                problem.message += ". This subnet may hold other hosts too; to keep them out, name only the pods' addresses in the command";
            }
        }
        Ok(problems)
    }

    /// Whether the last round had subnets. Then it may have left a table, which a round without any removes.
    pub fn is_in_use(&self) -> bool {
        !self.subnets.is_empty()
    }

    fn suspects(&mut self, nftables: &mut Nftables) -> io::Result<Vec<Suspect>> {
        for family in [Family::Ip, Family::Ip6] {
            if !self
                .legacy_suspects
                .iter()
                .any(|one| one.is_legacy_of(family))
            {
                self.legacy_suspects
                    .extend(Suspect::legacy(family, &self.subnets));
            }
        }
        let mut suspects = self.legacy_suspects.clone();
        for chain in self.chains.iter().filter(|chain| chain.is_input) {
            suspects.extend(Suspect::of(nftables, chain, &self.subnets)?);
        }
        Ok(suspects)
    }
}

fn of_family(subnets: &[IpNet], family: Family) -> Vec<IpNet> {
    let other = |subnet: &IpNet| match subnet {
        IpNet::V4(_) => Family::Ip6,
        IpNet::V6(_) => Family::Ip,
    };
    let all = subnets.iter().copied();
    all.filter(|subnet| other(subnet) != family).collect()
}

fn check_chain(
    nftables: &mut Nftables,
    chain: &BaseChain,
    subnets: &[IpNet],
    may_open: bool,
) -> io::Result<Option<Problem>> {
    let rules = nftables.rules(&chain.table, Some(&chain.name))?;
    let refusal = rules.iter().position(ListedRule::refuses_all);
    if subnets.is_empty() || !chain.has_drop_policy && refusal.is_none() {
        return Ok(None);
    }
    let is_iptables = chain.table.family != Family::Inet
        && (chain.table.name.as_str(), chain.name.as_str()) == ("filter", "FORWARD");
    if is_iptables && may_open {
        return open(nftables, chain, &rules, refusal, subnets).map(|()| None);
    }
    let all = nftables.rules(&chain.table, None)?;
    let is_named = |subnet: &&IpNet| {
        all.iter()
            .any(|rule| rule.mentions(NAME) || names(rule, **subnet))
    };
    Ok(subnets.iter().find(|subnet| !is_named(subnet)).map(|subnet| {
        let (table, name) = (&chain.table, &chain.name);
        let ip = if subnet.addr().is_ipv6() { "ip6" } else { "ip" };
        let remedy = match table.name.as_str() {
            "firewalld" => format!("firewall-cmd --permanent --zone=trusted --add-source={subnet}; firewall-cmd --reload"),
            _ if is_iptables => iptables_remedy(&format!("{ip}tables"), *subnet),
            _ => format!("nft 'insert rule {table} {name} {ip} saddr {subnet} accept; insert rule {table} {name} {ip} daddr {subnet} accept'"),
        };
        blocked(&format!("chain {name} of the nftables table {table}"), *subnet, &remedy)
    }))
}

fn names(rule: &ListedRule, subnet: IpNet) -> bool {
    let bytes = octets(subnet.network());
    let prefix = &bytes[..usize::from(subnet.prefix_len().div_ceil(8))];
    rule.has_address(&bytes) || rule.has_address(prefix)
}

/// As late in the chain as possible, so that the administrator's rules and a policy engine's come first.
fn open(
    nftables: &mut Nftables,
    chain: &BaseChain,
    rules: &[ListedRule],
    refusal: Option<usize>,
    subnets: &[IpNet],
) -> io::Result<()> {
    let is_own = |rule: &&ListedRule| rule.mentions(COMMENT);
    let own: Vec<&ListedRule> = rules[..refusal.unwrap_or(rules.len())]
        .iter()
        .filter(is_own)
        .collect();
    let is_open = |subnet: &IpNet| own.iter().any(|rule| rule.mentions(&comment(subnet)));
    if own.len() == 2 * subnets.len() && subnets.iter().all(is_open) {
        return Ok(());
    }
    let mut changes = Transaction::default();
    for handle in rules.iter().filter(is_own).filter_map(ListedRule::handle) {
        changes.delete_rule(&chain.table, &chain.name, handle);
    }
    let before = refusal.and_then(|at| rules[at].handle());
    for rule in subnets.iter().flat_map(accepting) {
        changes.add_rule(&chain.table, &chain.name, &rule, before);
    }
    tracing::info!(table = %chain.table, ?subnets, "the firewall's FORWARD chain drops packets; adding rules that accept the pods' traffic");
    nftables.commit(changes)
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

/// The old iptables has no netlink interface, so this runs its program, and only where the kernel has such a table.
fn legacy(family: Family, subnets: &[IpNet], may_open: bool) -> Option<Problem> {
    if subnets.is_empty() || !has_legacy_table(family, "filter") {
        return None;
    }
    let program = format!("{}tables-legacy", family.name());
    let run = |line: &str| run_legacy(family, line);
    let listed = run("--list-rules FORWARD")?;
    let refuses = |line: &str| {
        line.starts_with("-A FORWARD -j DROP") || line.starts_with("-A FORWARD -j REJECT")
    };
    // The first line has the policy, so a line's index is its rule's number.
    let refusal = listed.lines().position(refuses);
    if refusal.is_none() && !listed.starts_with("-P FORWARD DROP") {
        return None;
    }
    let add = refusal.map_or("--append FORWARD".into(), |at| {
        format!("--insert FORWARD {at}")
    });
    let is_open = |subnet: &&IpNet| match may_open {
        true => ["-s", "-d"].iter().all(|side| {
            // The plain one is somebody else's or an earlier release's, or the kernel lacks the match `comment`.
            let rules = [
                legacy_rule(side, subnet),
                format!("{side} {subnet} -j ACCEPT"),
            ];
            rules
                .iter()
                .any(|rule| listed.contains(&format!("-A FORWARD {rule}")))
                || rules
                    .iter()
                    .any(|rule| run(&format!("{add} {rule}")).is_some())
        }),
        false => run("--list-rules")
            .is_some_and(|all| all.contains(NAME) || all.contains(&subnet.to_string())),
    };
    let subnet = *subnets.iter().find(|subnet| !is_open(subnet))?;
    let remedy = iptables_remedy(&program, subnet);
    Some(blocked(
        &format!("chain FORWARD of {program}"),
        subnet,
        &remedy,
    ))
}

fn legacy_rule(side: &str, subnet: &IpNet) -> String {
    format!("{side} {subnet} -m comment --comment berth-agent -j ACCEPT")
}

/// Ask this first, because running iptables-legacy would create the table.
pub fn has_legacy_table(family: Family, name: &str) -> bool {
    let path = format!("/proc/thread-self/net/{}_tables_names", family.name());
    fs::read_to_string(path).is_ok_and(|tables| tables.lines().any(|table| table == name))
}

/// What iptables-legacy prints, unless it fails.
pub fn run_legacy(family: Family, arguments: &str) -> Option<String> {
    let program = format!("{}tables-legacy", family.name());
    let words = ["--wait", "2"].into_iter().chain(arguments.split(' '));
    let output = Command::new(program).args(words).output().ok()?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    output.status.success().then_some(printed)
}

fn iptables_remedy(program: &str, subnet: IpNet) -> String {
    format!(
        "{program} -I FORWARD -s {subnet} -j ACCEPT; {program} -I FORWARD -d {subnet} -j ACCEPT"
    )
}

fn blocked(place: &str, subnet: IpNet, remedy: &str) -> Problem {
    let message = format!(
        "the node's firewall drops forwarded packets in {place}, and has no rule for the pods' subnet {subnet}. Run: {remedy}. If your \
         rules already allow the pods' traffic, silence this warning by adding the word {NAME} to one rule's comment"
    );
    Problem::new("Firewall", message)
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
