//! Forecasts when a subnet will run out of addresses.
//!
//! Usage rises and falls with the time of day and the day of the week. So growth is measured by
//! comparing each hour with the same hour a week (or a day) earlier. The median of these
//! measurements is the forecast, and their 10th and 90th percentiles give its range.
//!
//! A subnet first runs out during a peak, so the forecast starts from the highest usage of the last
//! week (or day).

use super::{SubnetUsage, tags};
use berth_domain::address::Family;
use berth_proto::v1;

const DAY_HOURS: usize = 24;
const WEEK_HOURS: usize = 7 * DAY_HOURS;
/// How much history a forecast is based on: four weeks.
pub(crate) const WINDOW_HOURS: u64 = 4 * WEEK_HOURS as u64;
/// The minimum number of hours of history that are needed to estimate a trend.
const OBSERVED_HOURS_MIN: usize = 3;
/// A subnet that would take longer than this to fill up (ten years) gets no forecast date.
const HORIZON_DAYS: f64 = 3_650.0;
/// A subnet that is forecast to be full within this many days is reported as running out. The alert
/// BerthSubnetRunningOut uses the same number.
const RUNNING_OUT_DAYS: f64 = 7.0;

/// Forecasts when a subnet will be full. `growth` holds the net change in used addresses for each
/// hour, starting at `first_hour` (in hours since the Unix epoch). Its last entry is the current,
/// incomplete hour.
pub(crate) fn forecast(
    fill: &SubnetUsage,
    first_hour: u64,
    growth: &[f64],
    request: &v1::ListForecastsRequest,
) -> v1::Forecast {
    let levels = levels(fill.used, growth);
    let whole_hours = &growth[..growth.len().saturating_sub(1)];
    let trend = Trend::of(&levels[..growth.len()]);
    let supposed = with_what_if_changes(fill, request);
    let above_now = trend
        .as_ref()
        .map_or(0.0, |trend| trend.peak - fill.used)
        .max(0.0);
    let room = supposed.usable - supposed.used - above_now;
    let per_day = request
        .growth_per_day
        .map(|requested| [requested; 3])
        .or(trend.map(|trend| trend.per_day));
    let [latest_days, full_in_days, earliest_days] =
        per_day.unwrap_or_default().map(|growth| days(room, growth));
    let mut forecast = v1::Forecast {
        observed_hours: whole_hours.len() as u32,
        growth_per_day: per_day.map(|[_, median, _]| median),
        full_in_days,
        earliest_days,
        latest_days,
        running_out: supposed.used < supposed.usable
            && full_in_days.is_some_and(|days| days < RUNNING_OUT_DAYS),
        ..current_usage(&supposed)
    };
    if !request.vswitch.is_empty() {
        let first = first_hour.saturating_add_signed(request.utc_offset_hours.into()) as usize;
        forecast.growth_by_hour = means(whole_hours, first, DAY_HOURS);
        forecast.growth_by_weekday = by_weekday(whole_hours, first);
        forecast.used_by_hour = levels;
    }
    forecast
}

/// Returns the average growth on each day of the week, Monday first. `first` is the hour of the
/// first entry, counted from the Unix epoch, which was a Thursday.
fn by_weekday(growth: &[f64], first: usize) -> Vec<f64> {
    let week = means(growth, first + 3 * DAY_HOURS, WEEK_HOURS);
    week.chunks(DAY_HOURS).map(|day| day.iter().sum()).collect()
}

pub(super) fn current_usage(fill: &SubnetUsage) -> v1::Forecast {
    let family = match fill.subnet.family() {
        Family::V4 => v1::AddressFamily::Ipv4,
        Family::V6 => v1::AddressFamily::Ipv6,
    };
    v1::Forecast {
        vswitch: fill.vswitch.name.to_string(),
        zone: fill.vswitch.zone.to_string(),
        family: family.into(),
        cidr: fill.subnet.cidr.to_string(),
        ranges: fill.ranges.iter().map(ToString::to_string).collect(),
        networks: fill.networks.iter().map(ToString::to_string).collect(),
        tags: tags(&fill.vswitch),
        usable: fill.usable,
        used: fill.used,
        used_percent: fill.percent(),
        warning_percent: fill.warning_percent(),
        ..Default::default()
    }
}

/// Applies the request's what-if changes to a subnet: a different prefix length, or additional used
/// addresses. The number of excluded addresses stays the same.
///
/// The prefix length is ignored if `fill` covers only a network's range, because a wider subnet
/// would not widen that range.
fn with_what_if_changes(fill: &SubnetUsage, request: &v1::ListForecastsRequest) -> SubnetUsage {
    let length = request
        .ipv4_prefix_length
        .filter(|_| fill.subnet.family() == Family::V4 && fill.ranges.is_empty());
    let cidr =
        length.and_then(|length| ipnet::IpNet::new(fill.subnet.cidr.network(), length as u8).ok());
    let mut supposed = fill.clone();
    supposed.subnet.cidr = cidr.unwrap_or(fill.subnet.cidr).trunc();
    supposed.usable =
        (fill.usable + (supposed.subnet.size() as f64 - fill.subnet.size() as f64)).max(0.0);
    supposed.used = (fill.used + f64::from(request.add_addresses)).max(0.0);
    supposed
}

/// Returns the number of used addresses at the start of each hour, followed by the current number.
/// It works backwards from `now` using each hour's growth.
fn levels(now: f64, growth: &[f64]) -> Vec<f64> {
    let mut levels = vec![now; growth.len() + 1];
    for hour in (0..growth.len()).rev() {
        levels[hour] = levels[hour + 1] - growth[hour];
    }
    levels
}

fn days(room: f64, per_day: f64) -> Option<f64> {
    if room <= 0.0 {
        Some(0.0)
    } else {
        Some(room / per_day).filter(|days| (0.0..=HORIZON_DAYS).contains(days))
    }
}

/// Returns the average growth for each hour of a cycle of `cycle` hours, such as a day or a week.
fn means(hours: &[f64], first: usize, cycle: usize) -> Vec<f64> {
    let mean = |place| {
        let alike = hours
            .iter()
            .skip((place + cycle - first % cycle) % cycle)
            .step_by(cycle);
        alike.clone().fold(0.0, |sum, growth| sum + growth) / alike.len().max(1) as f64
    };
    (0..cycle).map(mean).collect()
}

#[derive(Debug)]
struct Trend {
    /// The growth per day in the slow, expected and fast case (the 10th, 50th and 90th
    /// percentiles).
    per_day: [f64; 3],
    /// The highest usage in the last week (or day), plus the growth expected since that time.
    peak: f64,
}

impl Trend {
    fn of(levels: &[f64]) -> Option<Self> {
        let hours = levels
            .len()
            .checked_sub(1)
            .filter(|hours| *hours >= OBSERVED_HOURS_MIN)?;
        let cycle = [WEEK_HOURS, DAY_HOURS]
            .into_iter()
            .find(|cycle| hours > *cycle)
            .unwrap_or(hours / 2);
        let mut slopes: Vec<f64> = levels
            .windows(cycle + 1)
            .map(|span| (span[cycle] - span[0]) / cycle as f64)
            .collect();
        slopes.sort_by(f64::total_cmp);
        let per_hour = [10, 50, 90].map(|percentile| slopes[slopes.len() * percentile / 100]);
        let carried = levels
            .iter()
            .rev()
            .take(cycle)
            .enumerate()
            .map(|(age, level)| level + per_hour[1] * age as f64);
        Some(Self {
            per_day: per_hour.map(|slope| slope * DAY_HOURS as f64),
            peak: carried.fold(0.0, f64::max),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 500 more addresses during office hours on five days of the week.
    fn office(hour: usize) -> f64 {
        if (9..17).contains(&(hour % 24)) && hour / 24 % 7 < 5 {
            500.0
        } else {
            0.0
        }
    }

    /// Promise: daily and weekly waves are not growth, at whatever hour one asks, and the peak counts.
    #[test]
    fn waves_are_not_growth() {
        for hours in 400..400 + WEEK_HOURS {
            for slope in [0.0, 2.0] {
                let levels: Vec<f64> = (0..=hours)
                    .map(|hour| office(hour) + slope * hour as f64)
                    .collect();
                let trend = Trend::of(&levels).expect("enough history");
                assert_eq!(
                    (trend.per_day, trend.peak),
                    ([24.0 * slope; 3], 500.0 + slope * hours as f64)
                );
            }
        }
    }

    /// Promise: one migration widens the range, but does not become the expected growth.
    #[test]
    fn a_step_widens_the_range() {
        let levels: Vec<f64> = (0..672)
            .map(|hour| if hour < 300 { 0.0 } else { 168.0 })
            .collect();
        assert_eq!(
            Trend::of(&levels).expect("enough history").per_day,
            [0.0, 0.0, 24.0]
        );
        assert!(Trend::of(&levels[..3]).is_none() && Trend::of(&[]).is_none());
    }

    /// Promise: only a subnet that grows or is full has a date.
    #[test]
    fn dates() {
        let all = [
            (100.0, 10.0),
            (0.0, -1.0),
            (100.0, 0.0),
            (100.0, -1.0),
            (1e19, 10.0),
        ];
        assert_eq!(
            all.map(|(room, growth)| days(room, growth)),
            [Some(10.0), Some(0.0), None, None, None]
        );
    }

    /// Promise: growth is shown under the hour in which it happened.
    #[test]
    fn hours_keep_their_place() {
        assert_eq!(means(&[1.0, 2.0, 3.0, 5.0], 5, 3), [2.0, 3.0, 3.0]);
        // 2024-01-02 was a Tuesday; this is its last hour and the next day's first.
        let first = 1_704_236_400 / 3_600;
        assert_eq!(
            by_weekday(&[4.0, 9.0], first),
            [0.0, 4.0, 9.0, 0.0, 0.0, 0.0, 0.0]
        );
    }
}
