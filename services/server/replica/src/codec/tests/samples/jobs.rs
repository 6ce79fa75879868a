//! ENIs, jobs and their commands.

use super::{address, addresses, eni};
use berth_domain::command::*;
use berth_domain::id::*;
use berth_domain::row::*;
use proptest::option;
use proptest::prelude::*;

fn group() -> impl Strategy<Value = SecurityGroup> {
    "sg-[a-z0-9]{1,8}".prop_map(|text: String| SecurityGroup::new(&text).expect("allowed"))
}

pub(super) fn groups() -> impl Strategy<Value = Vec<SecurityGroup>> {
    prop::collection::vec(group(), 0..3)
}

fn mac() -> impl Strategy<Value = MacAddress> {
    "([0-9a-f]{2}:){5}[0-9a-f]{2}".prop_map(|text: String| MacAddress::new(&text).expect("allowed"))
}

pub(super) fn one_of<T: Copy + std::fmt::Debug + 'static>(
    all: &[T],
) -> impl Strategy<Value = T> + use<T> {
    prop::sample::select(all.to_vec())
}

pub(super) fn owner() -> impl Strategy<Value = Owner> {
    "ENI eni-[a-z0-9]{1,8}".prop_map(|text: String| Owner::new(&text).expect("allowed"))
}

fn identity() -> impl Strategy<Value = NodeIdentity> {
    "i-[a-z0-9]{1,8}".prop_map(|text: String| NodeIdentity::new(&text).expect("allowed"))
}

pub fn eni_row() -> impl Strategy<Value = Eni> {
    let names = (option::of(eni()), option::of(mac()), groups(), address());
    let kinds = (one_of(&EniKind::ALL), one_of(&EniState::ALL));
    let late = (option::of(identity()), any::<u64>());
    let late = late.prop_map(|(instance, until_ms)| LateDetach { instance, until_ms });
    let late = (option::of(late), option::of(1..=u16::MAX));
    (any::<[u64; 3]>(), names, kinds, late).prop_map(
        |(numbers, (id, mac, security_groups, primary), (kind, state), (late_detach, vlan))| Eni {
            number: EniNumber(numbers[0]),
            id,
            mac,
            node: NodeId(numbers[1]),
            vswitch: VSwitchId(numbers[2]),
            kind,
            security_groups,
            primary,
            state,
            last_instance: late_detach.clone().and_then(|late| late.instance),
            late_detach,
            vlan,
            planned_at_ms: numbers[0].checked_sub(numbers[1]),
            has_own_groups: numbers[1] > numbers[2],
        },
    )
}

pub fn job_row() -> impl Strategy<Value = Job> {
    let kinds = (
        one_of(&Work::ALL),
        one_of(&Step::ALL),
        option::of(one_of(&Cause::ALL)),
    );
    let claim = option::of((1..=u64::MAX).prop_map(ClaimId));
    let rest = (any::<u32>(), option::of(any::<u64>()), addresses());
    let from = (any::<u64>(), identity()).prop_map(|(node, instance)| Origin {
        node: NodeId(node),
        instance,
    });
    let moved = (claim, addresses(), option::of(from));
    (any::<[u64; 7]>(), kinds, rest, moved).prop_map(
        |(
            numbers,
            (work, step, trouble),
            (attempt, doubt_until_ms, addresses),
            (claim, left, from),
        )| {
            Job {
                id: JobId(numbers[0]),
                node: NodeId(numbers[1]),
                vswitch: VSwitchId(numbers[2]),
                eni: EniNumber(numbers[3]),
                work,
                addresses,
                step,
                attempt,
                began_ms: numbers[4],
                step_since_ms: numbers[5],
                doubt_until_ms,
                trouble,
                claim,
                left,
                from,
                nonce: numbers[6],
            }
        },
    )
}

fn plan() -> impl Strategy<Value = Plan> {
    let create = (any::<u64>(), one_of(&EniKind::ALL), groups(), addresses());
    prop_oneof![
        create.prop_map(
            |(vswitch, kind, security_groups, addresses)| Plan::CreateEni {
                has_own_groups: vswitch % 2 == 1,
                vswitch: VSwitchId(vswitch),
                kind,
                security_groups,
                addresses,
            }
        ),
        (any::<u64>(), addresses()).prop_map(|(eni, addresses)| Plan::Assign {
            eni: EniNumber(eni),
            addresses,
        }),
        (any::<u64>(), addresses()).prop_map(|(eni, addresses)| Plan::Unassign {
            eni: EniNumber(eni),
            addresses,
        }),
        any::<(u64, u64)>().prop_map(|(claim, generation)| Plan::TakeOver {
            claim: ClaimId(claim),
            generation: Generation(generation),
        }),
        (any::<u64>(), option::of(1..=u64::MAX)).prop_map(|(eni, holder)| Plan::MoveEni {
            eni: EniNumber(eni),
            holder: holder.map(Generation),
        }),
        any::<u64>().prop_map(|eni| Plan::KeepEni {
            eni: EniNumber(eni),
        }),
        any::<(u64, bool)>().prop_map(|(eni, trunk_too)| Plan::DeleteEni {
            eni: EniNumber(eni),
            trunk_too,
        }),
    ]
}

fn report() -> impl Strategy<Value = Report> {
    prop_oneof![
        (eni(), mac(), addresses()).prop_map(|(eni, mac, addresses)| Report::Created {
            eni,
            mac,
            addresses,
        }),
        one_of(&[Said::Accepted, Said::Attached, Said::Unassigned]).prop_map(Said::report),
        one_of(&[Said::Detached, Said::Deleted, Said::Unknown]).prop_map(Said::report),
        any::<u16>().prop_map(|vlan| Report::AttachedToTrunk { vlan }),
        addresses().prop_map(|addresses| Report::Assigned { addresses }),
        (one_of(&Cause::ALL), addresses(), option::of(owner())).prop_map(
            |(cause, foreign, owner)| Report::Refused {
                cause,
                foreign,
                owner,
            }
        ),
    ]
}

/// The reports that are one word.
#[derive(Clone, Copy, Debug)]
enum Said {
    Accepted,
    Attached,
    Unassigned,
    Detached,
    Deleted,
    Unknown,
}

// === impl Said ===

impl Said {
    fn report(self) -> Report {
        match self {
            Self::Accepted => Report::Accepted,
            Self::Attached => Report::Attached,
            Self::Unassigned => Report::Unassigned,
            Self::Detached => Report::Detached,
            Self::Deleted => Report::Deleted,
            Self::Unknown => Report::Unknown,
        }
    }
}

fn note_cloud() -> impl Strategy<Value = NoteCloud> {
    (any::<u64>(), option::of(any::<[u32; 2]>()), groups()).prop_map(
        |(id, room, security_groups)| match id % 6 {
            5 => NoteCloud::TakeOver,
            0 => NoteCloud::Identify,
            1 => NoteCloud::Release,
            2 => NoteCloud::Resume,
            3 => NoteCloud::Groups {
                eni: EniNumber(id),
                security_groups,
            },
            _ => NoteCloud::Usable {
                node: NodeId(id),
                room: room.map(|[eni_slots, addresses_per_eni]| Room {
                    eni_slots,
                    addresses_per_eni,
                }),
            },
        },
    )
}

fn adopt_eni() -> impl Strategy<Value = Command> {
    (eni_row(), mac(), addresses(), 0..3).prop_map(|(row, mac, addresses, form)| {
        let adopt = AdoptEni {
            node: row.id.map(|_| NodeName::new("worker-1").expect("a name")),
            id: EniId::new("eni-1").expect("an id"),
            mac,
            vswitch: row.vswitch,
            kind: row.kind,
            security_groups: row.security_groups,
            addresses,
            vlan: row.vlan,
            has_own_groups: row.has_own_groups,
        };
        match form {
            0 => Command::Import(Import {
                steps: vec![ImportStep::AdoptEni(adopt)],
            }),
            1 => Command::AdoptEni(adopt),
            _ => Command::RecoverEni(adopt),
        }
    })
}

/// Any command of a job.
pub fn job_command() -> impl Strategy<Value = Command> {
    let advance = (any::<(u64, u32)>(), one_of(&Step::ALL), report());
    prop_oneof![
        note_cloud().prop_map(Command::NoteCloud),
        adopt_eni().boxed(),
        (any::<u64>(), plan()).prop_map(|(node, plan)| Command::BeginJob(BeginJob {
            node: NodeId(node),
            plan,
        })),
        advance.prop_map(
            |((job, attempt), step, report)| Command::AdvanceJob(AdvanceJob {
                job: JobId(job),
                step,
                attempt,
                report,
            })
        ),
        (addresses(), any::<[u64; 2]>()).prop_map(|(addresses, [node, revision])| {
            Command::Withhold(Withhold {
                addresses,
                returned_by: NodeId(node),
                returned_at: Revision(revision),
            })
        }),
        (any::<u64>(), addresses(), addresses()).prop_map(|(vswitch, come, gone)| {
            Command::NoteForeign(NoteForeign {
                vswitch: VSwitchId(vswitch),
                come,
                gone,
            })
        }),
    ]
}
