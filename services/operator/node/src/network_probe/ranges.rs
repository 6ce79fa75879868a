//! Shortens a node's list of used address ranges until it fits into the node's report. This module
//! does no I/O.

use ipnet::IpNet;

/// The private address ranges, and other reserved ranges that clusters commonly use for pods.
const PRIVATE: [&str; 7] = [
    "10.0.0.0/8",
    "100.64.0.0/10",
    "172.16.0.0/12",
    "192.168.0.0/16",
    "198.18.0.0/15",
    "240.0.0.0/4",
    "fc00::/7",
];
/// Limits how far [`widen`] may enlarge ranges when it merges them. Each step shortens an IPv4
/// prefix by one bit, and an IPv6 prefix by five bits. So private ranges may grow to /8. Public
/// ranges stop at /16 (IPv4) and /48 (IPv6), so that they never cover a private range.
const PRIVATE_STEPS: u8 = 24;
const PUBLIC_STEPS: u8 = 16;
/// Whenever the collected list reaches `COLLECTED_MAX` entries, it is shortened until its JSON fits
/// into `COLLECTED_BYTES`. This limits memory use on a node that has BGP routes for the whole
/// internet.
const COLLECTED_MAX: usize = 32_768;
const COLLECTED_BYTES: usize = 64_000;

/// Collects address ranges.
#[derive(Default)]
pub struct Ranges(Vec<IpNet>);

impl Ranges {
    pub fn add(&mut self, range: IpNet) {
        self.0.push(range);
        if self.0.len() >= COLLECTED_MAX {
            self.0 = self.fit(COLLECTED_BYTES);
        }
    }

    /// Returns the ranges as a list whose JSON fits into `bytes`. `bytes` must be 600 or more.
    ///
    /// If the ranges fit, they stay exact. Otherwise, nearby ranges are replaced by one larger
    /// range that covers them. The result always covers every private range. Public ranges get the
    /// remaining bytes. If the public ranges still do not fit after merging, the smallest of them
    /// are left out.
    pub fn fit(&self, bytes: usize) -> Vec<IpNet> {
        let blocks = Vec::from_iter(PRIVATE.iter().flat_map(|block| block.parse::<IpNet>()));
        let is_private = |range: &IpNet| {
            let overlaps = |block: &IpNet| block.contains(range) || range.contains(block);
            blocks.iter().any(overlaps)
        };
        let (private, public): (Vec<_>, Vec<_>) = self.0.iter().copied().partition(is_private);
        let private = IpNet::aggregate(&private);
        let public = IpNet::aggregate(&public);
        // Reserve some bytes for public ranges, because the node's own network may use public
        // addresses.
        let kept = size(&public).min(bytes / 8);
        let mut all = widen(private, bytes - kept, PRIVATE_STEPS);
        let room = bytes.saturating_sub(size(&all));
        let mut public = widen(public, room, PUBLIC_STEPS);
        public.sort_by_key(|range| std::cmp::Reverse(range.max_prefix_len() - range.prefix_len()));
        public.truncate(count_fitting(&public, room));
        all.extend(public);
        all
    }
}

/// Shortens a sorted list by merging nearby ranges into a larger range that covers them. Each step
/// merges ranges that are further apart. Stops when the list's JSON fits into `bytes`, or after
/// `steps` steps. A range with no other range nearby is not changed.
fn widen(mut ranges: Vec<IpNet>, bytes: usize, steps: u8) -> Vec<IpNet> {
    for step in 1..=steps {
        if count_fitting(&ranges, bytes) == ranges.len() {
            break;
        }
        ranges.dedup_by(|next, kept| {
            let length = match kept {
                IpNet::V4(_) => 32 - step,
                IpNet::V6(_) => 128 - 5 * step,
            };
            if !IpNet::new_assert(kept.addr(), length).contains(&*next) {
                return false;
            }
            while !kept.contains(&*next)
                && let Some(wider) = kept.supernet()
            {
                *kept = wider;
            }
            true
        });
        ranges = IpNet::aggregate(&ranges);
    }
    ranges
}

/// Returns the bytes that the ranges take in a JSON list, each with its quotes and a comma.
fn size(ranges: &[IpNet]) -> usize {
    ranges.iter().map(|range| range.to_string().len() + 3).sum()
}

fn count_fitting(ranges: &[IpNet], bytes: usize) -> usize {
    let mut total = 0;
    let fitting = ranges.iter().take_while(|range| {
        total += size(&[**range]);
        total <= bytes
    });
    fitting.count()
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;

    const BYTES: usize = 1_000;

    fn net(text: &str) -> IpNet {
        text.parse().expect("a range")
    }

    /// Promise: ranges stay exact while they fit. Among 50,000, every private one stays covered, and
    /// a free private range stays free (the control).
    #[test]
    fn private_ranges_are_widened_but_never_dropped() {
        let few = [
            "10.144.0.53/32",
            "fd00:144::/80",
            "2001:db8:1::/64",
            "192.0.2.0/24",
        ]
        .map(net);
        let mut ranges = Ranges::default();
        few.into_iter().for_each(|range| ranges.add(range));
        assert_eq!(ranges.fit(BYTES), few);

        let mut private = few[..2].to_vec();
        for number in 0..50_000_u32 {
            let scattered = number.wrapping_mul(2_654_435_761);
            let host = |bits: u32| IpNet::from(IpAddr::from(Ipv4Addr::from(bits)));
            // The public hosts are in 128.0.0.0/3, and the private ones in 10.0.0.0/9.
            ranges.add(host(128 << 24 | scattered >> 3));
            if number % 50 == 0 {
                let peer = host(10 << 24 | scattered >> 9);
                private.push(peer);
                ranges.add(peer);
            }
        }
        let fitted = ranges.fit(BYTES);
        let covers = |range: &IpNet| fitted.iter().any(|wider| wider.contains(range));
        assert!(size(&fitted) <= BYTES);
        assert!(private.iter().all(covers) && covers(&few[2]));
        assert!(fitted.contains(&few[0]) && !covers(&net("10.145.0.1/32")));
    }
}
