//! Generates sample earmarks, and sample next addresses for claims.

use super::*;

fn source() -> impl Strategy<Value = MoveSource> {
    prop_oneof![
        Just(MoveSource::Command),
        Just(MoveSource::Object),
        Just(MoveSource::Annotation)
    ]
}

/// Returns a next address for one seed in three.
pub(super) fn next(seed: u64) -> Option<Arc<NextAddress>> {
    seed.is_multiple_of(3).then(|| {
        Arc::new(NextAddress {
            vswitch: VSwitchId(seed),
            addresses: vec![IpAddr::from([10, 0, 0, 7])],
            source: MoveSource::Object,
        })
    })
}

pub(super) fn change() -> BoxedStrategy<Change> {
    let former =
        (claim_name(), any::<u64>(), policy()).prop_map(|(name, number, policy)| FormerClaim {
            name,
            until: Revision(number),
            id: ClaimId(number),
            policy,
            security_groups: Vec::from_iter(SecurityGroup::new("sg-1")),
        });
    let names = (
        proptest::option::of(former),
        proptest::option::of(claim_name()),
    );
    (any::<[u8; 4]>(), any::<u64>(), names)
        .prop_map(|(octets, vswitch, (former, awaited_by))| Change::Earmark {
            address: octets.into(),
            before: None,
            after: Some(Arc::new(Earmark {
                address: octets.into(),
                vswitch: VSwitchId(vswitch),
                former,
                awaited_by,
            })),
        })
        .boxed()
}

pub(super) fn command() -> BoxedStrategy<Command> {
    let set = (any::<u64>(), source()).prop_map(|(number, source)| {
        Command::SetNextAddress(SetNextAddress {
            claim: ClaimId(number),
            next: next(number).map(|next| NextAddress {
                source,
                ..(*next).clone()
            }),
        })
    });
    let take = (any::<u64>(), pod(), any::<bool>()).prop_map(|(number, pod, is_required)| {
        Command::TakeNextAddress(TakeNextAddress {
            claim: ClaimId(number),
            pod: pod.uid,
            is_required,
        })
    });
    let wait =
        (any::<[u8; 4]>(), claim_name(), any::<bool>()).prop_map(|(octets, claim, is_awaited)| {
            Command::AwaitAddress(AwaitAddress {
                address: octets.into(),
                claim,
                is_awaited,
            })
        });
    prop_oneof![set, take, wait].boxed()
}
