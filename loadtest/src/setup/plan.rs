//! Chooses the names and address ranges that a run uses on a cluster, and describes that plan to
//! the user. This module does no I/O.

use berth_proto::v1::GetLoadTestStatusResponse;

use super::ranges::{self, Ranges};
use super::{Keep, Requirements};
use crate::Error;
use crate::cluster::inventory::{Inventory, count_with_noun};
use crate::cluster::names;

/// The servers' default cooling period before a released address is reused.
const COOLING_MS: u64 = 30_000;
/// The number of bytes that one ADD or DEL adds to the ledger's history. It includes the later
/// event that makes a released address free again. The value was measured and rounded up.
const BYTES_PER_CALL: u64 = 250;

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) prefix: String,
    pub(super) subnets: Vec<Ranges>,
    /// A message that explains how the objects of earlier runs affect this one.
    pub(super) note: Option<String>,
}

impl Plan {
    pub(super) fn new(
        wanted: &Requirements<'_>,
        found: &Inventory,
        has_tls: bool,
    ) -> Result<Self, Error> {
        let mut subnets = ranges::parse(wanted.cidrs)?;
        // With TLS, a run that reports simulated pods must use the names that are reserved for load
        // tests. The servers accept such reports from an administrator's certificate only under
        // those names.
        let needs_reserved = has_tls && wanted.facts.is_some();
        let may_keep = wanted.keep != Keep::Nothing && !found.is_shared() && !needs_reserved;
        if may_keep && let Some(plan) = Self::kept(wanted, found, &subnets) {
            return Ok(plan);
        }
        if wanted.keep == Keep::Always {
            return Err(Error::Refused(if found.is_shared() {
                format!(
                    "this command needs a cluster of its own, but others use this one ({}); name other servers",
                    found.summary(None)
                )
            } else {
                "an earlier run's subnets are in the way; run `berth-loadtest clean` first".into()
            }));
        }
        let mut taken = ranges::taken(&found.vswitches);
        let mut note = None;
        if found.is_shared() || !ranges::are_free(&subnets.concat(), &taken) {
            for subnet in &mut subnets {
                *subnet = ranges::spare(subnet, &mut taken)?;
            }
            note = (!found.is_shared()).then(|| format!(
                "Another run's subnets are in the way, so this run uses new ones of the sizes that it asks for: {}. \
                 `berth-loadtest clean` removes the old ones.",
                format_ranges(&subnets)
            ));
        }
        Ok(Self {
            prefix: names::temporary(),
            subnets,
            note,
        })
    }

    /// Returns a plan that uses the command's fixed names and the requested ranges. The objects of
    /// such a plan stay on the cluster after the run. Returns `None` if they would conflict with an
    /// earlier run's objects.
    fn kept(wanted: &Requirements<'_>, found: &Inventory, subnets: &[Ranges]) -> Option<Self> {
        let prefix = wanted.prefix;
        let plan = |note| Self {
            prefix: prefix.to_owned(),
            subnets: subnets.to_vec(),
            note,
        };
        let earlier = found.vswitches_of(Some(prefix));
        if earlier.is_empty() {
            return ranges::are_free(&subnets.concat(), &ranges::taken(&found.vswitches))
                .then(|| plan(None));
        }
        let cooling_ms = if wanted.cooling_ms == 0 {
            COOLING_MS
        } else {
            wanted.cooling_ms
        };
        let has = earlier
            .iter()
            .map(|row| (ranges::from_vswitch(row), row.cooling_ms));
        let is_same = has.eq(subnets.iter().map(|subnet| (subnet.clone(), cooling_ms)));
        // Reuse an earlier run's subnets, such as those of `fill`, only if this run sends nothing
        // but ADDs. If it also reported pods to the servers, those pods could get the static
        // addresses of the earlier run's pods.
        let may_reuse = is_same && prefix == super::PREFIX && wanted.facts.is_none();
        let summary = found.summary(Some(prefix));
        let note = format!(
            "This run adds to the {summary} of an earlier one. `berth-loadtest clean` removes them."
        );
        may_reuse.then(|| plan(Some(note)))
    }

    /// Describes the plan and its effects. The user must confirm this text if the cluster has other
    /// users.
    pub(super) fn text(
        &self,
        wanted: &Requirements<'_>,
        found: &Inventory,
        leader: &str,
    ) -> String {
        let calls = wanted.calls.saturating_add(2 * u64::from(wanted.nodes));
        let history = history(&found.status, calls);
        [
            format!(
                "Others use the cluster at {leader}: it has {}. The plan:",
                found.summary(None)
            ),
            format!(
                "Create {} and {}, named {}-*, and remove them afterwards.",
                count_with_noun(self.subnets.len(), "subnet"),
                count_with_noun(wanted.nodes as usize, "simulated node"),
                self.prefix
            ),
            format!(
                "Use free ranges of the requested sizes: {}. Real nodes get no routes to them.",
                format_ranges(&self.subnets)
            ),
            format!("Send up to about {calls} changes. Real pods may start more slowly meanwhile."),
            history,
        ]
        .join("\n  ")
    }
}

fn format_ranges(subnets: &[Ranges]) -> String {
    ranges::text(&subnets.concat()).replace(',', ", ")
}

fn history(status: &GetLoadTestStatusResponse, calls: u64) -> String {
    let mib = |bytes: u64| format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20));
    let size = status.history_bytes;
    let limit = status.history_limit_bytes;
    let events = status.history_events;
    let added = calls.saturating_mul(BYTES_PER_CALL);
    let excess = size.saturating_add(added).saturating_sub(limit).min(added);
    let share = (excess as f64 / size.max(1) as f64).min(1.0);
    let effect = match (limit, excess) {
        (0, _) => "It has no size limit, so this displaces no event".to_owned(),
        (_, 0) => format!(
            "Its limit is {}, so this displaces no event now",
            mib(limit)
        ),
        _ => format!(
            "Its limit is {}, so this displaces the oldest {:.0} of its {events} events for good; save them with `berthctl history --all -o json`",
            mib(limit),
            (share * events as f64).ceil()
        ),
    };
    format!(
        "Add up to about {} to the history, which has {}. {effect}.",
        mib(added),
        mib(size)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Promise: the plan counts the events that the run would push over the history's limit, and none while there is room.
    #[test]
    fn displaced_events_are_counted() {
        let status = GetLoadTestStatusResponse {
            history_events: 400,
            history_bytes: 800 * BYTES_PER_CALL,
            history_limit_bytes: 1_000 * BYTES_PER_CALL,
            ..Default::default()
        };
        assert!(history(&status, 200).contains("displaces no event"));
        assert!(history(&status, 400).contains("the oldest 100 of its 400 events"));
        assert!(history(&status, u64::MAX).contains("the oldest 400 of its 400 events"));
    }
}
