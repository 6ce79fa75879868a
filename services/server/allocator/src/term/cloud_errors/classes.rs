//! Tracks the ENI classes that the cloud rejects. A class is a combination of vSwitch and security
//! groups that a PodNetworking rule or a claim requires.

use super::{Backoff, CloudErrors, REST_MAX_MS, Trouble};
use berth_domain::id::{SecurityGroup, VSwitchId};
use std::collections::BTreeMap;

/// Returns true if the error is recent enough to keep. If nobody has retried this vSwitch and these
/// security groups for a while, they may no longer be in use.
fn is_recent(rest: &Backoff, now_ms: u64) -> bool {
    now_ms < rest.until_ms + REST_MAX_MS
}

impl CloudErrors {
    pub(crate) fn record_class_refusal(
        &mut self,
        vswitch: VSwitchId,
        groups: &[SecurityGroup],
        why: String,
        now_ms: u64,
    ) {
        self.classes.retain(|_, rest| is_recent(rest, now_ms));
        self.classes
            .entry((vswitch, groups.to_vec()))
            .or_default()
            .extend(why, now_ms);
    }

    pub(crate) fn record_class_success(&mut self, vswitch: VSwitchId, groups: Vec<SecurityGroup>) {
        self.classes.remove(&(vswitch, groups));
    }

    /// Returns the reason why no ENI or address with this vSwitch and these security groups should
    /// be requested now, if there is one.
    pub fn bad_class(
        &self,
        vswitch: VSwitchId,
        groups: &[SecurityGroup],
        now_ms: u64,
    ) -> Option<&str> {
        let audited = groups.iter().find_map(|id| self.drift.groups.get(id));
        let rest = self.classes.get(&(vswitch, groups.to_vec()));
        let refused = rest
            .filter(|rest| now_ms < rest.until_ms)
            .map(|rest| &rest.why);
        audited.or(refused).map(String::as_str)
    }

    /// Returns the last error for this vSwitch and these security groups. Unlike `bad_class`, it
    /// does so even after the pause has ended.
    pub fn why_class(&self, vswitch: VSwitchId, groups: &[SecurityGroup]) -> Option<&str> {
        self.bad_class(vswitch, groups, 0)
    }

    /// Returns the combinations of vSwitch and security groups that are paused at `at_ms`, each
    /// with its error.
    pub(crate) fn paused_classes(
        &self,
        at_ms: u64,
    ) -> BTreeMap<(VSwitchId, Vec<SecurityGroup>), String> {
        let resting = self
            .classes
            .iter()
            .filter(|(_, rest)| at_ms < rest.until_ms);
        resting
            .map(|(class, rest)| (class.clone(), rest.why.clone()))
            .collect()
    }

    pub(super) fn class_troubles(&self, now_ms: u64) -> impl Iterator<Item = Trouble> {
        let recent = self
            .classes
            .iter()
            .filter(move |(_, rest)| is_recent(rest, now_ms));
        recent.map(move |((vswitch, _), rest)| Trouble {
            node: None,
            vswitch: Some(*vswitch),
            why: rest.why.clone(),
            rests_ms: rest.until_ms.saturating_sub(now_ms),
        })
    }
}
