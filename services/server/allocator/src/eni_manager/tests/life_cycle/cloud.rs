//! A cloud that does at once what it is asked for, and the admission that creates a needed claim.

use crate::eni_manager::tests::world::{Play, told};
use crate::term::CloudErrors;
use berth_domain::command::{AdvanceJob, Command, Report};
use berth_domain::id::{EniId, MacAddress};
use berth_domain::row::{Job, Step};
use berthd_replica::failure::Failure;
use berthd_replica::request::{Allocate, Allocating};

/// Far more steps than any ADD needs.
const ROUNDS_MAX: u32 = 50;

/// Plays an ADD on a node in a pool to its end.
pub fn serve(play: &mut Play, add: &Allocate) -> Allocating {
    play.troubles = Some(CloudErrors::default());
    let mut answer = play.add(add.clone());
    for _ in 0..ROUNDS_MAX {
        for (number, _, count) in play.asks() {
            let hosts = (100..200).map(|host| format!("10.2.0.{host}"));
            let is_free = |text: &String| {
                let address = text.parse().expect("an address");
                play.ledger.address_state(address).is_none()
            };
            let free: Vec<_> = hosts.filter(is_free).take(count as usize).collect();
            play.grant(number, &Vec::from_iter(free.iter().map(String::as_str)));
        }
        play.settle();
        loop {
            let Some(job) = play.ledger.jobs().next().cloned() else {
                break;
            };
            let answer = play.apply(Command::AdvanceJob(AdvanceJob {
                job: job.id,
                step: job.step,
                attempt: job.attempt,
                report: success(&job),
            }));
            answer.result.expect("the report is taken");
        }
        play.wake();
        match told(&mut answer) {
            Some(Err(Failure::ClaimNeeded(claim))) => {
                let created = play.apply(Command::CreateClaimForAdd(*claim));
                created.result.expect("created");
                answer = play.add(add.clone());
            }
            Some(result) => return result,
            None => {}
        }
    }
    panic!("{add:?} is not answered");
}

fn success(job: &Job) -> Report {
    let addresses = job.addresses.clone();
    match job.step {
        Step::Create => Report::Created {
            eni: EniId::new(&format!("eni-{}", job.eni.0)).expect("a name"),
            mac: MacAddress::new("00:16:3e:00:00:01").expect("a name"),
            addresses,
        },
        Step::AssignIpv4 | Step::AssignIpv6 => Report::Assigned { addresses },
        Step::AwaitAttached => Report::Attached,
        Step::AwaitUnassigned => Report::Unassigned,
        Step::AwaitDetached => Report::Detached,
        Step::AwaitDeleted => Report::Deleted,
        _ => Report::Accepted,
    }
}
