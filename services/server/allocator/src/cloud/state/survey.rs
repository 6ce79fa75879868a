//! Scans one vSwitch after the other for foreign addresses. Berth then avoids them, and frees them when their owners have gone.

use super::{CloudRequest, CloudState, Effect, NOBODY};
use crate::cloud::foreign_addresses::ForeignAddresses;
use crate::periods::PERIODS;
use berth_cloud::budget::{Lane, Level};
use berth_cloud::call::DescribeNetworkInterfaces;
use berth_cloud::eni::Eni as CloudEni;
use berth_domain::command::{Command, NoteForeign};
use berth_domain::id::{JobId, VSwitchId};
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

    /// It failed: the rest of the round is looked at in the next one.
    pub fn failed(&mut self) {
        self.is_out = false;
        self.left.clear();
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
        let next = self.surveys.left.pop();
        let next = next.and_then(|id| Some((id, self.vswitches.get(&id)?.clone())));
        self.surveys.is_out = next.is_some();
        let Some((vswitch, cloud)) = next else { return };
        let surveying = Surveying {
            vswitch,
            call: DescribeNetworkInterfaces {
                vswitch: Some(cloud),
                ..DescribeNetworkInterfaces::default()
            },
            theirs: BTreeSet::new(),
        };
        self.ask(CloudRequest::Survey(surveying), Lane::Look, NOBODY);
    }

    /// A page has come.
    pub(super) fn surveyed(
        &mut self,
        mut surveying: Surveying,
        (enis, next): (Vec<CloudEni>, Option<String>),
        out: &mut Vec<Effect>,
    ) {
        let known = self.known_ids();
        // One of ours that has lost its tag is no stranger's.
        let is_ours = |eni: &&CloudEni| known.contains(eni.id.as_str()) || self.is_of_cluster(eni);
        let others = enis.iter().filter(|eni| !is_ours(eni));
        surveying
            .theirs
            .extend(others.flat_map(CloudEni::addresses));
        if next.is_some() {
            surveying.call.page = next;
            return self.ask(CloudRequest::Survey(surveying), Lane::Look, NOBODY);
        }
        let Surveying {
            vswitch, theirs, ..
        } = surveying;
        let before = self.surveys.shown.insert(vswitch, theirs.clone());
        out.push(Effect::ForeignAddresses(ForeignAddresses {
            vswitch,
            theirs,
            before: before.unwrap_or_default(),
            tries_all: self.surveys.rounds.is_multiple_of(TRIED_EACH),
        }));
        self.survey_next();
    }

    /// What the ledger did not know.
    pub(crate) fn on_strangers(news: NoteForeign, out: &mut Vec<Effect>) {
        if news.come.is_empty() && news.gone.is_empty() {
            return;
        }
        let (come, gone) = (news.come.len(), news.gone.len());
        tracing::info!(vswitch = %news.vswitch, come, gone, "the addresses that other cloud resources use in this vSwitch have changed");
        out.push(Effect::propose(Command::NoteForeign(news), JobId(0)));
    }
}
