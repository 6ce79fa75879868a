//! What a rule asks of a connection's original destination. Behind kube-proxy's translation, that is how a rule names a Service. Pure.

use std::net::IpAddr;

use super::{Loaded, Summary, padded};
use crate::kernel::netlink::{attributes, find, find_text};

impl Summary {
    /// Like [`Summary::of_line`], for the original destination alone.
    pub fn original_of_line(line: &str) -> Self {
        let mut summary = Self::default();
        let words = Vec::from_iter(line.split('"').step_by(2).flat_map(str::split_whitespace));
        for words in words.windows(3) {
            summary.tests_address |= words[1] == "--ctorigdst";
            summary.tests_port |= words[1] == "--ctorigdstport";
            match *words {
                ["!", ..] => {}
                [_, "--ctorigdst", text] => {
                    summary.network = text.parse().or(text.parse::<IpAddr>().map(Into::into)).ok()
                }
                [_, "--ctorigdstport", port] => summary.port = port.parse().ok(),
                _ => {}
            }
        }
        summary
    }

    /// `is_ipv6`: the table's family is ip6.
    pub(crate) fn original_of_expressions(expressions: &[u8], is_ipv6: bool) -> Self {
        let mut summary = Self::default();
        let mut loaded = None;
        for (_, expression) in attributes(expressions) {
            loaded = summary.read_original(expression, loaded, is_ipv6);
            summary.tests_address |= matches!(loaded, Some(Loaded::Destination { .. }));
            summary.tests_port |= matches!(loaded, Some(Loaded::Port));
        }
        summary
    }

    fn read_original(
        &mut self,
        expression: &[u8],
        loaded: Option<Loaded>,
        is_ipv6: bool,
    ) -> Option<Loaded> {
        let data = find(expression, &[2])?;
        let address = |is_ipv6| Some(Loaded::Destination { is_ipv6, bits: 128 });
        match find_text(expression, &[1])? {
            // IP_CT_DIR_ORIGINAL; then NFT_CT_DST, NFT_CT_PROTO_DST, NFT_CT_DST_IP and NFT_CT_DST_IP6.
            "ct" if find(data, &[3])? == [0] => match u32::from_be_bytes(padded(find(data, &[2])?))
            {
                9 => address(is_ipv6),
                12 => Some(Loaded::Port),
                20 => address(false),
                22 => address(true),
                _ => None,
            },
            "bitwise" | "cmp" => self.read(expression, loaded),
            "match" if find_text(data, &[1])? == "conntrack" => {
                self.read_conntrack(find(data, &[3])?.first_chunk()?, is_ipv6);
                None
            }
            _ => None,
        }
    }

    /// struct xt_conntrack_mtinfo3
    fn read_conntrack(&mut self, info: &[u8; 162], is_ipv6: bool) {
        const ADDRESS: u16 = 1 << 3;
        const PORT: u16 = 1 << 9;
        let [first_port, tested, inverted, last_port] =
            [140, 146, 148, 156].map(|at| u16::from_ne_bytes(padded(&info[at..])));
        self.tests_address |= tested & ADDRESS != 0;
        self.tests_port |= tested & PORT != 0;
        if tested & !inverted & ADDRESS != 0 {
            let bits = u128::from_be_bytes(padded(&info[48..])).leading_ones();
            let bytes = if is_ipv6 { 16 } else { 4 };
            self.compare(Loaded::Destination { is_ipv6, bits }, &info[32..][..bytes]);
        }
        if tested & !inverted & PORT != 0 && first_port == last_port {
            self.port = Some(first_port);
        }
    }
}
