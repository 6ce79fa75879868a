//! The helpers from which the verification's checks are built, such as creating an ENI or waiting
//! for a list to show a change.

use super::api::{Api, POLL_MS};
use super::family::{Family, assign, ipv4, ipv6, token, unassign};
use super::plan::{Plan, TAG, description};
use crate::call::{Attachment, Call, CreateNetworkInterface, DescribeNetworkInterfaces};
use crate::conductor::{EniQuery, PATIENCE_MS, SETTLE_MS};
use crate::eni::{Eni, EniKind, EniStatus, Tags};
use crate::error::{Cause, Error};
use crate::id::EniId;
use crate::reply::Body;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The suffix for an ID that no real resource has.
pub(super) const UNKNOWN: &str = "00000000000000000000";
/// A run picks its test addresses in rotation from at most this many free addresses.
const CANDIDATES: usize = 512;
/// The maximum number of addresses to examine when looking for free ones. A limit is needed because
/// an IPv6 prefix is too large to search completely.
const SEARCHED: usize = 1 << 16;

/// The reason why a check did not confirm the assumed behaviour.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The cloud behaved differently. The message describes what it did.
    #[error("{0}")]
    Differs(String),
    /// The check was skipped. The message describes what the instance, vSwitch or account lacks for
    /// it.
    #[error("{0}")]
    Skipped(String),
    /// The run cannot continue. This reveals nothing about the behaviour under test.
    #[error("{0}")]
    Failed(String),
}

pub(super) type Checked<T = ()> = Result<T, Problem>;

pub(super) struct Trial<'a> {
    pub api: Api<'a>,
    pub plan: &'a Plan,
    /// The test ENIs that still have to be deleted.
    pub enis: RefCell<BTreeSet<EniId>>,
    pub has_lost_create: Cell<bool>,
    is_interrupted: &'a dyn Fn() -> bool,
    /// The number of test addresses that have been picked so far, for each IP family.
    taken: [Cell<usize>; 2],
}

pub(super) fn ensure(holds: bool, otherwise: impl Into<String>) -> Checked {
    holds
        .then_some(())
        .ok_or_else(|| Problem::Differs(otherwise.into()))
}

pub(super) fn require(has: bool, otherwise: impl Into<String>) -> Checked {
    has.then_some(())
        .ok_or_else(|| Problem::Skipped(otherwise.into()))
}

pub(super) fn unknown_eni() -> EniId {
    EniId::new(format!("eni-{UNKNOWN}")).expect("fixed text")
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        use Cause::*;
        match error.cause {
            NotSent | Unknown | Throttled | Internal | Conflict | Forbidden | Credentials
            | Clock | NotTheCloud | Managed | VSwitchFull | AddressQuota | EniQuota
            | SecurityGroupLimit => Self::Failed(error.to_string()),
            _ => Self::Differs(error.to_string()),
        }
    }
}

// === impl Trial ===

impl<'a> Trial<'a> {
    pub fn new(api: Api<'a>, plan: &'a Plan, is_interrupted: &'a dyn Fn() -> bool) -> Self {
        Self {
            api,
            plan,
            enis: RefCell::new(plan.leftovers.clone()),
            has_lost_create: Cell::new(false),
            is_interrupted,
            taken: Default::default(),
        }
    }

    /// Checks that the credentials permit the modifying calls, by trying each call on an ENI that
    /// does not exist. This ensures that the run creates nothing that it could not delete
    /// afterwards.
    pub async fn check_permissions(&self) -> Checked {
        let eni = unknown_eni();
        let mut calls = vec![
            Call::DeleteNetworkInterface { eni: eni.clone() },
            Call::DetachNetworkInterface(self.attachment(&eni, None)),
            Call::AttachNetworkInterface(self.attachment(&eni, None)),
            Call::ModifyNetworkInterfaceAttribute {
                eni: eni.clone(),
                security_groups: Vec::new(),
                delete_on_release: Some(true),
            },
            Call::TagResources {
                eni: eni.clone(),
                tags: self.tags(),
            },
            Call::UntagResources {
                eni: eni.clone(),
                keys: vec![TAG.to_owned()],
            },
        ];
        for address in [Family::V4, Family::V6]
            .iter()
            .flat_map(|family| self.free(*family, 1))
        {
            calls.extend([assign(&eni, &address), unassign(&eni, &address)]);
        }
        let tried = calls.len();
        let mut missing = Vec::new();
        for call in calls {
            let action = call.action();
            if self
                .send(call)
                .await?
                .is_err_and(|error| error.cause == Cause::Forbidden)
            {
                missing.push(crate::preflight::permission(action));
            }
        }
        // A nonexistent ENI is in no resource group. Credentials that are limited to a group may
        // therefore be denied every call for it. So if a group is configured and every call was
        // denied, the result proves nothing, and the run continues.
        if missing.len() == tried && self.api.cloud.resource_group().is_some() {
            return Ok(());
        }
        if missing.is_empty() {
            Ok(())
        } else {
            Err(Problem::Failed(
                crate::preflight::missing_permission_message(&missing.join(", ")),
            ))
        }
    }

    /// Returns the first and last address of the vSwitch's CIDR for this IP family, as numbers.
    pub fn bounds(&self, family: Family) -> Checked<(u128, u128)> {
        let vswitch = &self.plan.vswitch;
        let cidr = if family == Family::V4 {
            &vswitch.cidr
        } else {
            vswitch
                .ipv6_cidr
                .as_ref()
                .ok_or_else(|| Problem::Skipped("the vSwitch has no IPv6".to_owned()))?
        };
        let parsed = cidr.split_once('/').and_then(|(address, length)| {
            let (first, all) = match address.parse().ok()? {
                IpAddr::V4(address) => (u128::from(address.to_bits()), u128::from(u32::MAX)),
                IpAddr::V6(address) => (address.to_bits(), u128::MAX),
            };
            let hosts = all.checked_shr(length.parse().ok()?)?;
            (hosts > family.reserved()).then_some((first, first | hosts))
        });
        parsed.ok_or_else(|| Problem::Differs(format!("the vSwitch's CIDR is {cidr:?}")))
    }

    /// Returns `count` free addresses from the end of the vSwitch. An address counts as free if no
    /// ENI had it when the run was planned. The first and last usable address are left out, because
    /// a separate check tests them.
    pub fn free(&self, family: Family, count: usize) -> Checked<Vec<IpAddr>> {
        let (first, last) = self.bounds(family)?;
        let inner = (first + 2..last - family.reserved())
            .rev()
            .take(SEARCHED)
            .map(|number| family.address(number));
        let free: Vec<_> = inner
            .filter(|address| !self.plan.is_used(*address))
            .take(CANDIDATES)
            .collect();
        // Require two spare addresses, because the check's ENIs need primary addresses too.
        require(
            count + 2 <= free.len(),
            "the vSwitch has too few free addresses",
        )?;
        let taken = &self.taken[family as usize];
        let before = taken.replace(taken.get() + count);
        Ok(free.into_iter().cycle().skip(before).take(count).collect())
    }

    fn tags(&self) -> Tags {
        Tags::from([(TAG.to_owned(), self.plan.instance.id.to_string())])
    }

    /// Returns the parameters for creating a test ENI that has these addresses in addition to its
    /// primary one.
    pub fn spec(&self, addresses: &[IpAddr]) -> Checked<CreateNetworkInterface> {
        Ok(CreateNetworkInterface {
            vswitch: self.plan.vswitch.id.clone(),
            kind: EniKind::Secondary,
            security_groups: self.plan.security_groups.clone(),
            resource_group: self.api.cloud.resource_group().cloned(),
            primary: ipv4(&self.free(Family::V4, 1)?)[0],
            secondary: ipv4(addresses),
            ipv6: ipv6(addresses),
            delete_on_release: true,
            description: description(&self.plan.instance.id),
            tags: self.tags(),
            token: token(),
        })
    }

    pub fn attachment(&self, eni: &EniId, trunk: Option<&EniId>) -> Attachment {
        Attachment {
            eni: eni.clone(),
            instance: self.plan.instance.id.clone(),
            trunk: trunk.cloned(),
        }
    }

    fn check_interruption(&self) -> Checked {
        if (self.is_interrupted)() {
            Err(Problem::Failed("it was interrupted".to_owned()))
        } else {
            Ok(())
        }
    }

    /// Sends a call, and returns the cloud's result. It also records any ENI that was or may have
    /// been created, so that it is deleted later.
    pub async fn send(&self, call: Call) -> Checked<Result<Body, Error>> {
        self.check_interruption()?;
        let creates = matches!(call, Call::CreateNetworkInterface(_));
        let answer = self.api.call(call).await;
        match &answer {
            Ok(Body::Created(eni)) => self.enis.borrow_mut().extend([eni.id.clone()]),
            Err(error) if creates && !error.cause.is_certain() => self.has_lost_create.set(true),
            _ => {}
        }
        Ok(answer)
    }

    /// Sends a call that must succeed. The call may only name addresses that this run has not used
    /// yet. An address conflict then means that some other resource has the address, which ends the
    /// run.
    pub async fn call(&self, call: Call) -> Checked<Body> {
        self.send(call).await?.map_err(|error| match error.cause {
            Cause::AddressTaken => Problem::Failed(format!("something else, such as a load balancer, has a test address ({}); name an unused vSwitch with --vswitch", error.message)),
            _ => error.into(),
        })
    }

    /// Sends a call that the cloud must reject, and checks that Berth maps the error code to
    /// `cause`.
    pub async fn expect_refusal(&self, call: Call, cause: Cause) -> Checked {
        let action = call.action().name();
        let answer = match self.send(call).await? {
            Ok(_) => "succeeded".to_owned(),
            Err(error) if error.cause == cause => return Ok(()),
            Err(error)
                if error.cause == Cause::Forbidden && self.api.cloud.resource_group().is_some() =>
            {
                format!("answered {}", error.code)
            }
            Err(error) => match Problem::from(error.clone()) {
                Problem::Differs(_) => format!("answered {} ({})", error.code, error.message),
                failed => return Err(failed),
            },
        };
        Err(Problem::Differs(format!(
            "{action} {answer}; expected the refusal that {cause}"
        )))
    }

    /// Creates an ENI, waits until a list shows it as available, and returns it as listed.
    pub async fn create(&self, spec: CreateNetworkInterface) -> Checked<Eni> {
        let Body::Created(eni) = self.call(Call::CreateNetworkInterface(spec)).await? else {
            return Err(Problem::Differs("the answer has no ENI".to_owned()));
        };
        self.wait_until_eni(&eni.id, "the new ENI", &|eni| {
            eni.status == EniStatus::Available
        })
        .await
    }

    /// Creates an ENI with these addresses, and attaches it to the spare instance.
    pub async fn create_attached(&self, addresses: &[IpAddr]) -> Checked<Eni> {
        let eni = self.create(self.spec(addresses)?).await?;
        self.attach(&eni.id, None).await
    }

    pub async fn attach(&self, eni: &EniId, trunk: Option<&EniId>) -> Checked<Eni> {
        self.call(Call::AttachNetworkInterface(self.attachment(eni, trunk)))
            .await?;
        self.wait_for_status(eni, EniStatus::InUse).await
    }

    pub async fn detach(&self, eni: &EniId, trunk: Option<&EniId>) -> Checked<Eni> {
        self.call(Call::DetachNetworkInterface(self.attachment(eni, trunk)))
            .await?;
        self.wait_for_status(eni, EniStatus::Available).await
    }

    pub async fn wait_for_status(&self, id: &EniId, status: EniStatus) -> Checked<Eni> {
        let what = format!("{id} as {}", status.name());
        self.watch(id, PATIENCE_MS, &what, &|eni| eni.status == status)
            .await
    }

    /// Waits until a list shows the ENI in a state that satisfies `holds`. The timeout is
    /// `SETTLE_MS`, because Berth's cloud jobs assume that lists never lag by more than that.
    pub async fn wait_until_eni(
        &self,
        id: &EniId,
        what: &str,
        holds: &dyn Fn(&Eni) -> bool,
    ) -> Checked<Eni> {
        self.watch(id, SETTLE_MS, what, holds).await
    }

    async fn watch(
        &self,
        id: &EniId,
        limit_ms: u64,
        what: &str,
        holds: &dyn Fn(&Eni) -> bool,
    ) -> Checked<Eni> {
        let is_it = |enis: &[Eni]| matches!(enis, [eni] if eni.id == *id && holds(eni));
        Ok(self
            .wait_until_list(EniQuery::Eni(id.clone()).filter(), limit_ms, what, &is_it)
            .await?
            .remove(0))
    }

    /// Polls the list of ENIs until it satisfies `holds`, and fails the check if that takes longer
    /// than `limit_ms`.
    pub async fn wait_until_list(
        &self,
        filter: DescribeNetworkInterfaces,
        limit_ms: u64,
        what: &str,
        holds: &dyn Fn(&[Eni]) -> bool,
    ) -> Checked<Vec<Eni>> {
        let deadline_ms = self.api.timer.now_ms() + limit_ms;
        loop {
            self.check_interruption()?;
            let is_early = self.api.timer.now_ms() < deadline_ms;
            let enis = self.api.list(filter.clone()).await?;
            if holds(&enis) {
                return Ok(enis);
            }
            ensure(
                is_early,
                format!("the list did not show {what} within {} s", limit_ms / 1_000),
            )?;
            self.api.timer.sleep(POLL_MS).await;
        }
    }
}
