//! Scans one vSwitch after the other for foreign addresses. Berth then avoids them, and frees them when their owners have gone.

use super::{CloudRequest, CloudState, Effect, NOBODY};
use crate::cloud::foreign_addresses::{ForeignAddresses, commands};
use crate::periods::PERIODS;
use crate::term::CloudErrors;
use berth_cloud::budget::{Lane, Level};
use berth_cloud::call::DescribeNetworkInterfaces;
use berth_cloud::conductor::Look;
use berth_cloud::eni::Eni as CloudEni;
use berth_cloud::id::CloudVSwitchId;
use berth_domain::command::NoteForeign;
use berth_domain::id::{JobId, VSwitchId};
use berth_domain::row::VSwitch;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Load balancers and their like have addresses without an ENI that anybody is shown. Each so many rounds such an address is tried again: if it is
/// taken still, the cloud refuses a call, and it is foreign again.
const TRIED_EACH: u32 = 6;

#[derive(Debug, Default)]
pub(super) struct Surveys {
    /// None = never.
    next_ms: Option<u64>,
    rounds: u32,
    /// Of this round.
    left: Vec<VSwitchId>,
    is_out: bool,
    /// Others' addresses, by the last look.
    shown: BTreeMap<VSwitchId, BTreeSet<IpAddr>>,
}

/// One vSwitch, page after page.
#[derive(Debug)]
pub(super) struct Surveying {
    pub vswitch: VSwitchId,
    pub call: DescribeNetworkInterfaces,
    pub theirs: BTreeSet<IpAddr>,
    /// Requests wait for it; it is no part of a round.
    is_awaited: bool,
}

// === impl Surveys ===

impl Surveys {
    /// From now on; none = never.
    pub fn new(now_ms: Option<u64>) -> Self {
        Self {
            next_ms: now_ms.map(|now_ms| now_ms + PERIODS.survey.first_ms),
            ..Self::default()
        }
    }

    pub(crate) fn due_ms(&self) -> Option<u64> {
        self.next_ms.filter(|_| !self.is_out)
    }
}

impl Surveying {
    fn new(vswitch: VSwitchId, cloud: &CloudVSwitchId, is_awaited: bool) -> Self {
        Self {
            vswitch,
            call: Look::VSwitch(cloud.clone()).filter(),
            theirs: BTreeSet::new(),
            is_awaited,
        }
    }
}

// === impl CloudState ===

impl CloudState {
    /// Begins a round if it is time. What is only good to know waits while the cloud fails.
    pub(super) fn survey(&mut self, now_ms: u64) {
        if self.surveys.due_ms().is_none_or(|due_ms| now_ms < due_ms) {
            return;
        }
        self.surveys.next_ms = Some(now_ms + PERIODS.survey.every_ms);
        if self.budget.level() != Level::Normal {
            return;
        }
        self.surveys.rounds += 1;
        self.surveys.left = self.vswitches.keys().copied().collect();
        self.survey_next();
    }

    fn survey_next(&mut self) {
        self.surveys
            .left
            .retain(|id| self.vswitches.contains_key(id));
        let next = self.surveys.left.pop();
        self.surveys.is_out = next.is_some();
        if let Some((vswitch, cloud)) = next.and_then(|id| self.vswitches.get_key_value(&id)) {
            self.ask_survey(Surveying::new(*vswitch, cloud, false));
        }
    }

    /// Surveys one vSwitch outside the rounds, because its first addresses are wanted.
    pub(crate) fn on_survey_wanted(
        &mut self,
        row: &VSwitch,
        now_ms: u64,
        troubles: &mut CloudErrors,
        out: &mut Vec<Effect>,
    ) {
        self.know_vswitch(row);
        match self.vswitches.get(&row.id) {
            Some(cloud) if self.budget.level() == Level::Normal => {
                self.ask_survey(Surveying::new(row.id, cloud, true))
            }
            _ => out.push(Effect::SurveyFailed(row.id)),
        }
        self.send(now_ms, troubles, out);
    }

    fn ask_survey(&mut self, surveying: Surveying) {
        let lane = if surveying.is_awaited {
            Lane::WaitingPod
        } else {
            Lane::Look
        };
        self.ask(CloudRequest::Survey(surveying), lane, NOBODY);
    }

    /// The rest of a failed round is looked at in the next one.
    pub(super) fn survey_failed(&mut self, surveying: &Surveying, out: &mut Vec<Effect>) {
        if surveying.is_awaited {
            out.push(Effect::SurveyFailed(surveying.vswitch));
        } else {
            self.surveys.is_out = false;
            self.surveys.left.clear();
        }
    }

    fn foreign_addresses(&self, enis: &[CloudEni]) -> Vec<IpAddr> {
        let known = self.known_ids();
        // One of ours that has lost its tag is no stranger's.
        let is_ours = |eni: &&CloudEni| known.contains(eni.id.as_str()) || self.is_of_cluster(eni);
        enis.iter()
            .filter(|eni| !is_ours(eni))
            .flat_map(CloudEni::addresses)
            .collect()
    }

    /// A page has come.
    pub(super) fn surveyed(
        &mut self,
        mut surveying: Surveying,
        (enis, next): (Vec<CloudEni>, Option<String>),
        out: &mut Vec<Effect>,
    ) {
        surveying.theirs.extend(self.foreign_addresses(&enis));
        if next.is_some() {
            surveying.call.page = next;
            return self.ask_survey(surveying);
        }
        let Surveying {
            vswitch,
            theirs,
            is_awaited,
            ..
        } = surveying;
        let before = self.surveys.shown.insert(vswitch, theirs.clone());
        out.push(Effect::ForeignAddresses(ForeignAddresses {
            vswitch,
            theirs,
            before: before.unwrap_or_default(),
            tries_all: !is_awaited && self.surveys.rounds.is_multiple_of(TRIED_EACH),
        }));
        if !is_awaited {
            self.survey_next();
        }
    }

    /// A refused job has listed its whole vSwitch. What others have there is noted before the job's report, so the next job avoids it.
    pub(super) fn note_foreign(
        &mut self,
        cloud: &CloudVSwitchId,
        enis: &[CloudEni],
        out: &mut Vec<Effect>,
    ) {
        let theirs = self.foreign_addresses(enis);
        for (&vswitch, _) in self.vswitches.iter().filter(|(_, id)| *id == cloud) {
            let shown = self.surveys.shown.entry(vswitch).or_default();
            let come = theirs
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
