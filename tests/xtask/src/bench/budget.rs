//! Where the processor time of one request goes.

use serde_json::Value;

use super::page::Section;
use super::steps::median;

const IN_FLIGHT: u64 = 256;
/// A server's threads, and what they do.
const THREADS: [(&str, &str); 5] = [
    ("berthd", "gRPC, actors and links"),
    ("berth-raft", "raft and ledger"),
    ("berth-log", "log"),
    ("sled-io", "sled's writers"),
    ("history", "history"),
];

/// None if that load was not measured.
pub fn section(berth: &[Value], etcd: &[Value]) -> Option<Section> {
    let of_thread = |(thread, work): &(&str, &str)| {
        row(
            &format!("Berth: {work}"),
            berth,
            &format!("/cpu_seconds_by_thread/{thread}"),
        )
    };
    let mut rows: Vec<_> = THREADS.iter().filter_map(of_thread).collect();
    rows.push(row("Berth: whole processes", berth, "/cpu_seconds")?);
    rows.extend(row("etcd: whole processes", etcd, "/cpu_seconds"));
    let title = format!("Processor time per request in µs, three replicas, {IN_FLIGHT} in flight");
    let section = Section::table(
        title,
        &["", "leader", "both followers", "client", "sum"],
        rows,
    );
    Some(section.note("User and system time; medians of the rounds. Whole processes include snapshots. Both systems get the same client: one HTTP/2 connection to the leader, one gRPC call per request."))
}

/// `field` points to seconds within the cost of a process.
fn row(name: &str, reports: &[Value], field: &str) -> Option<Vec<String>> {
    let rounds = reports
        .iter()
        .filter_map(|report| report["rounds"].as_array())
        .flatten();
    let rounds = rounds.filter(|round| round["in_flight"] == IN_FLIGHT);
    let shares: Vec<_> = rounds.filter_map(|round| shares_us(round, field)).collect();
    let medians =
        [0, 1, 2].map(|column| median(shares.iter().map(|share| share[column]).collect()));
    let cells = medians
        .into_iter()
        .chain([medians.iter().sum()])
        .map(|us| format!("{us:.1}"));
    (!shares.is_empty()).then(|| std::iter::once(name.to_owned()).chain(cells).collect())
}

/// Of the leader, which is the busiest server, of the followers, and of the client.
fn shares_us(round: &Value, field: &str) -> Option<[f64; 3]> {
    let requests = round["per_second"].as_f64()? * round["seconds"].as_f64()?;
    let seconds = |cost: &Value, field| cost.pointer(field).and_then(Value::as_f64).unwrap_or(0.0);
    let (client, mut servers): (Vec<_>, Vec<_>) = round["cost"]
        .as_array()?
        .iter()
        .partition(|cost| cost["name"] == "client");
    servers.sort_by(|one, other| {
        seconds(other, "/cpu_seconds").total_cmp(&seconds(one, "/cpu_seconds"))
    });
    let (leader, followers) = servers.split_at_checked(1)?;
    Some(
        [leader, followers, &client].map(|costs| {
            costs.iter().map(|cost| seconds(cost, field)).sum::<f64>() * 1e6 / requests
        }),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Promise: time is divided by the requests, and the busiest server counts as the leader wherever it is listed.
    #[test]
    fn time_is_shared_out_by_role() {
        let cost = [("a", 1), ("client", 9), ("b", 4), ("c", 2)]
            .map(|(name, seconds)| json!({ "name": name, "cpu_seconds": seconds }));
        let round = json!({ "per_second": 50_000, "seconds": 2, "cost": cost });
        assert_eq!(shares_us(&round, "/cpu_seconds"), Some([40.0, 30.0, 90.0]));
    }
}
