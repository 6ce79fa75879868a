//! Checks whether the subnets are large enough for the load in the long run, and recommends a
//! prefix length that would be.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::thresholds::{FORECAST_COMPLETE, FORECAST_NODE_USED_PERCENT, FORECAST_USED_PERCENT};
use super::{Report, Verdict, limit};
use crate::scenario::Thresholds;

/// The default of the kubelet's `maxPods`.
const KUBELET_PODS_MAX: f64 = 110.0;

/// The estimated peak use of the subnets if the scenario keeps running and every pod gets its
/// address immediately.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Forecast {
    pub subnets: Vec<SubnetForecast>,
    /// The peak number of pods as a percentage of all nodes' capacity. `None` if the scenario does
    /// not limit the pods per node.
    pub node_used_percent: Option<f64>,
    /// The peak number of pods divided by the number of nodes. `None` in reports from older
    /// releases.
    pub pods_per_node: Option<f64>,
    /// True if some Jobs or rollouts were assumed to be always at their peak, because simulating
    /// their schedules together would take too long. The forecast may then be too high.
    #[serde(default)]
    pub assumes_peaks_coincide: bool,
    /// The simulated time at which the forecast stopped, if the scenario had too many steps to
    /// simulate. The forecast may then be too low, so the run fails.
    pub stopped_at_seconds: Option<u64>,
}

/// The forecast for one entry of the scenario's `cidrs`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct SubnetForecast {
    /// The peak number of addresses that pods use. This includes static addresses that are reserved
    /// while their pod is being replaced.
    pub pods: u64,
    /// The peak number of addresses needed in each IP family. It includes released addresses that
    /// are still in their cooling period.
    pub needed_addresses: u64,
    pub families: Vec<Family>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Family {
    pub cidr: String,
    pub usable_addresses: u64,
    /// The prefix length of the smallest subnet that could hold the needed addresses without
    /// exceeding the thresholds. `None` if no subnet could, or if the forecast stopped early.
    pub sufficient_prefix_length: Option<u8>,
}

impl Report {
    /// Adds the forecast to the report, and checks it against the thresholds. `played_cidrs` are
    /// the subnets that the run actually used. On a cluster that has other users, they differ from
    /// those in the scenario.
    pub(crate) fn judge_forecast(&mut self, mut forecast: Forecast, played_cidrs: &[&str]) {
        let thresholds = self.scenario.thresholds();
        let limit_percent = thresholds
            .forecast_limit_percent()
            .min(thresholds.subnet_used_percent.unwrap_or(100.0));
        let is_complete = forecast.stopped_at_seconds.is_none();
        for (subnet, cidr) in forecast.subnets.iter_mut().zip(played_cidrs) {
            let samples = self
                .timeline
                .iter()
                .filter_map(|point| point.addresses.get(*cidr));
            let needed = samples
                .map(limit::used)
                .fold(subnet.needed_addresses, u64::max);
            subnet.needed_addresses = needed;
            for family in &mut subnet.families {
                let bits = if family.cidr.contains(':') { 128 } else { 32 };
                family.sufficient_prefix_length = (0..=bits - 2)
                    .rfind(|length| percent(needed, usable(bits, *length)) <= limit_percent)
                    .filter(|_| is_complete);
            }
        }
        let verdicts = forecast.verdicts(thresholds);
        self.forecast = Some(forecast);
        self.add_verdicts(verdicts);
    }
}

impl Forecast {
    pub(crate) fn verdicts(&self, thresholds: &Thresholds) -> Vec<Verdict> {
        let limit = thresholds.forecast_limit_percent();
        let used = self.fullest_percent(|subnet| subnet.needed_addresses);
        let mut verdicts = vec![Verdict::new(FORECAST_USED_PERCENT, limit, Some(used))];
        if self.node_used_percent.is_some() && thresholds.failed_percent == 0.0 {
            verdicts.push(Verdict::new(
                FORECAST_NODE_USED_PERCENT,
                limit.max(100.0),
                self.node_used_percent,
            ));
        }
        if self.stopped_at_seconds.is_some() {
            verdicts.push(Verdict::new(FORECAST_COMPLETE, 0.0, None));
        }
        verdicts
    }

    pub(super) fn fullest_percent(&self, count: fn(&SubnetForecast) -> u64) -> f64 {
        let percents = self
            .families()
            .map(|(subnet, family)| percent(count(subnet), family.usable_addresses));
        percents.fold(0.0, f64::max)
    }

    pub(crate) fn needed_addresses(&self) -> f64 {
        self.subnets
            .iter()
            .map(|subnet| subnet.needed_addresses as f64)
            .sum()
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        let lines = self.families().map(|(subnet, family)| {
            let cidr = &family.cidr;
            let needed = subnet.needed_addresses;
            let percent = percent(needed, family.usable_addresses);
            if self.stopped_at_seconds.is_some() {
                return format!("{cidr} needs {needed} addresses so far, {percent:.0} % of its size, and may need more later");
            }
            let advice = family.sufficient_prefix_length.map_or_else(
                || "no prefix is enough, so lower the load or raise the thresholds".to_owned(),
                |length| format!("a /{length} is enough"),
            );
            format!("{cidr} needs up to {needed} addresses, {percent:.0} % of its size; {advice}")
        });
        let mut lines = Vec::from_iter(lines);
        if let Some(seconds) = self.stopped_at_seconds {
            lines.push(format!(
                "it stopped after {seconds} s of simulated time, because the scenario has too many steps; give all \
                drains and node replacements the same every_seconds, raise that value, or let them begin earlier"
            ));
        } else if self.assumes_peaks_coincide {
            lines.push(
                "it may be too high: the schedules take too long to repeat, so it assumes that Jobs and updates with \
                different every_seconds peak together. For an exact figure, use fewer schedules, whose intervals divide each other"
                    .to_owned(),
            );
        }
        let pods_per_node = self.pods_per_node.map(f64::ceil);
        if let Some(pods) = pods_per_node.filter(|pods| *pods > KUBELET_PODS_MAX) {
            lines.push(format!(
                "a node would run {pods} pods at the peak, but a kubelet allows only {KUBELET_PODS_MAX} by default; \
                raise nodes, unless your kubelets have a higher maxPods"
            ));
        }
        lines
    }

    fn families(&self) -> impl Iterator<Item = (&SubnetForecast, &Family)> {
        self.subnets
            .iter()
            .flat_map(|subnet| subnet.families.iter().map(move |family| (subnet, family)))
    }
}

impl SubnetForecast {
    pub(crate) fn new(cidrs: &[IpNet], pods: u64, needed_addresses: u64) -> Self {
        let families = cidrs.iter().map(|cidr| Family {
            cidr: cidr.to_string(),
            usable_addresses: usable(cidr.max_prefix_len(), cidr.prefix_len()),
            sufficient_prefix_length: None,
        });
        Self {
            pods,
            needed_addresses,
            families: families.collect(),
        }
    }
}

/// Returns how many addresses of a subnet pods can get. That excludes the network address, the
/// gateway and the IPv4 broadcast address, unless the subnet is too small to have them.
fn usable(address_bits: u8, prefix_length: u8) -> u64 {
    let size = 2_u64.saturating_pow((address_bits - prefix_length).into());
    let reserved = if address_bits == 32 { 3 } else { 2 };
    if size > reserved {
        size - reserved
    } else {
        size
    }
}

fn percent(count: u64, all: u64) -> f64 {
    100.0 * count as f64 / all as f64
}
