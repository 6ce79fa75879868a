//! Builds an address map, which shows the state of each address in a part of a subnet. A map of a
//! past time is the current map with all later changes undone, so it needs no history from before
//! that time.

use super::forecaster::Forecaster;
use super::index::{Index, state};
use berth_domain::address::{AddressRange, Subnet, address, number};
use berth_domain::id::Revision;
use berth_domain::ledger::Phases;
use berth_domain::outcome::Refusal;
use berth_domain::row::{Change, Phase, VSwitch};
use berth_proto::v1;
use berth_store::history::{HistoryReader, Scan, Term};
use berthd_leader::wall_clock::{date, now_wall_ms};
use berthd_replica::failure::Failure;
use berthd_replica::history::{Reader, address_keys, blocking, unreadable};
use ipnet::IpNet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// One map shows at most 2^`BLOCK_BITS` addresses, which is a /16 in IPv4.
const BLOCK_BITS: u8 = 16;
/// The time limit for building a map of a past time. It is shorter than the call's timeout.
const LOOKUP_TIME: Duration = Duration::from_secs(6);
/// If the index lacks at most this many of the events that a map needs, it is extended. Otherwise
/// the map is built from the history on disk. Indexing this many events takes about as long as
/// looking up a /16 on disk, and it also speeds up the next map.
const CATCH_UP_EVENTS_MAX: u64 = 200_000;
/// A subnet that is too large for one map is divided into blocks. A reply lists at most this many
/// of them.
const BLOCKS_MAX: usize = 256;
/// How far in the future a requested time may be, to allow for a caller whose clock is ahead of the
/// server's.
const CLOCKS_DIFFER_MS: u64 = 60_000;

/// The state of each address in a part of a subnet, at one ledger revision.
#[derive(Debug)]
pub struct Map {
    row: Arc<VSwitch>,
    subnet: Subnet,
    part: Subnet,
    states: Vec<u8>,
    revision: Revision,
    blocks: Vec<IpNet>,
}

impl Map {
    /// Builds the current map of a vSwitch, or of its part in `cidr`. Returns `None` if `cidr` does
    /// not overlap the vSwitch. This takes too long to run on the raft thread.
    pub fn of(
        phases: &Phases,
        revision: Revision,
        row: &Arc<VSwitch>,
        cidr: Option<IpNet>,
    ) -> Option<Self> {
        let touches = |subnet: &&Subnet| {
            cidr.is_none_or(|cidr| cidr.contains(&subnet.cidr) || subnet.cidr.contains(&cidr))
        };
        let subnet = *row.subnets().find(touches)?;
        let cidr = cidr
            .filter(|cidr| subnet.cidr.contains(cidr))
            .unwrap_or(subnet.cidr);
        let part = Subnet {
            cidr: block(cidr, number(cidr.network()))?,
            gateway: None,
        };
        let span = part.span();
        let mut states = vec![state(Phase::Free); part.size() as usize];
        phases
            .span(span)
            .for_each(|(at, phase)| states[(at - span.0) as usize] = state(phase));
        Some(Self {
            row: Arc::clone(row),
            subnet,
            part,
            states,
            revision,
            blocks: blocks(phases, subnet),
        })
    }

    /// Turns this map into the map at the earlier time `wall_ms`, by undoing all later changes.
    pub async fn rewind(
        mut self,
        history: &Reader,
        forecaster: &Forecaster,
        wall_ms: u64,
    ) -> Result<Self, Failure> {
        history.wait_for_whole_history(self.revision).await?;
        check_moment(wall_ms, self.earliest_wall_ms(history).await?)?;
        let revision = self.revision;
        let reader = history.clone();
        let store = history.store.clone();
        let deadline = Instant::now() + LOOKUP_TIME;
        let forecaster = forecaster.clone();
        let mut index = forecaster.index().await;
        let mut map = blocking(move || {
            let then = reader.revision_at(wall_ms)?.min(self.revision.0);
            while index.missing(then, self.revision.0) <= CATCH_UP_EVENTS_MAX && Instant::now() < deadline {
                if index.extend_to(&store, then, self.revision.0)? {
                    self.undo(&index, then);
                    return Ok(self);
                }
            }
            let indexed = index.groups();
            drop(index);
            forecaster.extend_index(then, self.revision.0);
            if Instant::now() > deadline || !self.look_up(&store, then, deadline)? {
                let reason = format!(
                    "the history is still being indexed ({indexed} events so far); try again shortly"
                );
                return Err(Failure::Unavailable { reason });
            }
            Ok(self)
        })
        .await?;
        let rows = [(map.row.id, Arc::clone(&map.row))].into();
        let rows = history.vswitches_at(wall_ms, rows, revision, 0..=u128::MAX);
        map.row = rows.await?.remove(&map.row.id).unwrap_or(map.row);
        Ok(map)
    }

    /// Rewinds the map to `revision` using the index. Each address gets the state it had before its
    /// first change after that revision.
    fn undo(&mut self, index: &Index, revision: u64) {
        let (first, last) = self.part.span();
        let mut undone = vec![false; self.states.len()];
        index.changes_after(
            (self.row.id, self.subnet.family()),
            revision,
            |at, before| {
                if (first..=last).contains(&at)
                    && !std::mem::replace(&mut undone[(at - first) as usize], true)
                {
                    self.states[(at - first) as usize] = before;
                }
            },
        );
        self.revision = Revision(revision);
    }

    /// Like [`Map::undo`], but reads each address's first later change from the history on disk.
    /// Returns false if the deadline passes first.
    fn look_up(
        &mut self,
        store: &HistoryReader,
        revision: u64,
        deadline: Instant,
    ) -> Result<bool, Failure> {
        let (first, last) = self.part.span();
        let terms = (first..=last).map(|at| Term {
            keys: address_keys(address(at)).collect(),
            wall_ms: 0..=u64::MAX,
        });
        let mut scan = store.index_scan(revision + 1..=self.revision.0, terms.collect());
        let mut undone = vec![false; self.states.len()];
        while scan.position().is_some() {
            if Instant::now() > deadline {
                return Ok(false);
            }
            for record in scan.step().map_err(unreadable)? {
                for change in Reader::decode_group_body(record.revision, &record.body)?.changes {
                    if let Change::Address {
                        vswitch,
                        address,
                        before,
                        ..
                    } = change
                        && vswitch == self.row.id
                        && (first..=last).contains(&number(address))
                    {
                        let place = (number(address) - first) as usize;
                        if !std::mem::replace(&mut undone[place], true) {
                            self.states[place] = state(Phase::of(before.as_ref()));
                            scan.set_last_wall_ms(place, 0);
                        }
                    }
                }
            }
        }
        self.revision = Revision(revision);
        Ok(true)
    }

    /// Returns the earliest time for which this vSwitch has a map, by looking up the revision that
    /// created it. That revision is the vSwitch's ID.
    async fn earliest_wall_ms(&self, history: &Reader) -> Result<u64, Failure> {
        Ok(history
            .wall_ms(Revision(self.row.id.0))
            .await?
            .unwrap_or_else(now_wall_ms))
    }

    /// Converts the map to its API message.
    pub async fn into_message(self, history: &Reader) -> Result<v1::AddressMap, Failure> {
        let earliest_wall_ms = self.earliest_wall_ms(history).await?;
        blocking(move || {
            Ok(v1::AddressMap {
                vswitch: self.row.name.to_string(),
                cidr: self.part.cidr.to_string(),
                subnet: self.subnet.cidr.to_string(),
                states: self.letters(),
                revision: self.revision.0,
                earliest_wall_ms,
                now_wall_ms: now_wall_ms(),
                blocks: self.blocks.iter().map(ToString::to_string).collect(),
            })
        })
        .await
    }

    fn letters(&self) -> String {
        let digit = |state: u8| b"0123456789abcdef"[usize::from(state)];
        let (first, last) = self.part.span();
        let place = |at: u128| (at.clamp(first, last) - first) as usize + usize::from(at > last);
        let places = |(from, to): (u128, u128)| place(from)..place(to.saturating_add(1));
        let span = |range: &AddressRange| (number(range.first), number(range.last));
        let mut letters = vec![digit(0); self.states.len()];
        for at in self.row.subnets().flat_map(|subnet| places(subnet.span())) {
            letters[at] = digit(self.states[at]);
        }
        for range in &self.row.excluded {
            letters[places(span(range))].fill(digit(state(Phase::Excluded)));
        }
        for reservation in self.row.reservations() {
            letters[places(span(&reservation.range))].fill(b'r');
        }
        String::from_utf8_lossy(&letters).into_owned()
    }
}

fn check_moment(wall_ms: u64, earliest_wall_ms: u64) -> Result<(), Refusal> {
    let now = now_wall_ms();
    let reason = if wall_ms < earliest_wall_ms {
        format!(
            "is before this subnet's retained history, which begins at {}; choose a later time",
            date(earliest_wall_ms)
        )
    } else if wall_ms > now + CLOCKS_DIFFER_MS {
        format!("is in the future; choose a time before {}", date(now))
    } else {
        return Ok(());
    };
    Err(Refusal::Invalid {
        field: "at_wall_ms",
        reason,
    })
}

/// Divides `cidr` into blocks of the largest size that one map can show, and returns the block that
/// contains the address `at`.
fn block(cidr: IpNet, at: u128) -> Option<IpNet> {
    let length = cidr.prefix_len().max(cidr.max_prefix_len() - BLOCK_BITS);
    Some(IpNet::new(address(at), length).ok()?.trunc())
}

fn blocks(phases: &Phases, subnet: Subnet) -> Vec<IpNet> {
    let (first, last) = subnet.span();
    let from = |at| block(subnet.cidr, phases.span((at, last)).next()?.0);
    let next = |before: &IpNet| from(number(before.broadcast()).checked_add(1)?);
    std::iter::successors(from(first), next)
        .take(BLOCKS_MAX)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use berth_domain::Ledger;
    use berth_domain::command::{Command, Header, Reclaim, Stock};
    use berth_domain::id::{ClusterId, NodeId, VSwitchId};
    use berth_store::history;
    use berthd_replica::history::record;
    use berthd_replica::samples::{create_vswitch, proposal, register_node};

    /// Promise: without the index, the map of each past revision is what it was then.
    #[test]
    fn a_past_map_needs_no_index() {
        let directory = tempfile::tempdir().expect("a directory");
        history::create(directory.path()).expect("created");
        let (mut writer, store) =
            history::open(directory.path(), Default::default()).expect("opened");
        let mut ledger = Ledger::new(ClusterId::new("test").expect("a name"));
        let map = |ledger: &Ledger| {
            let row = ledger.vswitches().next().expect("created");
            Map::of(&ledger.phases(), ledger.revision(), row, None).expect("a map")
        };
        let mut due = vec![
            create_vswitch("a", "10.0.0.0/28", 0),
            register_node("n1", 4),
        ];
        let mut past = Vec::new();
        for step in 0..9 {
            let vswitch = VSwitchId(1);
            let node = NodeId(2);
            let addresses = vec![[10, 0, 0, 2 + step % 3].into()];
            due.push(proposal(match step {
                3..6 => Command::Reclaim(Reclaim {
                    vswitch,
                    node,
                    addresses,
                }),
                _ => Command::Stock(Stock {
                    vswitch,
                    node,
                    eni: None,
                    addresses,
                }),
            }));
            let header = Header {
                ledger_time_ms: 1,
                wall_time_ms: 1,
            };
            let groups = ledger.apply(&header, std::mem::take(&mut due)).groups;
            writer
                .append(groups.iter().map(|group| record(1, group)).collect())
                .expect("stored");
            past.push(map(&ledger));
        }
        writer.commit().expect("stored");
        assert!(past.windows(2).all(|pair| pair[0].states != pair[1].states));
        let deadline = Instant::now() + Duration::from_secs(600);
        for then in past {
            let mut now = map(&ledger);
            assert!(
                now.look_up(&store, then.revision.0, deadline)
                    .expect("read")
            );
            assert_eq!(now.states, then.states);
        }
    }
}
