//! Classifies the cloud's errors by how a job should react to them.

use crate::error::Cause;
use berth_domain::command::Report;
use berth_domain::row;
use std::net::IpAddr;

/// How a cloud job should treat an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    /// The call had no effect, but nothing was wrong with the call itself. It is retried later.
    Transient,
    /// It is unknown whether the call took effect.
    Unknown,
    /// The call had no effect, and would be rejected again if it were repeated.
    Refused(row::Cause),
}

pub(super) fn meaning(cause: Cause) -> Meaning {
    match cause {
        // Also retry if the credentials or the clock are wrong. An administrator must fix these
        // problems, but they are no reason to abandon the job.
        Cause::NotSent
        | Cause::Throttled
        | Cause::Conflict
        | Cause::Forbidden
        | Cause::Credentials
        | Cause::Clock => Meaning::Transient,
        Cause::Unknown | Cause::Internal | Cause::NotTheCloud => Meaning::Unknown,
        Cause::AddressTaken => Meaning::Refused(row::Cause::AddressTaken),
        Cause::VSwitchFull | Cause::AddressQuota => Meaning::Refused(row::Cause::VSwitchFull),
        Cause::EniQuota | Cause::InstanceEniLimit | Cause::EniAddressLimit => {
            Meaning::Refused(row::Cause::Quota)
        }
        Cause::SecurityGroupLimit | Cause::GroupsPerEniLimit | Cause::NoSuchSecurityGroup => {
            Meaning::Refused(row::Cause::SecurityGroup)
        }
        Cause::NoSuchInstance | Cause::NoSuchVSwitch | Cause::Elsewhere => {
            Meaning::Refused(row::Cause::Elsewhere)
        }
        Cause::AddressNotThere | Cause::NoSuchEni | Cause::WrongState => {
            Meaning::Refused(row::Cause::WrongState)
        }
        Cause::Managed
        | Cause::TokenReused
        | Cause::AddressInvalid
        | Cause::Invalid
        | Cause::Other => Meaning::Refused(row::Cause::Other),
    }
}

pub(super) fn report(cause: row::Cause, foreign: Vec<IpAddr>) -> Report {
    Report::Refused {
        cause,
        foreign,
        owner: None,
    }
}
