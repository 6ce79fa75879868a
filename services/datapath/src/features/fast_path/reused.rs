//! Builds the nftables chain that marks certain SYN packets, to keep their connections off the fast
//! path. The function `reuses_entry` in `bpf/connections.h` reads the mark. This module does no
//! I/O.

use crate::host::bridged::Bridges;
use crate::kernel::conntrack::TCP;
use crate::kernel::nftables::{Chain, Field, Hook, Rule, Step};
use crate::pods::netfilter::{DNAT, ESTABLISHED};

/// The packet mark that makes the eBPF programs leave a connection to conntrack. It must match
/// `bpf/maps.h`.
const REUSED_MARK: u32 = 0x6;
const TCP_FLAGS: Field = Field::Transport {
    offset: 13,
    bytes: 1,
};
const SYN: u8 = 0x02;
const ACK: u8 = 0x10;

/// Builds the chain that marks connections to keep them off the fast path. It marks two kinds:
/// - A pod's connection whose SYN conntrack treats as part of an earlier connection.
/// - A connection that comes from a bridge and was translated by DNAT. `br_netfilter` translates it
///   before the eBPF programs see it, so the programs cannot detect the translation themselves.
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
    // Accept all packets other than SYNs early. Every forwarded packet passes through this chain,
    // so this keeps it cheap.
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
    // Priority 200 makes this chain run after other programs' chains, which might read or overwrite
    // the mark.
    Chain::filter("reused_entries", Hook::Forward, 200, rules)
}
