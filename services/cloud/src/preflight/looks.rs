//! Runs preflight's queries in sequence, because each depends on the results of the earlier ones.

use super::{Question, Seen};
use crate::call::{Action, Call, DescribeNetworkInterfaces, DescribeVSwitches};
use crate::eni::{Eni, EniKind};
use crate::error::{Cause, Error};
use crate::id::{EniId, VpcId};
use crate::provider::{Cloud, Order};
use crate::reply::{Body, Page};
use std::collections::BTreeSet;

/// The maximum number of instance types that one call may list.
const TYPES_PER_CALL: usize = 10;
/// The maximum number of instances or security groups that one call may list.
const IDS_PER_CALL: usize = 100;
/// The maximum number of pages that are read from one list, so that a cloud which always returns a
/// next page cannot cause an endless loop.
const PAGES: usize = 200;

struct Inspector<'a> {
    cloud: &'a dyn Cloud,
    seen: Seen,
}

pub(super) async fn inspect(cloud: &dyn Cloud, question: &Question) -> Seen {
    let seen = Seen {
        resource_group: cloud.resource_group().cloned(),
        ..Seen::default()
    };
    let mut inspector = Inspector { cloud, seen };
    inspector.instances(question).await;
    inspector.types().await;
    inspector.vswitches(question).await;
    inspector.reservations().await;
    inspector.security_groups(question).await;
    inspector.enis().await;
    inspector.quota().await;
    inspector.seen
}

// === impl Looks ===

impl Inspector<'_> {
    async fn instances(&mut self, question: &Question) {
        for instances in question.instances.chunks(IDS_PER_CALL) {
            let instances = instances.to_vec();
            let body = self.query(Call::DescribeInstances { instances }).await;
            if let Some(Body::Instances(instances)) = body {
                self.seen.instances.extend(instances);
            }
        }
    }

    async fn types(&mut self) {
        let unique_names: BTreeSet<_> = self
            .seen
            .instances
            .iter()
            .map(|instance| instance.instance_type.clone())
            .collect();
        let names: Vec<_> = unique_names.into_iter().collect();
        for types in names.chunks(TYPES_PER_CALL) {
            let types = types.to_vec();
            let call = |page| Call::DescribeInstanceTypes {
                types: types.clone(),
                page,
            };
            let found = self
                .pages(call, |body| match body {
                    Body::InstanceTypes(page) => Some(page),
                    _ => None,
                })
                .await;
            self.seen.types.extend(found);
        }
    }

    async fn vswitches(&mut self, question: &Question) {
        let named = question.vswitches.iter().map(|vswitch| DescribeVSwitches {
            vswitch: Some(vswitch.clone()),
            ..DescribeVSwitches::default()
        });
        let mut asked: Vec<_> = named.collect();
        if asked.is_empty() {
            let of = |vpc: VpcId| DescribeVSwitches {
                vpc: Some(vpc),
                ..DescribeVSwitches::default()
            };
            asked = self.vpcs().into_iter().map(of).collect();
        }
        for asked in asked {
            let call = |page: Option<String>| {
                let page = page.and_then(|page| page.parse().ok()).unwrap_or(0);
                Call::DescribeVSwitches(DescribeVSwitches {
                    page,
                    ..asked.clone()
                })
            };
            let found = self
                .pages(call, |body| match body {
                    Body::VSwitches(page) => Some(page),
                    _ => None,
                })
                .await;
            self.seen.vswitches.extend(found);
        }
    }

    async fn reservations(&mut self) {
        for vswitch in self.seen.vswitches.clone() {
            for is_ipv6 in std::iter::once(false).chain(vswitch.ipv6_cidr.map(|_| true)) {
                let call = |page| Call::ListVSwitchCidrReservations {
                    vswitch: vswitch.id.clone(),
                    is_ipv6,
                    page,
                };
                let found = self
                    .pages(call, |body| match body {
                        Body::Reservations(page) => Some(page),
                        _ => None,
                    })
                    .await
                    .into_iter()
                    .map(|block| (vswitch.id.clone(), block));
                self.seen.reservations.extend(found);
            }
        }
    }

    async fn security_groups(&mut self, question: &Question) {
        // Also check the instances' own security groups. Pools use these groups by default. Even if
        // pods have other groups, their traffic to the instances must be allowed by these.
        let own = self
            .seen
            .instances
            .iter()
            .flat_map(|instance| &instance.security_groups);
        let groups = Vec::from_iter(BTreeSet::from_iter(
            own.chain(&question.security_groups).cloned(),
        ));
        for groups in groups.chunks(IDS_PER_CALL) {
            let call = |page| Call::DescribeSecurityGroups {
                groups: groups.to_vec(),
                vpc: None,
                page,
            };
            let found = self
                .pages(call, |body| match body {
                    Body::SecurityGroups(page) => Some(page),
                    _ => None,
                })
                .await;
            self.seen.security_groups.extend(found);
        }
    }

    /// Counts the ENIs in all VPCs that were found. It also describes a single ENI, to test the
    /// permission for that action.
    async fn enis(&mut self) {
        let mut sample: Option<EniId> = None;
        for vpc in self.vpcs() {
            let call = |page| {
                Call::DescribeNetworkInterfaces(DescribeNetworkInterfaces {
                    vpc: Some(vpc.clone()),
                    page,
                    ..DescribeNetworkInterfaces::default()
                })
            };
            let mut partial = Vec::new();
            let found = self
                .pages(call, |body| match body {
                    Body::Enis(page) => {
                        partial.extend(page.partial);
                        Some(Page {
                            items: page.items,
                            next: page.next,
                        })
                    }
                    _ => None,
                })
                .await;
            let kinds = found.iter().map(|eni| eni.kind);
            let kinds = kinds.chain(partial.iter().map(|eni| eni.kind));
            self.seen.enis += kinds.filter(|kind| *kind != EniKind::Primary).count();
            // To test the permission, prefer an ENI of one of the instances. Credentials that are
            // limited to a resource group may be able to list ENIs that they cannot describe. The
            // instances' ENIs are in that group, so describing them should work.
            let is_on_instance = |eni: &&Eni| {
                let on = eni.attachment.as_ref().map(|on| &on.instance);
                self.seen
                    .instances
                    .iter()
                    .any(|instance| Some(&instance.id) == on)
            };
            let any = found.first().filter(|_| self.seen.resource_group.is_none());
            sample = sample.or(found
                .iter()
                .find(is_on_instance)
                .or(any)
                .map(|eni| eni.id.clone()));
        }
        if let Some(eni) = sample {
            let call = Call::DescribeNetworkInterfaceAttribute { eni };
            self.query(call).await;
        }
    }

    async fn quota(&mut self) {
        let body = self.query(Call::DescribeAccountAttributes).await;
        if let Some(Body::EniQuota(quota)) = body {
            self.seen.eni_quota = Some(quota);
        }
    }

    fn vpcs(&self) -> BTreeSet<VpcId> {
        let instances = self.seen.instances.iter();
        let vswitches = self
            .seen
            .vswitches
            .iter()
            .map(|vswitch| vswitch.vpc.clone());
        let vpcs = instances.filter_map(|instance| instance.vpc.clone());
        vpcs.chain(vswitches).collect()
    }

    /// Returns the items from all pages of a list. If a call fails, returns the items received
    /// before it.
    async fn pages<T>(
        &mut self,
        call: impl Fn(Option<String>) -> Call,
        mut page: impl FnMut(Body) -> Option<Page<T>>,
    ) -> Vec<T> {
        let mut items = Vec::new();
        let mut next = None;
        for _ in 0..PAGES {
            let Some(found) = self.query(call(next)).await.and_then(&mut page) else {
                break;
            };
            items.extend(found.items);
            match found.next {
                Some(more) => next = Some(more),
                None => break,
            }
        }
        items
    }

    /// Makes one read-only call, and records its result in `Seen::rights`. Any error is recorded,
    /// even a throttling error that says nothing about permissions.
    async fn query(&mut self, call: Call) -> Option<Body> {
        let action = call.action();
        let answered = if action.is_read_only() {
            self.cloud.call(Order::always(call)).await
        } else {
            Err(Error::of(
                action.name(),
                Cause::Invalid,
                "preflight makes only read-only calls, but this call would change the cloud; this is a bug, please report it",
            ))
        };
        match answered {
            Ok(reply) => {
                self.note(action, Ok(()));
                Some(reply.body)
            }
            Err(error) => {
                self.note(action, Err(error));
                None
            }
        }
    }

    /// Records one result per action: its first error, or success if it never failed.
    fn note(&mut self, action: Action, ended: Result<(), Error>) {
        let rights = &mut self.seen.rights;
        match rights.iter_mut().find(|(known, _)| *known == action) {
            None => rights.push((action, ended)),
            Some((_, before)) if before.is_ok() => *before = ended,
            Some(_) => {}
        }
    }
}
