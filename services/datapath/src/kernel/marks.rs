//! The bits of the packet mark that Berth uses. They are chosen not to collide with the bits that
//! other programs use. Berth's manual lists those programs and their bits.

use std::fmt;

/// Packets with this mark bit skip the source-based routing rules for pods, and are routed like the
/// node's own packets. The AWS VPC CNI plugin uses the same bit for the same purpose, so other
/// programs already avoid it.
pub const MARK: u32 = 0x80;
/// The mark bit for a packet that has to pass through the node's network stack although its flow is
/// on the eBPF fast path. nftables must neither track such a packet nor check it against
/// NetworkPolicies.
pub const FAST_MARK: u32 = 0x10;
/// Packets with this mark bit are routed back into the pod that sent them, so that they leave
/// through the pod's own ENI.
pub const VIA_POD_MARK: u32 = 0x08;
/// The mark that lets a packet of an isolated or fenced pod pass the routing rules that guard the
/// pod. A packet has this mark only while it is routed. No other program sets both bits, or routes
/// by one of them: 0x8000 is the bit with which older kube-proxies request a drop.
pub const GUARD_MARK: u32 = 0x8000 | FAST_MARK;

/// A routing rule's condition on the packet mark. The default value matches every packet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    pub value: u32,
    pub mask: u32,
}

impl Mark {
    pub const fn with(bit: u32) -> Self {
        Self {
            value: bit,
            mask: bit,
        }
    }

    pub const fn without(bit: u32) -> Self {
        Self {
            value: 0,
            mask: bit,
        }
    }

    #[cfg(test)]
    pub const fn exactly(value: u32) -> Self {
        Self {
            value,
            mask: u32::MAX,
        }
    }

    pub fn matches(self, mark: u32) -> bool {
        (mark ^ self.value) & self.mask == 0
    }
}

/// Formats the condition in the syntax of `ip rule`.
impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "fwmark {:#x}/{:#x}", self.value, self.mask)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: no bit of Berth's is one that a common program sets or reads on pods' packets.
    #[test]
    fn other_programs_bits_are_avoided() {
        for (program, bits) in [
            ("Talos", 0x60),
            ("Cilium", 0xf00),
            ("portmap", 0x2000),
            ("kube-proxy", 0xc000),
            ("Calico and Tailscale", 0xffff_0000),
            ("NetBird", 0x1_bd23),
        ] {
            assert_eq!((MARK | FAST_MARK | VIA_POD_MARK) & bits, 0, "{program}");
        }
    }
}
