//! What comes after a restore: recoveries, nodes' reports, strays, and repairs.

use super::*;

pub(super) fn repair() -> impl Strategy<Value = Repair> {
    prop_oneof![
        (key(), any::<u64>()).prop_map(|(key, generation)| Repair::EndAllocation {
            key,
            generation: Generation(generation),
        }),
        address().prop_map(|address| Repair::RebuildAddress { address }),
        any::<u64>().prop_map(|number| Repair::MendEni {
            eni: EniNumber(number)
        }),
        address().prop_map(|address| Repair::FreeAddress { address }),
        (any::<u64>(), any::<u64>()).prop_map(|(claim, generation)| Repair::EndClaim {
            claim: ClaimId(claim),
            generation: Generation(generation),
        }),
    ]
}

pub(super) fn merge_copy() -> impl Strategy<Value = MergeCopy> {
    (allocation(), any::<u64>()).prop_map(|(row, number)| {
        let cluster = row.key.cluster.clone();
        let shared = Revision(number / 4);
        let row = berth_domain::row::Record::Allocation(Arc::new(row));
        match number % 4 {
            0 => MergeCopy::Put { row, shared },
            1 => MergeCopy::Remove { row, shared },
            rest => MergeCopy::Finish {
                cluster,
                copied: (rest == 2).then_some(shared),
            },
        }
    })
}

pub(super) fn recovery_kind() -> impl Strategy<Value = RecoveryKind> {
    prop::sample::select(RecoveryKind::ALL.to_vec())
}

fn reported_bind() -> impl Strategy<Value = ReportedBind> {
    let subnets = prop::collection::vec(subnet(), 0..3);
    (
        any::<(u64, bool)>(),
        option::of(claim_name()),
        policy(),
        subnets,
    )
        .prop_map(
            |((generation, is_standby), claim, policy, subnets)| ReportedBind {
                generation: Generation(generation),
                claim,
                policy,
                is_standby,
                subnets,
            },
        )
}

pub(super) fn live() -> impl Strategy<Value = Live> {
    (allocation(), any::<u64>(), option::of(reported_bind())).prop_map(
        |(row, invoked_at_ms, bind)| Live {
            key: (*row.key).clone(),
            boot: row.boot,
            invoked_at_ms,
            pod: row.pod,
            eni: row.eni,
            addresses: row.addresses,
            bind,
        },
    )
}

pub(super) fn recovery() -> impl Strategy<Value = Recovery> {
    let waiting = prop::collection::btree_set(any::<u64>().prop_map(NodeId), 0..4);
    let earlier = prop::collection::vec(cluster_id(), 0..3);
    let names = (
        recovery_kind(),
        (earlier, cluster_id()),
        cluster_id(),
        principal(),
    );
    let closed = option::of((1..=u64::MAX).prop_map(Revision));
    (names, any::<[u64; 5]>(), waiting, closed).prop_map(
        |((kind, (earlier, former), cluster, ordered_by), numbers, waiting, closed)| Recovery {
            number: numbers[0],
            kind,
            former,
            earlier,
            cluster,
            follows: Revision(numbers[1]),
            began: Revision(numbers[2]),
            began_ms: numbers[3],
            began_wall_ms: numbers[4],
            ordered_by,
            reason: Reason::new("all disks lost").expect("a text"),
            waiting,
            closed,
            restored_wall_ms: (numbers[4] % 3).checked_sub(1),
            earlier_loss: (numbers[2] % 2 == 1).then_some(Revision(numbers[2])),
            offered_by: Vec::from_iter(
                (numbers[1] % 2 == 1).then(|| ClusterName::new("main").expect("a name")),
            ),
            copied: (numbers[3] % 2 == 1).then_some(Revision(numbers[3])),
        },
    )
}

pub(super) fn stray() -> impl Strategy<Value = Stray> {
    let cause = prop::sample::select(StrayCause::ALL.to_vec());
    (live(), any::<(u64, u64)>(), cause).prop_map(|(live, (node, since), cause)| Stray {
        key: Arc::new(live.key),
        node: NodeId(node),
        boot: live.boot,
        invoked_at_ms: live.invoked_at_ms,
        pod: live.pod,
        addresses: live.addresses,
        cause,
        since: Revision(since),
        details: (since % 2 == 0).then_some(StrayDetails {
            generation: Generation(node),
            eni: live.eni,
            bind: live.bind,
        }),
    })
}
