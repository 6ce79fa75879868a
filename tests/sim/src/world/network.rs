//! Messages on their way: late, lost, doubled, overtaken, cut off in either direction.

use super::plan::Plan;
use berth_raft::status::Sender;
use berth_testkit_core::random::Random;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// One message on its way.
#[derive(Clone, Debug)]
pub struct Packet {
    /// Who sent it, and from which store.
    pub from: Sender,
    pub to: u64,
    /// Encoded.
    pub message: Bytes,
}

/// All links.
#[derive(Default)]
pub struct Network {
    under_way: BTreeMap<(u64, u64), Packet>,
    last_number: u64,
    /// Directed links that are cut.
    cut: BTreeSet<(u64, u64)>,
    /// The directed link whose packets a script keeps in `held`.
    held_link: Option<(u64, u64)>,
    held: Vec<Packet>,
}

// === impl Network ===

impl Network {
    pub(super) fn send(&mut self, now: u64, packet: Packet, plan: &Plan, random: &mut Random) {
        if self.cut.contains(&(packet.from.member, packet.to)) || random.chance(plan.loss_per_mille)
        {
            return;
        }
        if self.held_link == Some((packet.from.member, packet.to)) {
            return self.held.push(packet);
        }
        if random.chance(plan.duplicate_per_mille) {
            self.put(
                now + random.between(1, plan.delay_moments_max),
                packet.clone(),
            );
        }
        self.put(now + random.between(1, plan.delay_moments_max), packet);
    }

    pub(super) fn put(&mut self, due: u64, packet: Packet) {
        self.last_number += 1;
        self.under_way.insert((due, self.last_number), packet);
    }

    pub(super) fn arrivals(&mut self, now: u64) -> Vec<Packet> {
        let later = self.under_way.split_off(&(now + 1, 0));
        std::mem::replace(&mut self.under_way, later)
            .into_values()
            .collect()
    }

    pub fn hold(&mut self, from: u64, to: u64) {
        self.held_link = Some((from, to));
    }

    pub fn deliver_held(&mut self, now: u64) {
        self.held_link = None;
        for packet in std::mem::take(&mut self.held) {
            self.put(now, packet);
        }
    }

    /// Cuts one direction.
    pub fn cut(&mut self, from: u64, to: u64) {
        self.cut.insert((from, to));
    }

    /// Cuts a member off, both ways.
    pub fn isolate(&mut self, member: u64, others: &[u64]) {
        for other in others.iter().filter(|other| **other != member) {
            self.cut.insert((member, *other));
            self.cut.insert((*other, member));
        }
    }

    /// All links are whole again.
    pub fn heal(&mut self) {
        self.cut.clear();
    }

    /// Cuts links at random: one member off, one direction, or two sides.
    pub(super) fn cut_some(&mut self, members: &[u64], random: &mut Random) {
        self.heal();
        if members.len() < 2 || random.chance(500) {
            return;
        }
        let pick = |random: &mut Random| members[random.below(members.len() as u64) as usize];
        match random.below(3) {
            0 => {
                let member = pick(random);
                self.isolate(member, members);
            }
            1 => {
                let (from, to) = (pick(random), pick(random));
                self.cut(from, to);
            }
            _ => {
                let side: BTreeSet<u64> = members
                    .iter()
                    .copied()
                    .filter(|_| random.chance(500))
                    .collect();
                for (from, to) in members
                    .iter()
                    .flat_map(|from| members.iter().map(move |to| (*from, *to)))
                {
                    if side.contains(&from) != side.contains(&to) {
                        self.cut(from, to);
                    }
                }
            }
        }
    }
}
