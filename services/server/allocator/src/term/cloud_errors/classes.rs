//! The classes of ENIs that the cloud refuses: a rule's or a claim's vSwitch with its security groups.

use super::{CloudErrors, REST_MAX_MS, Rest, Trouble};
use berth_domain::id::{SecurityGroup, VSwitchId};
use std::collections::BTreeMap;

/// A class that nobody has tried again may no longer be wanted.
fn is_recent(rest: &Rest, now_ms: u64) -> bool {
    now_ms < rest.until_ms + REST_MAX_MS
}

impl CloudErrors {
    pub(crate) fn class_refused(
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

    pub(crate) fn class_brought(&mut self, vswitch: VSwitchId, groups: Vec<SecurityGroup>) {
        self.classes.remove(&(vswitch, groups));
    }

    /// Why no ENI or address of this class is to be requested now.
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

    /// The same, also while the class is tried again.
    pub fn why_class(&self, vswitch: VSwitchId, groups: &[SecurityGroup]) -> Option<&str> {
        self.bad_class(vswitch, groups, 0)
    }

    /// The classes that rest at that time, and why.
    pub(crate) fn resting_classes(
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
