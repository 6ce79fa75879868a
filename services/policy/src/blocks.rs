//! Converts a NetworkPolicy `ipBlock` into a list of prefixes, by subtracting its `except` ranges.

use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

/// A sorted list of non-overlapping prefixes, all of the same IP family.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Blocks(Arc<[IpNet]>);

impl Blocks {
    /// Subtracts the `except` ranges from `cidr`. Fails if a range is invalid, or if the result
    /// needs more than `prefixes_max` prefixes.
    pub fn new(cidr: &str, except: &[String], prefixes_max: usize) -> Result<Self, String> {
        let block = parse(cidr)?;
        let holes = except.iter().map(|text| match parse(text)? {
            hole if hole.addr().is_ipv4() == block.addr().is_ipv4() => Ok(hole),
            _ => Err(format!(
                "the ipBlock exception {text} is not of the same IP family as {cidr}; remove that exception"
            )),
        });
        let mut open = vec![(block, holes.collect::<Result<Vec<_>, _>>()?)];
        let mut prefixes = Vec::new();
        while let Some((block, mut holes)) = open.pop() {
            if holes.iter().any(|hole| hole.contains(&block)) {
                continue;
            }
            holes.retain(|hole| block.contains(hole));
            if holes.is_empty() {
                prefixes.push(block);
            } else {
                open.extend(halves(block).rev().map(|half| (half, holes.clone())));
            }
            if prefixes.len() > prefixes_max {
                return Err(format!(
                    "the ipBlock {cidr} has too many exceptions: it expands to more than {prefixes_max} prefixes; use fewer exceptions"
                ));
            }
        }
        Ok(Self(prefixes.into()))
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        let first = self.0.partition_point(|block| block.broadcast() < address);
        self.0
            .get(first)
            .is_some_and(|block| block.contains(&address))
    }

    pub fn prefixes(&self) -> &[IpNet] {
        &self.0
    }
}

/// Parses a CIDR and clears its host bits. Kubernetes also accepts host bits and ignores them.
fn parse(text: &str) -> Result<IpNet, String> {
    let block = text.parse::<IpNet>().map(|block| block.trunc());
    block.map_err(|_| format!("{text:?} is not a CIDR such as 10.0.0.0/8"))
}

fn halves(block: IpNet) -> impl DoubleEndedIterator<Item = IpNet> {
    let ends = [block.network(), block.broadcast()].into_iter();
    ends.filter_map(move |end| Some(IpNet::new(end, block.prefix_len() + 1).ok()?.trunc()))
}
