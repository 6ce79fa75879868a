//! Computes how much of its address quota each namespace uses.

use super::WARNING_PERCENT;
use berth_domain::Ledger;
use berth_domain::ledger::QuotaUsage;
use berth_domain::row::Quota;
use std::sync::Arc;

/// The usage of one of a quota's two limits: all addresses, or static addresses.
#[derive(Clone, Debug)]
pub struct Limit {
    /// The quota that this limit belongs to.
    pub quota: Arc<Quota>,
    /// The limit's name as `berthctl quota set` uses it: "addresses" or "static-addresses".
    pub name: &'static str,
    used: u32,
    allowed: u32,
}

impl Limit {
    /// Returns the limits of all namespaces' quotas, with their usage.
    pub fn all(ledger: &Ledger) -> Vec<Self> {
        let usages = ledger
            .quotas()
            .filter_map(|row| ledger.quota(&row.cluster, &row.namespace));
        usages.flat_map(|usage| Self::of(&usage)).collect()
    }

    /// Returns the limits of one quota, with their usage. A limit of 0 is left out, because it
    /// forbids addresses on purpose and would cause a permanent warning.
    pub fn of(usage: &QuotaUsage) -> Vec<Self> {
        let quota = &usage.quota;
        let both = [
            ("addresses", usage.addresses, quota.addresses),
            (
                "static-addresses",
                usage.static_addresses,
                quota.static_addresses,
            ),
        ];
        let limits = both.into_iter().filter_map(|(name, used, allowed)| {
            Some(Self {
                quota: Arc::clone(quota),
                name,
                used,
                allowed: allowed.filter(|allowed| *allowed > 0)?,
            })
        });
        limits.collect()
    }

    /// Returns the used fraction of the limit. It is above 1 if the limit was lowered below the
    /// current usage.
    pub fn ratio(&self) -> f64 {
        f64::from(self.used) / f64::from(self.allowed)
    }

    /// Returns a warning if the limit is nearly or fully used. The alert BerthQuotaNearlyFull uses
    /// the same threshold.
    pub fn warning(&self) -> Option<String> {
        let Self {
            quota,
            name,
            used,
            allowed,
        } = self;
        let cluster = &quota.cluster;
        let namespace = &quota.namespace;
        (self.ratio() >= f64::from(WARNING_PERCENT) / 100.0).then(|| format!(
            "namespace {namespace} uses {used} of the {allowed} {} that its quota allows; delete pods or claims, or raise the limit in its \
             IPQuota object (without one: `berthctl quota set {cluster}/{namespace} --{name} COUNT`)",
            name.replace('-', " ")
        ))
    }
}
