//! Sends a batch of pings to routers, and collects their outcomes on the next tick. The calls block
//! the thread.

use std::collections::BTreeMap;
use std::net::IpAddr;

use berth_datapath::Error;
use berth_datapath::echo::{Echoes, Hop};
use tracing::debug;

use super::schedule::{Attempt, Outcome};
use crate::features::ping;

pub struct Pinger {
    echoes: Echoes,
    sequence: u16,
    /// The attempts that are waiting for replies, each with the ping that was sent to each of its
    /// routers.
    pending: Vec<(Attempt, Vec<Sent>)>,
    controls: BTreeMap<Hop, Sent>,
}

/// The sequence number of a ping, or `None` if the kernel refused to send it.
type Sent = Option<u16>;

impl Pinger {
    pub fn open() -> Result<Self, Error> {
        Ok(Self {
            echoes: Echoes::open()?,
            sequence: 0,
            pending: Vec::new(),
            controls: BTreeMap::new(),
        })
    }

    pub fn send(&mut self, attempts: Vec<Attempt>) -> Result<(), Error> {
        self.echoes.repair()?;
        let mut controls = BTreeMap::new();
        for attempt in attempts {
            let mut pings = Vec::new();
            for target in &attempt.setup.targets {
                pings.push(self.ping(attempt.address, &target.hop, attempt.copies));
                controls.insert(target.hop.clone(), None);
            }
            self.pending.push((attempt, pings));
        }
        // Send the control pings, which come from the node's own address, last. If a router's rate
        // limit drops a pod's ping, it then drops the control ping too. So we do not mistake the
        // rate limit for a routing failure.
        for (hop, sent) in &mut controls {
            *sent = self.ping(hop.own, hop, 1);
        }
        self.controls = controls;
        Ok(())
    }

    /// Returns the attempts of the previous tick, each with the outcome for each of its routers.
    pub fn outcomes(&mut self) -> Result<Vec<(Attempt, Vec<Outcome>)>, Error> {
        let pending = std::mem::take(&mut self.pending);
        if pending.is_empty() {
            return Ok(Vec::new());
        }
        let answers = self.echoes.answers()?;
        let outcome = |hop: &Hop, sent: Sent| {
            let control = self.controls.get(hop).copied().flatten();
            match sent {
                None => Outcome::NotSent,
                Some(ping) if answers.routed.contains(&ping) => Outcome::Answered,
                _ if !control.is_some_and(|ping| answers.routed.contains(&ping)) => Outcome::Silent,
                Some(ping) if answers.arrived.contains(&ping) => Outcome::DroppedHere,
                Some(_) => Outcome::Missed,
            }
        };
        let all = pending.into_iter().map(|(attempt, pings)| {
            let targets = attempt.setup.targets.iter().zip(pings);
            let outcomes = targets
                .map(|(target, sent)| outcome(&target.hop, sent))
                .collect();
            (attempt, outcomes)
        });
        Ok(all.collect())
    }

    fn ping(&mut self, from: IpAddr, hop: &Hop, copies: u32) -> Sent {
        self.sequence = self.sequence.wrapping_add(1);
        let packet = self.echoes.request(from, hop.router, self.sequence);
        if let Err(reason) = ping::send(&packet, hop, copies) {
            debug!(%reason, %from, to = %hop.router, "cannot send a ping");
            return None;
        }
        Some(self.sequence)
    }
}
