//! Runs the survey, which scans one vSwitch after another for foreign addresses (those that other
//! cloud resources use). Berth avoids these addresses, and frees them again when their owners are
//! gone.

use super::{CloudRequest, CloudState, Effect, NO_OWNER};
use crate::cloud::foreign_addresses::{ForeignAddresses, commands};
use crate::periods::PERIODS;
use crate::term::CloudErrors;
use berth_cloud::budget::{Lane, Level};
use berth_cloud::conductor::EniQuery;
use berth_cloud::eni::{Eni as CloudEni, PartialEni};
use berth_cloud::id::CloudVSwitchId;
use berth_cloud::reply::{Body, Reply};
use berth_cloud::{Call, Error};
use berth_domain::command::NoteForeign;
use berth_domain::id::{JobId, VSwitchId};
use berth_domain::row::VSwitch;
use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Some resources, such as load balancers, use addresses without a visible ENI, so a scan cannot
/// tell when they are gone. Once in this many rounds, Berth therefore frees the foreign addresses
/// that no scan shows. If such an address is still in use, the cloud rejects the attempt to assign
/// it, and Berth marks it as foreign again.
const RETRY_HIDDEN_EVERY_ROUNDS: u32 = 6;
/// The pause before a failed periodic scan is repeated.
const RETRY_FAILED_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub(super) struct Surveys {
    /// The time of the next round of scans, or `None` if scanning is disabled.
    next_ms: Option<u64>,
    rounds: u32,
    /// The vSwitches that remain to be scanned in this round.
    left: Vec<VSwitchId>,
    /// The vSwitches whose scan failed. They are scanned again at `retry_ms`.
    failed: Vec<VSwitchId>,
    retry_ms: Option<u64>,
    is_in_flight: bool,
    /// The addresses that other cloud resources used in each vSwitch at its last scan.
    last_foreign: BTreeMap<VSwitchId, BTreeSet<IpAddr>>,
    /// The scans in progress, by their sequence number.
    open: BTreeMap<u64, Surveying>,
    /// The cloud's CIDR reservations, keyed by vSwitch and by whether they are IPv6. If listing
    /// them fails, the previous entry is kept. This happens, for example, if an older access policy
    /// (RAM) does not permit the call.
    reservations: BTreeMap<(VSwitchId, bool), Vec<IpNet>>,
}

/// A scan of one vSwitch that is in progress. The scan lists ENIs and CIDR reservations
/// concurrently, because pods may be waiting for the result.
#[derive(Debug)]
struct Surveying {
    vswitch: VSwitchId,
    foreign: Taken,
    lists_left: usize,
    /// True if address requests are waiting for this scan. Such a scan is not part of a periodic
    /// round.
    is_awaited: bool,
}

/// One paginated listing that belongs to the scan of a vSwitch.
#[derive(Debug)]
pub(super) struct SurveyList {
    survey: u64,
    pub call: Box<Call>,
    /// The CIDR reservations from the pages received so far.
    blocks: Vec<IpNet>,
}

/// The addresses and IPv6 blocks that other cloud resources use in a vSwitch.
#[derive(Debug, Default)]
struct Taken {
    addresses: BTreeSet<IpAddr>,
    ipv6_blocks: Vec<IpNet>,
}

impl Taken {
    /// Adds a CIDR block. An IPv4 block is expanded into single addresses, which the ledger can
    /// store because no vSwitch is larger than a /16.
    fn add_block(&mut self, block: IpNet) {
        match block {
            IpNet::V4(block) => {
                let all = block.network()..=block.broadcast();
                self.addresses.extend(all.take(1 << 16).map(IpAddr::V4));
            }
            IpNet::V6(_) => self.ipv6_blocks.push(block),
        }
    }
}

// === impl Surveys ===

impl Surveys {
    /// Schedules the first round of scans relative to `now_ms`. With `None`, no round ever runs.
    pub fn new(now_ms: Option<u64>) -> Self {
        Self {
            next_ms: now_ms.map(|now_ms| now_ms + PERIODS.survey.first_ms),
            ..Self::default()
        }
    }

    pub(crate) fn due_ms(&self) -> Option<u64> {
        let due_ms = self.next_ms.into_iter().chain(self.retry_ms).min();
        due_ms.filter(|_| !self.is_in_flight)
    }
}

// === impl CloudState ===

impl CloudState {
    /// Starts a round of vSwitch scans if one is due, or repeats the scans that failed. Both are
    /// skipped while the cloud API is failing, because they are not essential.
    pub(super) fn survey(&mut self, now_ms: u64) {
        if self.surveys.due_ms().is_none_or(|due_ms| now_ms < due_ms) {
            return;
        }
        self.surveys.retry_ms = None;
        self.surveys.left = std::mem::take(&mut self.surveys.failed);
        let is_round = self.surveys.next_ms.is_some_and(|due_ms| due_ms <= now_ms);
        if is_round {
            self.surveys.next_ms = Some(now_ms + PERIODS.survey.every_ms);
        }
        if self.budget.level() != Level::Normal {
            return;
        }
        if is_round {
            self.surveys.rounds += 1;
            self.surveys.left = self.vswitches.keys().copied().collect();
        }
        self.survey_next();
    }

    fn survey_next(&mut self) {
        self.surveys
            .left
            .retain(|id| self.vswitches.contains_key(id));
        let next = self.surveys.left.pop();
        self.surveys.is_in_flight = next.is_some();
        if let Some(vswitch) = next {
            self.begin_survey(vswitch, false);
        }
    }

    /// Scans one vSwitch immediately, outside the periodic rounds. This is requested when Berth is
    /// about to use addresses of that vSwitch for the first time.
    pub(crate) fn on_survey_wanted(
        &mut self,
        row: &VSwitch,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        self.record_vswitch(row);
        if self.vswitches.contains_key(&row.id) && self.budget.level() == Level::Normal {
            self.begin_survey(row.id, true);
        } else {
            out.push(Effect::SurveyFailed(row.id));
        }
        self.send(now_ms, troubles, out);
    }

    fn begin_survey(&mut self, vswitch: VSwitchId, is_awaited: bool) {
        let Some(cloud) = self.vswitches.get(&vswitch) else {
            return;
        };
        let reservations = |is_ipv6| Call::ListVSwitchCidrReservations {
            vswitch: cloud.clone(),
            is_ipv6,
            page: None,
        };
        let enis = Call::DescribeNetworkInterfaces(EniQuery::VSwitch(cloud.clone()).filter());
        let calls = [enis, reservations(false), reservations(true)];
        self.number += 1;
        let survey = self.number;
        let surveying = Surveying {
            vswitch,
            foreign: Taken::default(),
            lists_left: calls.len(),
            is_awaited,
        };
        self.surveys.open.insert(survey, surveying);
        for call in calls {
            let list = SurveyList {
                survey,
                call: Box::new(call),
                blocks: Vec::new(),
            };
            self.ask_survey(list, is_awaited);
        }
    }

    fn ask_survey(&mut self, list: SurveyList, is_awaited: bool) {
        let lane = if is_awaited {
            Lane::WaitingPod
        } else {
            Lane::Look
        };
        self.enqueue(CloudRequest::Survey(list), lane, NO_OWNER);
    }

    /// Handles a failed scan. Any address requests that were waiting for the scan may now proceed.
    /// If the scan was part of a periodic round, the round continues with the next vSwitch, unless
    /// the cloud API is failing as a whole.
    fn survey_failed(&mut self, surveying: &Surveying, now_ms: u64, out: &mut Vec<Effect>) {
        if surveying.is_awaited {
            out.push(Effect::SurveyFailed(surveying.vswitch));
            return;
        }
        self.surveys.failed.push(surveying.vswitch);
        self.surveys.retry_ms = Some(now_ms + RETRY_FAILED_MS);
        if self.budget.level() != Level::Normal {
            self.surveys.left.clear();
        }
        self.survey_next();
    }

    fn add_foreign(&self, enis: &[CloudEni], partial: &[PartialEni], foreign: &mut Taken) {
        let known = self.known_ids();
        // An ENI that is in the ledger counts as ours even if it has lost its tag.
        let is_ours =
            |eni: &&CloudEni| known.contains(eni.id.as_str()) || self.is_transiently_unknown(eni);
        let others = enis.iter().filter(|eni| !is_ours(eni));
        foreign
            .addresses
            .extend(others.flat_map(CloudEni::addresses));
        foreign
            .addresses
            .extend(partial.iter().flat_map(|eni| &eni.addresses));
        // Berth never assigns IP prefixes, so a prefix is foreign even if it is on one of our ENIs.
        let prefixes = enis.iter().flat_map(|eni| &eni.prefixes);
        for prefix in prefixes.chain(partial.iter().flat_map(|eni| &eni.prefixes)) {
            foreign.add_block(*prefix);
        }
    }

    /// Handles one page of a vSwitch scan, or the failure to fetch it.
    pub(super) fn on_survey_page(
        &mut self,
        mut list: SurveyList,
        answer: Result<Reply, Error>,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        let Some(mut surveying) = self.surveys.open.remove(&list.survey) else {
            return;
        };
        if !surveying.is_awaited {
            self.failing_lists
                .record_answer(&list.call, &answer, &PERIODS.survey, now_ms);
        }
        let has_more = match (&mut *list.call, answer.map(|reply| reply.body)) {
            (Call::DescribeNetworkInterfaces(filter), Ok(Body::Enis(page))) => {
                self.add_foreign(&page.items, &page.partial, &mut surveying.foreign);
                filter.page = page.next;
                filter.page.is_some()
            }
            (
                Call::ListVSwitchCidrReservations { is_ipv6, page, .. },
                Ok(Body::Reservations(found)),
            ) => {
                list.blocks.extend(found.items);
                *page = found.next;
                if page.is_none() {
                    self.surveys
                        .reservations
                        .insert((surveying.vswitch, *is_ipv6), list.blocks.clone());
                }
                page.is_some()
            }
            (Call::ListVSwitchCidrReservations { .. }, _) => false,
            _ => return self.survey_failed(&surveying, now_ms, out),
        };
        let survey = list.survey;
        if has_more {
            self.ask_survey(list, surveying.is_awaited);
        } else {
            surveying.lists_left -= 1;
        }
        if surveying.lists_left == 0 {
            return self.end_survey(surveying, troubles, out);
        }
        self.surveys.open.insert(survey, surveying);
    }

    fn end_survey(
        &mut self,
        surveying: Surveying,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        let Surveying {
            vswitch,
            foreign: mut theirs,
            is_awaited,
            ..
        } = surveying;
        let reserved = self
            .surveys
            .reservations
            .range((vswitch, false)..=(vswitch, true));
        for block in reserved.flat_map(|(_, blocks)| blocks) {
            theirs.add_block(*block);
        }
        troubles
            .ipv6_blocks
            .insert(vswitch, IpNet::aggregate(&theirs.ipv6_blocks).into());
        theirs
            .addresses
            .extend(troubles.drift.unknown.values().flatten());
        let before = self
            .surveys
            .last_foreign
            .insert(vswitch, theirs.addresses.clone());
        out.push(Effect::ForeignAddresses(ForeignAddresses {
            vswitch,
            current: theirs.addresses,
            previous: before.unwrap_or_default(),
            tries_all: !is_awaited
                && self
                    .surveys
                    .rounds
                    .is_multiple_of(RETRY_HIDDEN_EVERY_ROUNDS),
        }));
        if !is_awaited {
            self.survey_next();
        }
    }

    /// Records the addresses of the unmanaged ENIs in `enis` and `partial` as foreign (used outside
    /// Berth).
    ///
    /// When the cloud rejects an address, the job lists all ENIs of the vSwitch. This method
    /// records the result before the job reports its failure, so that the next job avoids these
    /// addresses.
    pub(super) fn note_foreign(
        &mut self,
        cloud: &CloudVSwitchId,
        enis: &[CloudEni],
        partial: &[PartialEni],
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        let mut foreign = Taken::default();
        self.add_foreign(enis, partial, &mut foreign);
        for (&vswitch, _) in self.vswitches.iter().filter(|(_, id)| *id == cloud) {
            let blocks = troubles.ipv6_blocks.entry(vswitch).or_default();
            *blocks = IpNet::aggregate(&[&blocks[..], &foreign.ipv6_blocks[..]].concat()).into();
            let shown = self.surveys.last_foreign.entry(vswitch).or_default();
            let come = foreign
                .addresses
                .iter()
                .copied()
                .filter(|at| shown.insert(*at))
                .collect();
            let notes = commands(&NoteForeign {
                vswitch,
                come,
                gone: Vec::new(),
            });
            out.extend(
                notes
                    .into_iter()
                    .map(|note| Effect::propose(note, JobId(0))),
            );
        }
    }
}
