//! Explains why a query of the history returned nothing. This is a separate call, because only the
//! client knows that all pages of the result were empty.

mod names;

use super::{AdminService, history, holdings, usage};
use berth_domain::Ledger;
use berth_domain::address::{AddressRange, parse};
use berth_proto::v1;
use berth_proto::v1::HistoryGapCause;
use berth_proto::v1::list_history_request::Subject;
use berthd_api::grpc::decode;
use berthd_api::grpc::principal::Caller;
use berthd_leader::wall_clock::{date, now_wall_ms};
use berthd_replica::failure::Failure;
use names::{Kind, Name};
use std::net::Ipv4Addr;

/// The maximum number of address ranges that are checked for one request, and of subnets that one
/// hint names.
const RANGES_MAX: usize = 4;

pub(super) async fn list(
    service: &AdminService,
    caller: &Caller,
    request: v1::ListHintsRequest,
) -> Result<v1::ListHintsResponse, Failure> {
    let names = Name::all(&request)?;
    if let Some(mistake) = impossible_period(&request)?.or_else(|| two_namespaces(&request)) {
        return Ok(v1::ListHintsResponse {
            hints: vec![mistake],
        });
    }
    let question = Question {
        service,
        caller,
        request,
    };
    let mut hints = question.gaps().await?;
    let address = question.request.address.trim();
    let is_combined = names.len() + usize::from(!address.is_empty()) > 1;
    let mut ranges = parse::ranges(address).unwrap_or_default();
    if let Ok(single) = parse::address(address) {
        ranges = vec![AddressRange {
            first: single,
            last: single,
        }];
        let subject = Subject::Address(single.to_string());
        hints.extend(
            question
                .events_outside(&subject, &single.to_string())
                .await?,
        );
    }
    let mut unseen = Vec::new();
    for name in names {
        let lower = name.in_lower_case();
        if let Some(subject) = question.recorded(&name).await? {
            // Only look for events outside the period for pods and claims. The events of a node or
            // vSwitch say little about when its pods ran.
            if matches!(name.kind, Kind::Pod | Kind::Claim) {
                hints.extend(question.events_outside(&subject, &name.text).await?);
            }
        } else if lower.text != name.text && question.recorded(&lower).await?.is_some() {
            hints.push(name.unknown(&[lower.text]));
        } else {
            unseen.push(name);
        }
    }
    if !unseen.is_empty() || !ranges.is_empty() {
        let check = move |ledger: &Ledger| {
            let of_ranges = ranges
                .iter()
                .take(RANGES_MAX)
                .filter_map(|range| unusable_range_hint(ledger, range));
            let of_names = unseen.iter().filter_map(|name| name.check(ledger));
            Ok(of_ranges.chain(of_names).collect::<Vec<_>>())
        };
        hints.extend(usage::scan_ledger(service, question.request.stale, check).await?);
    }
    if hints.is_empty() && is_combined {
        hints.push(
            "each name and address is known, but all of them must match together; ask with fewer"
                .into(),
        );
    }
    Ok(v1::ListHintsResponse { hints })
}

fn impossible_period(request: &v1::ListHintsRequest) -> Result<Option<String>, Failure> {
    let from_wall_ms = decode::optional_time("from_wall_ms", request.from_wall_ms)?.unwrap_or(0);
    if decode::optional_time("until_wall_ms", request.until_wall_ms)?
        .is_some_and(|until| until < from_wall_ms)
    {
        return Ok(Some(
            "the period ends before it begins; swap its two times".into(),
        ));
    }
    let now_ms = now_wall_ms();
    Ok((from_wall_ms > now_ms).then(|| {
        format!(
            "the period is in the future: the server's clock shows {}; choose an earlier start",
            date(now_ms)
        )
    }))
}

fn two_namespaces(request: &v1::ListHintsRequest) -> Option<String> {
    let (own, _) = request.pod.trim().split_once('/')?;
    let other = request.namespace.trim();
    let is_plain = |name: &str| !name.is_empty() && !name.contains(['*', '?']);
    (is_plain(own) && is_plain(other) && !own.eq_ignore_ascii_case(other))
        .then(|| format!("the question names two namespaces, {own:?} and {other:?}; omit one"))
}

/// Returns a hint if no pod can currently get the addresses in this range: they belong to a node,
/// are excluded, or lie outside all vSwitches.
fn unusable_range_hint(ledger: &Ledger, range: &AddressRange) -> Option<String> {
    if range.first == range.last {
        let address = range.first;
        let mut nodes = ledger.nodes();
        if let Some(node) = nodes.find(|node| {
            node.endpoint
                .iter()
                .any(|own| own.addresses.contains(&address))
        }) {
            return Some(format!(
                "{address} is the address of node {}, which its masqueraded pods share; ask for that node",
                node.name
            ));
        }
        if let Some(vswitch) = ledger.vswitch_containing(address) {
            let is_excluded =
                vswitch.excludes(address) && vswitch.reservation_of(address).is_none();
            let name = &vswitch.name;
            return is_excluded.then(|| format!("{address} is excluded from vSwitch {name}, so no pod gets it; see `berthctl vswitch show {name}`"));
        }
    }
    let cidrs: Vec<_> = ledger
        .vswitches()
        .flat_map(|row| row.subnets())
        .map(|subnet| subnet.cidr)
        .collect();
    if cidrs
        .iter()
        .any(|cidr| cidr.network() <= range.last && range.first <= cidr.broadcast())
    {
        return None;
    }
    let next = if (1..=RANGES_MAX).contains(&cidrs.len()) {
        let cidrs: Vec<_> = cidrs.iter().map(ToString::to_string).collect();
        format!("ask for addresses in {}", cidrs.join(" or "))
    } else {
        "see `berthctl vswitch list`".to_owned()
    };
    Some(format!("no vSwitch contains {range}; {next}"))
}

struct Question<'a> {
    service: &'a AdminService,
    caller: &'a Caller,
    request: v1::ListHintsRequest,
}

impl Question<'_> {
    /// Returns a hint for each part of the period that the history does not cover. Skips the time
    /// for which events were deleted because of their age, because every reply already reports
    /// that.
    async fn gaps(&self) -> Result<Vec<String>, Failure> {
        let asked = v1::ListHoldingsRequest {
            from_wall_ms: self.request.from_wall_ms,
            until_wall_ms: self.request.until_wall_ms,
            // Query the address 0.0.0.0, which has no events to read. The gaps are the same for
            // every address.
            address: Ipv4Addr::UNSPECIFIED.to_string(),
            stale: self.request.stale,
            ..Default::default()
        };
        let gaps = holdings::list(self.service, self.caller, asked)
            .await?
            .gaps
            .into_iter();
        Ok(gaps
            .filter(|gap| gap.cause() != HistoryGapCause::Retention)
            .map(|gap| gap.message)
            .collect())
    }

    /// Returns the history subject for this name, if the history has at least one event for it.
    async fn recorded(&self, name: &Name) -> Result<Option<Subject>, Failure> {
        let Some(subject) = name.subject() else {
            return Ok(None);
        };
        let first = self.first_wall_ms(&subject, Default::default()).await?;
        Ok(first.map(|_| subject))
    }

    /// Returns a hint if the `subject` (such as a pod or an address) has no event in the requested
    /// period. The hint gives the times of its nearest events before and after the period, which
    /// helps the user notice a wrong day or time zone.
    async fn events_outside(
        &self,
        subject: &Subject,
        name: &str,
    ) -> Result<Option<String>, Failure> {
        let v1::ListHintsRequest {
            from_wall_ms,
            until_wall_ms,
            ..
        } = self.request;
        let forwards = v1::ListHistoryRequest {
            from_wall_ms,
            ..Default::default()
        };
        let next = self.first_wall_ms(subject, forwards).await?;
        if next.is_some_and(|next| until_wall_ms == 0 || next <= until_wall_ms) {
            return Ok(None);
        }
        let backwards = v1::ListHistoryRequest {
            until_wall_ms,
            newest_first: true,
            ..Default::default()
        };
        let last = self
            .first_wall_ms(subject, backwards)
            .await?
            .map(|at| format!("the last event before the period is at {}", date(at)));
        let next = next.map(|at| format!("the first event after the period is at {}", date(at)));
        let nearest: Vec<_> = last.into_iter().chain(next).collect();
        Ok((!nearest.is_empty()).then(|| {
            format!(
                "for {name}, {}; widen the period to see more",
                nearest.join(", and ")
            )
        }))
    }

    async fn first_wall_ms(
        &self,
        subject: &Subject,
        bounds: v1::ListHistoryRequest,
    ) -> Result<Option<u64>, Failure> {
        let asked = v1::ListHistoryRequest {
            subject: Some(subject.clone()),
            page_size: 1,
            // A stale read is enough, because `gaps` has already made a linearizable read for this
            // request.
            stale: true,
            ..bounds
        };
        match history::list(self.service, self.caller, asked).await {
            Ok(page) => Ok(page.groups.first().map(|group| group.wall_time_ms)),
            // The history rejected the name, because it is a pattern or lacks its namespace. Treat
            // it as having no events.
            Err(Failure::Refused(_)) => Ok(None),
            Err(failure) => Err(failure),
        }
    }
}
