//! The nftables half of `reuses_entry` in `bpf/connections.h`. Pure.

use crate::host::bridged::Bridges;
use crate::kernel::conntrack::TCP;
use crate::kernel::nftables::{Chain, Field, Hook, Rule, Step};
use crate::pods::netfilter::{DNAT, ESTABLISHED};

/// See `bpf/maps.h`.
const REUSED_MARK: u32 = 0x6;
const TCP_FLAGS: Field = Field::Transport {
    offset: 13,
    bytes: 1,
};
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;

/// Marks the pods' SYNs that conntrack takes for part of an earlier connection, so that they do not become fast. Translated
/// calls from a bridge get the mark too: `br_netfilter` translates them before the programs see them, so they would look unchanged.
pub fn chain(veths: &[&str], bridges: &Bridges) -> Chain {
    let is_syn = Step::Compare {
        field: TCP_FLAGS,
        mask: Some(vec![SYN | ACK]),
        is_equal: true,
        value: vec![SYN],
    };
    let mut rules = Vec::new();
    for bridge in bridges.names() {
        rules.extend(veths.iter().map(|veths| {
            Rule::from([
                Field::InputName.is_named(bridge),
                Field::ConnectionStatus.has_any(DNAT),
                Field::OutputName.is_named(veths),
                Step::AddMark(REUSED_MARK),
            ])
        }));
    }
    // Every forwarded packet passes this chain, so nearly all leave here.
    rules.push(Rule::from([!is_syn.clone(), Step::Accept]));
    for veths in veths {
        rules.extend([Field::InputName, Field::OutputName].map(|side| {
            Rule::from([
                Field::ConnectionState.has_any(ESTABLISHED),
                Field::Protocol.is(&[TCP]),
                is_syn.clone(),
                side.is_named(veths),
                Step::AddMark(REUSED_MARK),
            ])
        }));
    }
    // Behind other programs' chains, which may read or overwrite the mark.
    Chain::filter("reused_entries", Hook::Forward, 200, rules)
}
