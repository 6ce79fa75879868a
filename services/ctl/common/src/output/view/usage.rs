//! Displays subnet usage forecasts, the largest consumers of addresses, and reservations.

use berth_proto::v1;

use super::{Item, moment};
use crate::output::table;
use crate::time::Moment;

const DAY_MS: f64 = 86_400_000.0;

fn days(days: Option<f64>) -> String {
    days.map(|days| format!("{days:.0$}", usize::from(days < 10.0)))
        .unwrap_or_default()
}

/// Formats the addresses that a forecast covers. This is normally the subnet's CIDR. If a network
/// may use only part of the subnet, it is that range instead, such as "10.0.3.9-10.0.3.20".
pub fn covered_addresses(forecast: &v1::Forecast) -> String {
    match forecast.ranges.as_slice() {
        [] => forecast.cidr.clone(),
        [range] => range.clone(),
        [first, ..] => format!("{first},..."),
    }
}

fn range(forecast: &v1::Forecast) -> String {
    match (forecast.earliest_days, forecast.latest_days) {
        (None, _) if forecast.growth_per_day.is_none() => "needs 3 hours of history".into(),
        (None, _) => "not within 10 years".into(),
        (Some(0.0), _) if forecast.used < forecast.usable => "full at its next peak".into(),
        (Some(0.0), _) => "full".into(),
        (earliest, None) => format!("{} or more", days(earliest)),
        (earliest, latest) => format!("{} to {}", days(earliest), days(latest)),
    }
}

fn pattern(title: &str, names: impl Iterator<Item = String>, growth: &[f64]) -> String {
    let head = std::iter::once(title.to_owned()).chain(names).collect();
    let cells =
        std::iter::once("GROWTH".into()).chain(growth.iter().map(|rate| format!("{rate:+.1}")));
    table::lines([head, cells.collect()])
}

impl Item for v1::Forecast {
    const HEADER: &'static [&'static str] = &[
        "VSWITCH",
        "CIDR",
        "NOT FREE",
        "FREE",
        "PERCENT",
        "PER DAY",
        "FULL ON",
        "DAYS LEFT",
        "RANGE",
    ];
    const NONE: &'static str = v1::VSwitch::NONE;

    fn rows(&self) -> Vec<Vec<String>> {
        let date = self
            .full_in_days
            .map(|days| moment(Moment::now().0 + (days * DAY_MS) as u64));
        let free = self.usable - self.used;
        vec![vec![
            self.vswitch.clone(),
            covered_addresses(self),
            self.used.to_string(),
            if free < 1e12 {
                free.to_string()
            } else {
                format!("{free:.1e}")
            },
            format!("{:.1}", self.used_percent),
            self.growth_per_day
                .map(|growth| format!("{growth:.1}"))
                .unwrap_or_default(),
            date.unwrap_or_default()
                .chars()
                .take("2026-01-31".len())
                .collect(),
            days(self.full_in_days),
            range(self),
        ]]
    }

    fn in_full(&self) -> String {
        let mut parts = vec![table::columns(Self::HEADER, self.rows())];
        if !self.ranges.is_empty() {
            let networks = self.networks.join(", ");
            let ranges = self.ranges.join(", ");
            parts.push(format!(
                "network {networks} may use only {ranges} of {}",
                self.cidr
            ));
        }
        if self.observed_hours > 0 {
            parts.push(format!(
                "average growth in used addresses over the last {} hours:",
                self.observed_hours
            ));
            parts.push(pattern(
                "DAY",
                "Mon Tue Wed Thu Fri Sat Sun".split(' ').map(str::to_owned),
                &self.growth_by_weekday,
            ));
            for (first, half) in [0, 12].into_iter().zip(self.growth_by_hour.chunks(12)) {
                parts.push(pattern(
                    "HOUR",
                    (first..first + 12).map(|hour| format!("{hour:02}")),
                    half,
                ));
            }
        }
        parts.join("\n\n")
    }
}

impl Item for v1::Consumer {
    const HEADER: &'static [&'static str] = &["NAME", "ADDRESSES", "STATIC", "PERCENT"];
    const NONE: &'static str = "no pod has an address";

    fn rows(&self) -> Vec<Vec<String>> {
        vec![vec![
            self.name.clone(),
            self.addresses.to_string(),
            self.static_addresses.to_string(),
            format!("{:.1}", self.percent),
        ]]
    }
}

impl Item for v1::Reservation {
    const HEADER: &'static [&'static str] = &["RANGE", "VSWITCH", "OWNER", "UNTIL", "COMMENT"];
    const NONE: &'static str =
        "no reservations; create one with `berthctl reservation set RANGE --owner NAME`";

    fn rows(&self) -> Vec<Vec<String>> {
        vec![vec![
            self.range.clone(),
            self.vswitch.clone(),
            self.owner.clone(),
            moment(self.until_wall_ms),
            self.comment.clone(),
        ]]
    }
}
