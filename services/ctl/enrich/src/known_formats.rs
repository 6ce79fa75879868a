//! Finds the time of an event in well-known log formats, such as CloudTrail's.
//!
//! A record can also say when it was written or delivered. For these formats, we know which
//! timestamp is the time of the event itself. We use that timestamp even if a log collector has
//! wrapped the record in another record.

use super::calendar::Calendar;
use super::fields::{self, Field};
use super::other_times;
use super::stamp::{Period, Stamp};
use super::times;

/// One entry for each known log format. The first element is a substring that identifies the
/// format. The second lists the keys that hold the event's time. Keys are written with lowercase
/// letters only, so `event_first_seen` becomes `eventfirstseen`.
const EVENT_TIME_KEYS: [(&str, &[&str]); 5] = [
    // Kubernetes audit events.
    ("eceivedTimestamp", &["requestreceivedtimestamp"]),
    // GuardDuty findings, in AWS's spellings and in snake case.
    ("FirstSeen", &["eventfirstseen", "eventlastseen"]),
    ("event_first_seen", &["eventfirstseen", "eventlastseen"]),
    // Security Hub findings.
    ("FirstObservedAt", &["firstobservedat", "lastobservedat"]),
    // CloudTrail events.
    ("eventSource", &["eventtime"]),
];
/// The largest gap between two timestamps of one event for which we assume that both were read in
/// the right time zone. A wrong zone would shift one of them by at least 15 minutes.
const SAME_ZONE_MS_MAX: u64 = 14 * 60_000;

/// Returns the time of the event in `record`, or `None` if the record's format is not recognized. A
/// security finding, such as GuardDuty's, has a "first seen" and a "last seen" time. For a finding,
/// the result is the range between those two.
pub fn event_period(record: &[u8], fields: &[Field], calendar: &mut Calendar) -> Option<Period> {
    let text = String::from_utf8_lossy(record);
    let mut formats = EVENT_TIME_KEYS
        .iter()
        .filter(|(mark, _)| text.contains(mark));
    let by_key = formats.find_map(|(_, keys)| {
        other_times::scan(record)
            .into_iter()
            .filter(|found| keys.iter().any(|key| found.key.ends_with(key)))
            .filter_map(|found| calendar.period(found.stamp))
            .reduce(Period::hull)
    });
    by_key.or_else(|| wazuh_period(fields, calendar))
}

/// Parses a line such as `# Time: 260131 14:02:11`, which starts an entry in the slow query log of
/// MariaDB or of an old MySQL.
pub fn slow_query_stamp(line: &[u8]) -> Option<Stamp> {
    let (date, clock) = line.strip_prefix(b"# Time: ")?.split_at_checked(6)?;
    let day = times::whole_date(&[b"20", date].concat())?;
    let mut civil = times::whole_clock(clock.trim_ascii())?;
    civil.day = Some(day);
    Some(Stamp::Civil(civil))
}

/// Returns the time of the log line that caused a Wazuh alert. The alert quotes that line in
/// `full_log`. The alert's own `timestamp` only says when Wazuh's manager processed the line.
///
/// The quoted line's time often has no time zone. A large gap between the two times could then be
/// either a real delay or a difference in time zones. We return `None` in that case, so that the
/// addresses are looked up at both times.
fn wazuh_period(fields: &[Field], calendar: &mut Calendar) -> Option<Period> {
    let line = fields.iter().find(|field| field.name == b"full_log")?;
    let is_alert_time = |field: &&Field| field.parent == line.parent && field.name == b"timestamp";
    let alert_stamp = times::find(fields.iter().find(is_alert_time)?.value)?;
    let alert = calendar.period(alert_stamp)?;
    let mut stamps = other_times::scan(line.value).into_iter();
    let stamp = stamps.find(other_times::is_relevant)?.stamp;
    let event = calendar.period_near(stamp, alert, other_times::local_offset(alert_stamp))?;
    let delay_ms = alert.until_ms.checked_sub(event.from_ms)?;
    let is_zone_known = stamp.is_complete() || calendar.is_zone_given;
    (is_zone_known || delay_ms <= SAME_ZONE_MS_MAX).then_some(event)
}

/// Returns the time at which a connection or request began, if `event` is a line of the access log
/// of an AWS Network or Application Load Balancer.
///
/// Such a line begins with a type, the time at which the connection or request ended, and the load
/// balancer's ID. A later field has the start time. Older lines of a Network Load Balancer lack
/// that field, but give the duration in milliseconds.
pub fn load_balancer_start_ms(event: &[u8], calendar: &mut Calendar) -> Option<u64> {
    let is_id = |bytes: &[u8]| matches!(bytes, b" net/" | b" app/");
    let id_at = event.windows(5).position(is_id)?;
    let end = event[..id_at].rsplit(|byte| *byte == b' ').next()?;
    let end_ms = calendar.period(times::leading(end)?)?.from_ms;
    let words = fields::words(&event[id_at..]);
    let is_date = |word: &&Field| word.name.is_empty() && word.value.get(10) == Some(&b'T');
    let mut dates = words.iter().filter(is_date);
    if let Some(start) = dates.find_map(|word| times::leading(word.value)) {
        return Some(calendar.period(start)?.from_ms.min(end_ms));
    }
    let duration = words
        .get(4)
        .filter(|_| words[0].value.starts_with(b"net/"))?;
    let duration_ms = str::from_utf8(duration.value).ok()?.parse().ok()?;
    end_ms.checked_sub(duration_ms)
}
