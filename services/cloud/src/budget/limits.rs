//! The configured rate limits of the cloud's API actions.

use crate::call::Action;
use std::collections::BTreeMap;
use std::str::FromStr;

/// The highest rate that can be configured, in calls per minute. It is far above any real quota,
/// and keeps the token buckets' arithmetic from overflowing.
const RATE_MAX: u32 = 100_000;

/// The maximum number of calls per minute for each API action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    per_minute: BTreeMap<Action, u32>,
    others: u32,
}

// === impl Limits ===

impl Limits {
    /// Creates limits from the rates in `per_minute`, with the rate `others` for all remaining
    /// actions. A rate of 0 is treated as 1, so that no action is blocked forever.
    pub fn new(per_minute: BTreeMap<Action, u32>, others: u32) -> Self {
        Self { per_minute, others }
    }

    /// Returns the limit for this action in calls per minute, which is at least 1.
    pub fn of(&self, action: Action) -> u32 {
        let named = self.per_minute.get(&action).copied();
        named.unwrap_or(self.others).max(1)
    }
}

impl Default for Limits {
    /// Returns the default limits of an Alibaba Cloud account. The values are taken from
    /// `ratelimit.go` in Terway, Alibaba Cloud's own CNI plugin.
    fn default() -> Self {
        let named = [
            (Action::DescribeNetworkInterfaces, 800),
            (Action::DescribeNetworkInterfaceAttribute, 2000),
            (Action::DetachNetworkInterface, 400),
            (Action::AssignPrivateIpAddresses, 400),
            (Action::UnassignPrivateIpAddresses, 400),
            (Action::AssignIpv6Addresses, 400),
            (Action::UnassignIpv6Addresses, 400),
            (Action::DescribeInstanceTypes, 400),
            (Action::DescribeVSwitches, 300),
        ];
        Self::new(named.into(), 500)
    }
}

/// Parses limits such as "percent=50,AssignIpv6Addresses=800". An action that is named gets the
/// given number of calls per minute. All other actions get `percent` percent of their default
/// limits.
impl FromStr for Limits {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut percent = 100;
        let mut named = BTreeMap::new();
        for entry in text.split(',').filter(|entry| !entry.trim().is_empty()) {
            let (name, number) = entry.split_once('=').unwrap_or((entry, ""));
            let number = number
                .trim()
                .parse()
                .ok()
                .filter(|number| (1..=RATE_MAX).contains(number))
                .ok_or_else(|| {
                    format!("{entry:?} needs a number from 1 to {RATE_MAX}, as in percent=50")
                })?;
            match (name.trim(), Action::named(name.trim())) {
                ("percent", _) => percent = number,
                (_, Some(action)) => drop(named.insert(action, number)),
                (name, None) => {
                    let known = Action::ALL.map(Action::name).join(", ");
                    return Err(format!(
                        "{name:?} is no call of Berth's; use percent, or one of {known}"
                    ));
                }
            }
        }
        let defaults = Self::default();
        for action in Action::ALL {
            named
                .entry(action)
                .or_insert((defaults.of(action) * percent / 100).min(RATE_MAX));
        }
        Ok(Self::new(named, defaults.others))
    }
}

#[cfg(test)]
mod tests {
    use super::{Action, Limits};

    /// Promise: a named rate counts as it is, the percentage scales the other defaults, and a typo is refused.
    #[test]
    fn rates_are_read() {
        let rates = |text: &str| {
            let limits: Limits = text.parse().unwrap();
            [Action::AssignIpv6Addresses, Action::TagResources].map(|action| limits.of(action))
        };
        assert_eq!(rates(""), [400, 500]);
        assert_eq!(rates("AssignIpv6Addresses = 900, percent=50,"), [900, 250]);
        for typo in [
            "Assign=5",
            "percent",
            "percent=0",
            "TagResources=-1",
            "percent=100001",
        ] {
            assert!(typo.parse::<Limits>().is_err(), "{typo}");
        }
    }
}
