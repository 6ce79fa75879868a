//! Tracks which hosts answer this node's ARP or ND requests for one address. This module does no
//! I/O.

use std::collections::{BTreeMap, BTreeSet};

use berth_datapath::Mac;

use super::MISSES;

/// The maximum number of hosts to record for one request. It limits our memory use if a faulty link
/// delivers answers from very many MACs.
const HOSTS_MAX: usize = 16;

#[derive(Debug, Default)]
pub struct Responders {
    /// Maps each host to the number of requests that we have sent since the host last answered.
    misses: BTreeMap<Mac, usize>,
    /// The number of requests whose answers have been recorded.
    requests: usize,
}

impl Responders {
    /// Records which hosts answered one request. A host that has now missed `MISSES` requests in a
    /// row is removed. Returns the removed hosts.
    pub fn record(&mut self, answers: &BTreeSet<Mac>) -> Vec<Mac> {
        self.requests = self.requests.saturating_add(1);
        self.misses.values_mut().for_each(|misses| *misses += 1);
        self.misses
            .extend(answers.iter().take(HOSTS_MAX).map(|host| (*host, 0)));
        let silent = self.misses.extract_if(.., |_, misses| *misses >= MISSES);
        silent.map(|(host, _)| host).collect()
    }

    /// Returns the hosts that have answered one of the last three requests.
    pub fn hosts(&self) -> impl Iterator<Item = Mac> {
        self.misses.keys().copied()
    }

    /// Returns true if a node has missed all of the last three requests. `macs` lists the node's
    /// MACs. If they are unknown, `macs` is empty, and an answer from any host counts as the node's
    /// answer.
    pub fn is_silent(&self, macs: &[Mac]) -> bool {
        let is_own = |host| macs.is_empty() || macs.contains(&host);
        self.requests >= MISSES && !self.hosts().any(is_own)
    }

    /// Returns the MAC in `macs` that answered most recently. Considers only the answers to the
    /// last three requests.
    pub fn find_responder(&self, macs: &[Mac]) -> Option<Mac> {
        let own = self.misses.iter().filter(|(host, _)| macs.contains(host));
        own.min_by_key(|(_, misses)| **misses)
            .map(|(host, _)| *host)
    }

    /// Returns a MAC from `macs` that answered the last request, if there is one.
    pub fn find_last_responder(&self, macs: &[Mac]) -> Option<Mac> {
        let mut all = macs.iter().copied();
        all.find(|mac| self.misses.get(mac) == Some(&0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: an announcer counts as silent after three missed requests in a row, even if another
    /// host answers. Control: two misses, or too few requests after a start, are not enough.
    #[test]
    fn three_misses_make_an_announcer_silent() {
        let announcer = Mac([2; 6]);
        let other = Mac([4; 6]);
        let mut responders = Responders::default();
        let mut is_silent_after = |host| {
            let vanished = responders.record(&BTreeSet::from([host]));
            let is_silent = responders.is_silent(&[announcer]);
            assert_eq!(vanished.contains(&announcer), is_silent);
            is_silent
        };
        let answers = [other, other, announcer, other, other, other, announcer];
        assert_eq!(
            answers.map(&mut is_silent_after),
            [false, false, false, false, false, true, false]
        );
    }

    /// Promise: an announcer's MAC stays known after a missed answer, so that it is still asked by
    /// unicast. Control: the MAC is forgotten once the announcer is silent.
    #[test]
    fn a_mac_is_known_until_it_is_silent() {
        let announcer = Mac([2; 6]);
        let mut responders = Responders::default();
        responders.record(&[announcer].into());
        let known = [(); MISSES].map(|()| {
            responders.record(&BTreeSet::new());
            responders.find_responder(&[announcer])
        });
        assert_eq!(known, [Some(announcer), Some(announcer), None]);
    }
}
