//! Berth's bits of a packet's mark. The manual lists those of other programs, which these avoid.

use std::fmt;

/// Packets with this bit skip the pods' source rules, and are routed like the node's own. AWS's plugin uses it for the same, so other
/// programs avoid it.
pub const MARK: u32 = 0x80;
/// On packets of a fast flow that pass the node's stack, which must neither track nor judge them.
pub const FAST_MARK: u32 = 0x10;
/// Packets with this bit go back to their pod, and leave by its ENI.
pub const VIA_POD_MARK: u32 = 0x08;

/// What a routing rule asks of a packet's mark. The default matches every packet.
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

/// As `ip rule` takes it.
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
