//! The nftables half of `bpf/ports.h`: it keeps fast connections and conntrack's off each other's ports. Pure.

use std::ops::Range;

use crate::kernel::PORT_TAKEN_MARK;
use crate::kernel::conntrack::TCP;
use crate::kernel::nftables::{Chain, Field, Hook, Rule, Step};
use crate::pods::netfilter::{DNAT, ESTABLISHED, LOCAL};

/// Those that a fast connection's client may have. The higher ones are spare, and Linux does not choose them by default.
pub const FAST_PORTS: Range<u16> = 1024..61_000;
const PORT_SHARED_MARK: u32 = 0x4;
/// Another program's mark may have these two bits among others. kube-proxy's and Berth's own may join them.
const MARK_MASK: u32 = 0xf7f;
const TCP_FLAGS: Field = Field::Transport {
    offset: 13,
    bytes: 1,
};
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;

fn rule(mark: u32, steps: impl IntoIterator<Item = Step>) -> Rule {
    let has_mark = Step::Compare {
        field: Field::Mark,
        mask: Some(MARK_MASK.to_ne_bytes().into()),
        is_equal: true,
        value: mark.to_ne_bytes().into(),
    };
    let is_forwarded = !Field::SourceType.is(&LOCAL.to_ne_bytes());
    let matches = [has_mark, Field::Protocol.is(&[TCP]), is_forwarded];
    Vec::from_iter(matches.into_iter().chain(steps)).into()
}

/// The rules that change the port, for packets that pass `steps`.
fn to_spare_port(steps: &[Step]) -> [Rule; 2] {
    let change = [Step::SourcePorts(FAST_PORTS.end, u16::MAX)];
    let is_translated = [Field::ConnectionStatus.has_any(DNAT)];
    [
        rule(
            PORT_SHARED_MARK,
            [&is_translated[..], steps, &change[..]].concat(),
        ),
        rule(PORT_TAKEN_MARK, [steps, &change[..]].concat()),
    ]
}

/// After a rule that keeps the source, no other chain can change the port.
fn add_before_kept_sources(chains: &mut [Chain]) {
    for chain in chains {
        let mut rules: Vec<Rule> = Vec::new();
        for known in chain.rules.iter() {
            if let Some((Step::KeepSource { .. }, steps)) = known.steps.split_last() {
                rules.extend(to_spare_port(steps));
            }
            rules.push(known.clone());
        }
        chain.rules = rules.into();
    }
}

/// Adds to the chains of the pods' table. Only a connection's first packet passes these rules.
pub fn add_to(chains: &mut Vec<Chain>) {
    add_before_kept_sources(chains);
    // IPVS sets no status, but its Services' addresses are local.
    let is_local = Field::DestinationType.is(&LOCAL.to_ne_bytes());
    let local = rule(PORT_SHARED_MARK, [is_local, Step::AddMark(PORT_TAKEN_MARK)]);
    chains.extend([
        Chain::nat("shared_ports", Hook::Prerouting, -98, vec![local]),
        // Behind all masquerading, after which nothing can collide.
        Chain::nat(
            "spare_ports",
            Hook::Postrouting,
            120,
            Vec::from(to_spare_port(&[])),
        ),
    ]);
}

/// Marks the pods' SYNs that conntrack takes for part of an earlier connection, so that they do not become fast.
pub fn reused_entries(veths: &[&str]) -> Chain {
    let is_syn = Step::Compare {
        field: TCP_FLAGS,
        mask: Some(vec![SYN | ACK]),
        is_equal: true,
        value: vec![SYN],
    };
    let rules = veths.iter().flat_map(|veths| {
        [Field::InputName, Field::OutputName].map(|side| {
            Rule::from([
                Field::ConnectionState.has_any(ESTABLISHED),
                Field::Protocol.is(&[TCP]),
                is_syn.clone(),
                side.is_named(veths),
                Step::AddMark(PORT_TAKEN_MARK),
            ])
        })
    });
    // Behind other programs' chains, which may read or overwrite the mark.
    Chain::filter("reused_entries", Hook::Forward, 200, rules.collect())
}
