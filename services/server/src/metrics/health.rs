//! The gauges that the alert rules in `deploy/monitoring` use.

use super::backups::{BackupGauges, LastBackup};
use berth_conventions::kind::Kind;
use berth_conventions::reason::Reason;
use berth_proto::v1::{AddressFamily, Forecast};
use berth_telemetry::{Gauge, GaugeFamily, Registry, Unit};
use berthd_diagnostics::finding::Finding;
use berthd_diagnostics::leader::{Freshness, LeaderFindings};
use berthd_diagnostics::lists;
use berthd_diagnostics::usage::SubnetUsage;
use berthd_diagnostics::usage::forecaster::Forecaster;
use berthd_diagnostics::usage::quotas::Limit;
use berthd_diagnostics::usage::warnings::{self, OwnCertificates};
use berthd_leader::Backend;
use berthd_leader::wall_clock::now_wall_ms;
use berthd_replica::failure::Failure;
use std::cmp::Reverse;
use std::time::Duration;

/// How long a scrape waits for fresh forecasts of when subnets will be full. It must be short,
/// because the whole scrape has only two seconds. If the forecasts take longer, the scrape uses the
/// ones that were computed for the previous scrape.
const FORECAST_TIMEOUT: Duration = Duration::from_millis(200);
const DAY_SECONDS: f64 = 86_400.0;

/// The gauges that alert rules use, such as subnet usage and open problems. There is one set per
/// process, which clones share.
#[derive(Clone)]
pub struct Health {
    used: GaugeFamily,
    warning: GaugeFamily,
    full_in: GaugeFamily,
    quota: GaugeFamily,
    active: GaugeFamily,
    names: GaugeFamily,
    troubles: GaugeFamily,
    findings: GaugeFamily,
    open_findings: GaugeFamily,
    leader: LeaderFindings,
    certificate: GaugeFamily,
    leaked: Gauge,
    not_static: Gauge,
    disk: Gauge,
    time: Gauge,
    backups: Option<BackupGauges>,
    certificates: OwnCertificates,
    forecaster: Forecaster,
}

impl Health {
    pub fn register(
        registry: &Registry,
        certificates: OwnCertificates,
        last_backup: Option<LastBackup>,
        forecaster: Forecaster,
        leader: LeaderFindings,
    ) -> Self {
        let family = |name, help, labels| registry.gauge_family(name, Unit::None, help, labels);
        let subnet = &["vswitch", "family"][..];
        Self {
            used: family(
                "vswitch_used_ratio",
                "Fraction of a vSwitch's usable addresses that are not free; if networks are limited to ranges of it, that of the fullest range",
                subnet,
            ),
            warning: family(
                "vswitch_warning_ratio",
                "Used fraction at which a vSwitch triggers a warning: its tag warn-at, or 0.8 by default",
                subnet,
            ),
            full_in: registry.gauge_family(
                "vswitch_full_in",
                Unit::Seconds,
                "Forecast time until the vSwitch, or a network's range in it, is full; absent if its usage is not growing or there is not enough data yet",
                &["vswitch", "family"],
            ),
            quota: family(
                "quota_used_ratio",
                "Fraction of a namespace's quota that is used; the limit is addresses or static-addresses",
                &["kubernetes_cluster", "quota", "limit"],
            ),
            active: family(
                "raft_member_active",
                "On the leader: 1 if the member is responding, otherwise 0",
                &["member"],
            ),
            names: family(
                "raft_member_name",
                "On the leader: always 1; the label server is the member's name",
                &["member", "server"],
            ),
            troubles: family(
                "pods_in_trouble",
                "On the leader: number of pods that lack the address they should have, by reason",
                &["reason"],
            ),
            findings: family(
                "findings",
                "On the leader: number of findings about pods, nodes, addresses and NetworkPolicies, by the reason of their events; `berthctl check` lists them",
                &["reason"],
            ),
            open_findings: family(
                "open_findings",
                "Number of findings that nobody has acknowledged; 0 if all of a reason are acknowledged. Only the leader knows those about pods, nodes and NetworkPolicies",
                &["reason", "severity", "alert"],
            ),
            leader,
            certificate: registry.gauge_family(
                "certificate_left",
                Unit::Seconds,
                "Time until the listener's TLS certificate expires",
                &["listener"],
            ),
            leaked: registry.gauge(
                "allocations_leaked",
                Unit::None,
                "On the leader: number of allocations whose pods no longer exist in Kubernetes",
            ),
            not_static: registry.gauge(
                "pods_not_static",
                Unit::None,
                "On the leader: number of pod interfaces that have a dynamic address but should have a static one; `berthctl check` lists them",
            ),
            disk: registry.gauge(
                "disk_free",
                Unit::Bytes,
                "Free space on the data directory's file system",
            ),
            time: registry.gauge(
                "time",
                Unit::Seconds,
                "Current Unix time on this server's machine",
            ),
            backups: last_backup.map(|last| BackupGauges::register(registry, last)),
            certificates,
            forecaster,
        }
    }

    /// Updates all of these gauges from the server's current state.
    pub async fn refresh(&self, backend: &Backend) -> Result<(), Failure> {
        self.time.set(now_wall_ms() as f64 / 1e3);
        self.backups.iter().for_each(BackupGauges::refresh);
        self.disk
            .set(backend.disk.free().map_or(f64::NAN, |free| free as f64));
        for (listener, certificates) in &self.certificates {
            let left = certificates.current().time_left().unwrap_or_default();
            self.certificate.with(&[listener]).set(left.as_secs_f64());
        }
        let (fills, limits, names, status) = backend
            .reads
            .read_frozen(|ledger, status| {
                let ids = status.members.iter().map(|member| member.member);
                (
                    (!ledger.is_recovering()).then(|| SubnetUsage::all(ledger)),
                    Limit::all(ledger),
                    Vec::from_iter(ids.map(|id| (id, warnings::member_name(ledger, id)))),
                    status.clone(),
                )
            })
            .await?;
        for family in [&self.used, &self.warning, &self.quota, &self.active] {
            family.clear();
        }
        for limit in limits {
            let labels = [
                limit.quota.cluster.as_str(),
                limit.quota.namespace.as_str(),
                limit.name,
            ];
            self.quota.with(&labels).set(limit.ratio());
        }
        // There are no usage figures during a disaster recovery, because no address counts as free
        // then.
        //
        // A subnet can have several ranges but has only one gauge. Sort by usage, so that the
        // fullest range sets the gauge last.
        let mut fills = fills.unwrap_or_default();
        fills.sort_by(|fill, other| fill.percent().total_cmp(&other.percent()));
        for fill in fills {
            let labels = [
                fill.vswitch.name.as_str(),
                &fill.subnet.family().to_string(),
            ];
            self.used.with(&labels).set(fill.percent() / 100.0);
            self.warning
                .with(&labels)
                .set(f64::from(fill.warning_percent()) / 100.0);
        }
        for member in &status.members {
            let is_active = member.recent_active || member.member == status.member;
            self.active
                .with(&[&member.member.to_string()])
                .set(f64::from(is_active));
        }
        self.show_names(&names);
        let (found, forecasts) = tokio::join!(
            self.leader.get(Freshness::Recent),
            self.forecaster.recent(FORECAST_TIMEOUT)
        );
        let forecasts = forecasts.unwrap_or_default();
        self.show_forecasts(forecasts.clone());
        let mut others = warnings::list(backend, &self.certificates, forecasts).await?;
        // Only the leader knows some of the problems. On a follower, asking for them fails, so
        // report none of them.
        let found = found.unwrap_or_default();
        others.extend(found.of_holders);
        self.count_findings(&found.of_objects, &others);
        self.not_static.set(found.not_static as f64);
        Ok(())
    }

    /// Publishes each member's name in a separate series. Adding a name label to the other series
    /// about members would break existing queries that join those series.
    fn show_names(&self, names: &[(u64, String)]) {
        self.names.clear();
        for (id, name) in names {
            self.names.with(&[&id.to_string(), name]).set(1.0);
        }
    }

    fn show_forecasts(&self, mut forecasts: Vec<Forecast>) {
        self.full_in.clear();
        // A subnet can have several ranges but has only one gauge. Sort so that the range that will
        // be full first sets the gauge last.
        forecasts.sort_by_key(|forecast| {
            Reverse(
                forecast
                    .full_in_days
                    .map(|days| (days * DAY_SECONDS) as u64),
            )
        });
        for forecast in forecasts {
            let family = match forecast.family() {
                AddressFamily::Ipv6 => "ipv6",
                _ => "ipv4",
            };
            if let Some(days) = forecast.full_in_days {
                self.full_in
                    .with(&[&forecast.vswitch, family])
                    .set(days * DAY_SECONDS);
            }
        }
    }

    fn count_findings(&self, of_objects: &[Finding], others: &[Finding]) {
        for family in [&self.findings, &self.troubles, &self.open_findings] {
            family.clear();
        }
        for event in lists::events(of_objects) {
            self.findings.with(&[event.reason.name()]).add(1.0);
            let has_its_address =
                matches!(event.reason, Reason::ClaimUnusable | Reason::ExtraAddress);
            if event.subject.kind == Kind::Pod && !has_its_address {
                self.troubles.with(&[event.reason.name()]).add(1.0);
            }
        }
        for finding in of_objects.iter().chain(others) {
            let labels = [
                finding.reason.name(),
                finding.severity().name(),
                finding.reason.definition().alert,
            ];
            self.open_findings
                .with(&labels)
                .add(f64::from(finding.acknowledgement.is_none()));
        }
        let leaked = others
            .iter()
            .filter(|finding| finding.reason == Reason::AddressLeaked);
        self.leaked.set(leaked.count() as f64);
    }
}
