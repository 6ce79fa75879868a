//! How much of its quota a namespace uses.

use super::WARNING_PERCENT;
use berth_domain::Ledger;
use berth_domain::ledger::QuotaUsage;
use berth_domain::row::Quota;
use std::sync::Arc;

/// One of a quota's two limits.
#[derive(Clone, Debug)]
pub struct Limit {
    /// Whose limit it is.
    pub quota: Arc<Quota>,
    /// As `berthctl quota set` names it: "addresses" or "static-addresses".
    pub name: &'static str,
    used: u32,
    allowed: u32,
}

impl Limit {
    /// Of every namespace.
    pub fn all(ledger: &Ledger) -> Vec<Self> {
        let usages = ledger
            .quotas()
            .filter_map(|row| ledger.quota(&row.cluster, &row.namespace));
        usages.flat_map(|usage| Self::of(&usage)).collect()
    }

    /// A limit of 0 is left out: it forbids addresses on purpose, and would warn forever.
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

    /// Above 1 if the limit was lowered below the use.
    pub fn ratio(&self) -> f64 {
        f64::from(self.used) / f64::from(self.allowed)
    }

    /// None while there is enough room. The alert BerthQuotaNearlyFull has the same threshold.
    pub fn warning(&self) -> Option<String> {
        let Self {
            quota,
            name,
            used,
            allowed,
        } = self;
        let (cluster, namespace) = (&quota.cluster, &quota.namespace);
        (self.ratio() >= f64::from(WARNING_PERCENT) / 100.0).then(|| format!(
            "namespace {namespace} uses {used} of the {allowed} {} that its quota allows; delete pods or claims, or raise the limit in its \
             IPQuota object (without one: `berthctl quota set {cluster}/{namespace} --{name} COUNT`)",
            name.replace('-', " ")
        ))
    }
}
