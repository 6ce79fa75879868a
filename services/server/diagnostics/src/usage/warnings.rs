//! Findings about subnets, quotas, servers, and addresses that are leaked or lost. These are not
//! published as Kubernetes events.

use super::SubnetUsage;
use super::forecast::current_usage;
use super::quotas::Limit;
use super::silence::describe_silence;
use crate::claims;
use crate::finding::{Finding, Subject, with_acknowledgements};
use berth_client::Certificates;
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_domain::Ledger;
use berth_domain::id::{ClaimName, MemberId};
use berth_domain::row::{Allocation, VSwitch};
use berth_proto::v1;
use berth_raft::status::Status;
use berthd_facts::{Facts, Lookup};
use berthd_leader::Backend;
use berthd_leader::wall_clock::{date, now_wall_ms};
use berthd_replica::failure::Failure;
use berthd_replica::history::blocking;
use berthd_replica::versions::Versions;
use std::time::Duration;

/// How long before a server certificate expires, or a reservation ends, a warning is shown.
const SOON: Duration = Duration::from_secs(7 * 86_400);
/// How long before a CA certificate expires a warning is shown. This is earlier than for other
/// certificates, because a new CA must first be distributed to every client.
const AUTHORITY_SOON: Duration = Duration::from_secs(30 * 86_400);
/// The smallest jump of the leader's clock that is reported.
const CLOCK_STEP_MIN_MS: u64 = 60_000;
/// How long a jump of the leader's clock is reported: one day.
const CLOCK_STEP_SHOWN_MS: u64 = 86_400_000;
/// A server reports that its disk is running short if less than this is free.
const DISK_SHORT_BYTES: u64 = 2 << 30;
/// A member that lags behind the leader by this many log entries is reported.
const BEHIND_ENTRIES: u64 = 10_000;
/// An allocation must be at least this old to be reported as leaked. A younger one may belong to a
/// pod that the operator has not reported yet.
const LEAK_AGE_MIN_MS: u64 = 60_000;

/// A replica's own TLS certificates, each with the name of the listener that uses it.
pub type OwnCertificates = Vec<(&'static str, Certificates)>;

/// Returns the findings that this replica can determine by itself, which also works on a follower.
pub async fn list(
    backend: &Backend,
    certificates: &OwnCertificates,
    forecasts: Vec<v1::Forecast>,
) -> Result<Vec<Finding>, Failure> {
    let (ledger, status) = backend
        .reads
        .read_stale(|ledger, status| (ledger.clone(), status.clone()))
        .await?;
    let backend = backend.clone();
    let certificates = certificates.clone();
    blocking(move || {
        let name = member_name(&ledger, status.member);
        let mut all = findings_of_this_server(&backend, &certificates, &name);
        all.extend(members(
            &ledger,
            &status,
            backend.reads.versions(),
            backend.reads.facts(),
        ));
        all.extend(stale_backups(&backend, &ledger, &status));
        all.extend(stuck_disks(&backend, &ledger, &status));
        all.extend(clock_step(&ledger));
        all.extend(
            forecasts
                .iter()
                .filter_map(|forecast| running_out(forecast, &ledger)),
        );
        all.extend(subnets(&ledger));
        all.extend(crate::recovery::findings(&ledger, &backend));
        all.extend(Limit::all(&ledger).iter().filter_map(quota));
        all.extend(holders(&ledger));
        all.extend(reservations(&ledger));
        if status.role.leads() {
            all.extend(backend.disk.low().map(|free| full_disk(&name, free)));
        }
        Ok(with_acknowledgements(all, &ledger))
    })
    .await
}

/// Returns the findings about allocations and claims whose pods no longer exist according to the
/// operator. Only the leader has that information.
pub(crate) async fn without_pods(backend: &Backend) -> Result<Vec<Finding>, Failure> {
    let facts = backend.reads.facts().clone();
    let found = backend.reads.read_frozen(move |ledger, _| {
        let leaks = leaked(ledger, &facts).map(leak);
        leaks.chain(claims::without_pod(ledger, &facts)).collect()
    });
    found.await
}

/// Reports a subnet that still has free addresses, but is forecast to be full soon.
fn running_out(forecast: &v1::Forecast, ledger: &Ledger) -> Option<Finding> {
    let when = match forecast.full_in_days.filter(|_| forecast.running_out)? {
        ..=0.0 => "at its next peak".to_owned(),
        ..1.0 => "within a day".to_owned(),
        days => format!("in {days:.1} days"),
    };
    let name = &forecast.vswitch;
    let free = forecast.usable - forecast.used;
    let row = ledger
        .vswitches()
        .find(|row| row.name.as_str() == name.as_str())?;
    let message = format!(
        "{} will be full {when}: {free} addresses are free, and use grows by {:.1} a day (see `berthctl forecast {name}`); {}",
        subject(forecast),
        forecast.growth_per_day.unwrap_or(0.0),
        more_room(forecast, row),
    );
    Some(
        Finding::new(
            Reason::SubnetRunningOut,
            Subject::named(Kind::VSwitch, name),
            message,
        )
        .with_detail(part(forecast)),
    )
}

/// Returns the range or CIDR that a forecast is about, which distinguishes the findings of the same
/// vSwitch.
fn part(forecast: &v1::Forecast) -> &str {
    forecast.ranges.first().unwrap_or(&forecast.cidr)
}

/// Describes what a forecast is about, such as "10.0.3.0/24" or "the range 10.0.3.9-10.0.3.20 of
/// network lan".
fn subject(forecast: &v1::Forecast) -> String {
    let networks = forecast.networks.join(", ");
    match forecast.ranges.as_slice() {
        [] => forecast.cidr.clone(),
        [range] => format!("the range {range} of network {networks}"),
        _ => format!(
            "the part of {} that network {networks} may use",
            forecast.cidr
        ),
    }
}

/// Returns advice on how to get more addresses. A cloud vSwitch cannot be enlarged, so it needs a
/// second one.
fn more_room(forecast: &v1::Forecast, row: &VSwitch) -> String {
    if !forecast.ranges.is_empty() {
        return "widen the range in the network's CNI configuration; Berth sees that with the network's next pod".to_owned();
    }
    if row.cloud.is_some() {
        return "create another vSwitch in its zone and add it to the node pool (edit spec.vSwitchOptions of the NodePool; if there is no \
                NodePool object, run `berthctl pool set POOL` with --vswitch for each old and new vSwitch)"
            .to_owned();
    }
    let widen = berthd_replica::failure::advice_to_widen(&row.name);
    format!("{widen}, or add a vSwitch to its zone")
}

/// Returns the member's name, or its ID if it is not registered in the ledger yet.
pub fn member_name(ledger: &Ledger, id: u64) -> String {
    ledger
        .member(MemberId(id))
        .map_or_else(|| id.to_string(), |row| row.name.to_string())
}

fn findings_of_this_server(
    backend: &Backend,
    certificates: &OwnCertificates,
    name: &str,
) -> Vec<Finding> {
    let disk = backend.disk
        .free()
        .filter(|free| *free < DISK_SHORT_BYTES)
        .map(|free| {
            Finding::new(Reason::DiskShort, Subject::named(Kind::Member, name),
                format!(
                    "only {} MiB are free on this server's data disk; free up space, enlarge the disk, or keep less history with \
                     berthd's --history-mib (Helm value `server.config.history_mib`)",
                    free >> 20
                ),
            )
        });
    let expiring = certificates.iter().filter_map(|(listener, certificates)| {
        let hours = certificates
            .current()
            .time_left()
            .filter(|left| *left < SOON)?
            .as_secs()
            / 3_600;
        Some(Finding::new(Reason::CertificateExpiring, Subject::named(Kind::Member, name),
            format!("this server's {listener} certificate expires in {hours} h; renew the file in tls_{listener}_cert, or check berth-operator's log \
             if it issues the certificates"),
        ).with_detail(listener))
    });
    let authorities = certificates.iter().filter_map(|(listener, certificates)| {
        let (authority, end_s) = certificates.current().authority_end()?;
        let end_ms = end_s.saturating_mul(1_000);
        let message = format!(
            "the CA {authority:?} of this server's {listener} certificate expires at {}, and clients then refuse the server; add a new CA to \
             every tls_{listener}_ca and client, and renew the certificates with it",
            date(end_ms)
        );
        (end_ms < now_wall_ms() + AUTHORITY_SOON.as_millis() as u64).then(|| {
            Finding::new(Reason::AuthorityExpiring, Subject::named(Kind::Member, name), message).with_detail(listener)
        })
    });
    expiring.chain(authorities).chain(disk).collect()
}

fn stale_backups(backend: &Backend, ledger: &Ledger, status: &Status) -> Vec<Finding> {
    let stale = &backend.stale_backups;
    let findings = ledger.members().filter_map(|member| {
        let is_own = member.id.0 == status.member;
        let newest = match if is_own { stale.own() } else { stale.of(member.id) }? {
            0 => "it has none".to_owned(),
            saved_s => format!("its newest is from {}", date(saved_s.saturating_mul(1_000))),
        };
        let message = format!(
            "this server's scheduled backups fail, and {newest}; look for `the scheduled backup failed` in its log, which names the cause"
        );
        Some(Finding::new(Reason::BackupStale, Subject::named(Kind::Member, &member.name), message))
    });
    findings.collect()
}

/// Reports the servers that cannot write. A silent server is left out, because its last report may
/// be outdated, and it has a finding of its own.
fn stuck_disks(backend: &Backend, ledger: &Ledger, status: &Status) -> Vec<Finding> {
    let active = status
        .members
        .iter()
        .filter(|progress| progress.recent_active);
    let active = Vec::from_iter(
        active
            .map(|progress| progress.member)
            .chain([status.member]),
    );
    let findings = ledger.members().filter(|member| active.contains(&member.id.0)).filter_map(|member| {
        let stuck_s = backend.stuck_disks.of(member.id)?.as_secs();
        let message = format!(
            "this server's disk has not completed a write for {stuck_s} s, so the server adds nothing to a majority; do not stop another \
             server. Check its disk, or see `berthctl member replace --help`"
        );
        Some(Finding::new(Reason::DiskStuck, Subject::named(Kind::Member, &member.name), message))
    });
    findings.collect()
}

fn clock_step(ledger: &Ledger) -> Option<Finding> {
    let step = ledger.cluster_row().clock_step?;
    let is_large = step.to_wall_ms.abs_diff(step.from_wall_ms) >= CLOCK_STEP_MIN_MS;
    let is_recent = now_wall_ms().abs_diff(step.to_wall_ms) < CLOCK_STEP_SHOWN_MS
        || now_wall_ms().abs_diff(step.from_wall_ms) < CLOCK_STEP_SHOWN_MS;
    let message = format!(
        "the leader's clock jumped from {} to {} at revision {}, so the history's times around it are estimates; check NTP on the servers' \
         machines, and let them set their clocks before berthd starts",
        date(step.from_wall_ms),
        date(step.to_wall_ms),
        step.revision
    );
    (is_large && is_recent)
        .then(|| Finding::new(Reason::ClockJumped, Subject::cluster(ledger), message))
}

fn full_disk(leader: &str, free_bytes: u64) -> Finding {
    let message = format!(
        "the leader refuses new addresses and configuration changes, because only {} MiB are free on its data disk; free up space, or \
         enlarge the disk",
        free_bytes >> 20
    );
    Finding::new(
        Reason::DiskLow,
        Subject::named(Kind::Member, leader),
        message,
    )
}

fn members(
    ledger: &Ledger,
    status: &Status,
    versions: &Versions,
    facts: &Facts,
) -> impl Iterator<Item = Finding> {
    status
        .members
        .iter()
        .filter(|progress| progress.member != status.member)
        .filter_map(|progress| {
            let (reason, message) = match status.commit.saturating_sub(progress.matched) {
                _ if !progress.recent_active => (
                    Reason::MemberSilent,
                    describe_silence(ledger.version(), versions.supported_by(MemberId(progress.member)), &facts.cordoned_nodes()),
                ),
                behind @ BEHIND_ENTRIES.. => (
                    Reason::MemberBehind,
                    format!("this server is {behind} log entries behind the leader; check its disk and network"),
                ),
                _ => return None,
            };
            Some(Finding::new(reason, Subject::named(Kind::Member, member_name(ledger, progress.member)),
                message,
            ))
        })
}

fn subnets(ledger: &Ledger) -> Vec<Finding> {
    if ledger.is_recovering() {
        let message = "a recovery is in progress, and no addresses are assigned until every node has reported its pods; see `berthctl recover status`";
        return vec![Finding::new(
            Reason::Recovering,
            Subject::cluster(ledger),
            message.into(),
        )];
    }
    let full = SubnetUsage::all(ledger)
        .into_iter()
        .filter(|fill| fill.percent() >= f64::from(fill.warning_percent()));
    full.map(|fill| {
        let now = current_usage(&fill);
        let name = &fill.vswitch.name;
        let what = subject(&now);
        let free = fill.usable - fill.used;
        let message = format!(
            "{what} is {} % full, with {free} free; {}",
            fill.percent().floor(),
            more_room(&now, &fill.vswitch)
        );
        let reason = if free > 0.0 {
            Reason::SubnetNearlyFull
        } else {
            Reason::SubnetFull
        };
        Finding::new(reason, Subject::named(Kind::VSwitch, name), message).with_detail(part(&now))
    })
    .collect()
}

fn quota(limit: &Limit) -> Option<Finding> {
    let reason = if limit.ratio() < 1.0 {
        Reason::QuotaNearlyFull
    } else {
        Reason::QuotaFull
    };
    let subject = Subject {
        cluster: limit.quota.cluster.to_string(),
        ..Subject::named(Kind::Quota, &limit.quota.namespace)
    };
    Some(Finding::new(reason, subject, limit.warning()?).with_detail(limit.name))
}

fn holders(ledger: &Ledger) -> impl Iterator<Item = Finding> {
    let lost = ledger.claims_lost().map(|claim| {
        let name = &claim.name;
        let message = format!(
            "the claim's address is in use by something else in the cloud; see `berthctl claim show {name}`"
        );
        Finding::new(Reason::ClaimLost, Subject::named(Kind::Claim, name), message)
    });
    let silent = ledger.nodes().filter_map(|node| {
        ledger.last_session(node.id)?.expired.as_ref()?;
        let pods = ledger.node_allocations(node.id).count();
        let message = format!(
            "the node's agent is not responding, and {pods} pods on it still hold addresses; if the machine is gone, run \
             `berthctl node remove {} --confirmed-dead`",
            node.name
        );
        (pods > 0).then(|| Finding::new(Reason::NodeSilent, Subject::node(&node.name), message))
    });
    lost.chain(silent)
}

fn reservations(ledger: &Ledger) -> impl Iterator<Item = Finding> {
    let soon = now_wall_ms() + SOON.as_millis() as u64;
    ledger.vswitches().flat_map(move |row| {
        row.reservations().iter().filter_map(move |reservation| {
            let until = date(reservation.until_wall_ms.filter(|_| reservation.is_due(soon))?);
            let range = &reservation.range;
            let owner = &reservation.owner;
            let message = format!(
                "the reservation {range} of {owner} ends at {until}; to extend it, run `berthctl reservation set {range} --until TIME`"
            );
            Some(Finding::new(Reason::ReservationEnding, Subject::named(Kind::VSwitch, &row.name), message).with_detail(range))
        })
    })
}

/// Returns the allocations of pods that no longer exist in Kubernetes. This only finds any on the
/// leader, which has the operator's reports.
fn leaked<'a>(ledger: &'a Ledger, facts: &'a Facts) -> impl Iterator<Item = &'a Allocation> {
    let settled = now_wall_ms().saturating_sub(LEAK_AGE_MIN_MS);
    let fact = |row: &Allocation| {
        facts.pod_of_claim(&ClaimName::of_pod(
            row.key.cluster.clone(),
            row.pod.namespace.clone(),
            row.pod.name.clone(),
        ))
    };
    let looked_up = ledger.nodes().flat_map(move |node| {
        let named = ledger
            .node_allocations(node.id)
            .filter(move |row| row.bound_wall_ms < settled && !row.pod.name.as_str().is_empty());
        // If the operator has no usable data for one allocation's pod, skip the node's other
        // allocations too. They all belong to the same Kubernetes cluster.
        named
            .map(move |row| (&**row, fact(row)))
            .take_while(|(_, fact)| !matches!(fact, Some(Lookup::NoSource | Lookup::Missing(_))))
    });
    let missing = looked_up.filter_map(|(row, fact)| match fact? {
        Lookup::Gone(_) => Some(row),
        // A pod of this name exists, but it is a different one if its UID differs. A StatefulSet's
        // replacement pod has the same name.
        Lookup::Known(fact, _) => Some(row)
            .filter(|row| !fact.uid.is_empty() && !["", &fact.uid].contains(&row.pod.uid.as_str())),
        _ => None,
    });
    missing.filter(|row| !facts.may_predate(&row.key.cluster, row.bound_wall_ms, now_wall_ms()))
}

fn leak(row: &Allocation) -> Finding {
    // Refer to the allocation by its address, because a newer pod may have the same name.
    let address = row
        .addresses
        .first()
        .map(ToString::to_string)
        .unwrap_or_default();
    let message = format!(
        "the pod no longer exists in Kubernetes but still holds {address}; if its containers are gone from the node, run \
         `berthctl allocation release {address}`"
    );
    Finding::new(Reason::AddressLeaked, Subject::holder(row), message).with_detail(address)
}
