//! Why a call did not succeed: a closed set of causes, so that what happens next is decided by the cause and not by a text.

use crate::id::CallId;
use std::fmt;

/// A call that did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{action}: {cause}{}{}", said(code, message, call), cause.advice(code))]
pub struct Error {
    /// The name of the action.
    pub action: &'static str,
    /// What it means.
    pub cause: Cause,
    /// The cloud's code; empty = the cloud said none.
    pub code: String,
    /// The cloud's words, or ours where it never answered.
    pub message: String,
    /// The cloud's id of the call.
    pub call: Option<CallId>,
}

/// What an error means.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cause {
    /// It was not sent: the term or the deadline was over, or nobody could be reached.
    NotSent,
    /// It may have been done: the answer was lost, came too late, or was not readable.
    Unknown,
    /// Too many calls; not done.
    Throttled,
    /// The cloud failed inside; it may have been done.
    Internal,
    /// Something else is under way with the same thing; not done.
    Conflict,
    /// The token was seen with other parameters, or with a call that failed: only another token helps.
    TokenReused,
    /// The vSwitch has no address left.
    VSwitchFull,
    /// The vSwitch's, or the account's, quota of private addresses is used up.
    AddressQuota,
    /// The account's quota of ENIs is used up.
    EniQuota,
    /// The instance has as many ENIs as its type allows.
    InstanceEniLimit,
    /// The ENI has as many addresses as it can.
    EniAddressLimit,
    /// The security group has as many addresses as it can.
    SecurityGroupLimit,
    /// An ENI can be in no more security groups.
    GroupsPerEniLimit,
    /// An address named in the call is somebody else's.
    AddressTaken,
    /// An address named in the call is outside the vSwitch, or the cloud's own.
    AddressInvalid,
    /// An address to be taken away is not on the ENI.
    AddressNotThere,
    NoSuchEni,
    NoSuchInstance,
    NoSuchVSwitch,
    NoSuchSecurityGroup,
    /// vSwitch, security group, instance and ENI are not of one zone or VPC.
    Elsewhere,
    /// The ENI, or the instance that it is on, is in a state in which this cannot be done.
    WrongState,
    /// The ENI or the security group is another cloud product's, which alone may change it.
    Managed,
    /// The caller may not do this.
    Forbidden,
    /// The credentials are unknown, ended, or the signature does not fit.
    Credentials,
    /// The clock here is too far from the cloud's.
    Clock,
    /// What was asked cannot be.
    Invalid,
    /// What answers is not the cloud: HTML, or nothing that can be read.
    NotTheCloud,
    /// A code that is not known here; not done.
    Other,
}

// === impl Error ===

impl Error {
    /// An error that the cloud has no code for: it never answered, or not readably.
    pub fn of(action: &'static str, cause: Cause, message: impl Into<String>) -> Self {
        Self {
            action,
            cause,
            code: String::new(),
            message: message.into(),
            call: None,
        }
    }
}

// === impl Cause ===

impl Cause {
    /// Whether it is certain that nothing was done.
    pub fn is_certain(self) -> bool {
        !matches!(self, Self::Unknown | Self::Internal | Self::NotTheCloud)
    }

    /// Whether the same call may succeed later without anybody doing anything.
    pub fn may_pass(self) -> bool {
        matches!(
            self,
            Self::NotSent | Self::Unknown | Self::Throttled | Self::Internal | Self::Conflict
        )
    }

    pub fn words(self) -> &'static str {
        match self {
            Self::NotSent => "the request was not sent",
            Self::Unknown => "it is unknown whether the request took effect",
            Self::Throttled => "the cloud is throttling requests",
            Self::Internal => "the cloud had an internal error",
            Self::Conflict => "another operation on the same resource is in progress",
            Self::TokenReused => {
                "the cloud rejected the request's idempotency token (ClientToken), which was already used with different parameters"
            }
            Self::VSwitchFull => "the vSwitch has no address left",
            Self::AddressQuota => {
                "the quota of private addresses is used up in the vSwitch or the cloud account"
            }
            Self::EniQuota => "the account's quota of ENIs is used up",
            Self::InstanceEniLimit => "the instance has reached its type's ENI limit",
            Self::EniAddressLimit => "the ENI has reached the instance type's address limit",
            Self::SecurityGroupLimit => "the security group has reached its address limit",
            Self::GroupsPerEniLimit => {
                "too many security groups for one ENI; list fewer in its pool or PodNetworking"
            }
            Self::AddressTaken => "a requested address is already in use by another resource",
            Self::AddressInvalid => "a requested address cannot be assigned in this vSwitch",
            Self::AddressNotThere => "the address is not assigned to the ENI",
            Self::NoSuchEni => "there is no such ENI",
            Self::NoSuchInstance => "there is no such instance",
            Self::NoSuchVSwitch => "there is no such vSwitch",
            Self::NoSuchSecurityGroup => "there is no such security group",
            Self::Elsewhere => {
                "the vSwitch, security groups, instance and ENI are not all in the same zone and VPC"
            }
            Self::WrongState => {
                "the current state of the ENI or its instance does not allow this operation"
            }
            Self::Managed => {
                "another cloud product manages the ENI or the security group; use a security group of your own"
            }
            Self::Forbidden => "the credentials lack the RAM permission for this call",
            Self::Credentials => "the credentials were not accepted",
            Self::Clock => "this machine's clock differs too much from the cloud's; synchronize it",
            Self::Invalid => "the request is invalid",
            Self::NotTheCloud => {
                "the response did not come from the Alibaba Cloud API; check the endpoint"
            }
            Self::Other => "the cloud rejected the request",
        }
    }

    /// The next step, which ends the message. Empty where the words or Berth's own message have one, or the server adds it.
    fn advice(self, code: &str) -> &'static str {
        match self {
            Self::Unknown | Self::Throttled | Self::Internal | Self::Conflict => {
                "; this is usually temporary, and needs no action unless it persists"
            }
            Self::TokenReused => "; if this persists, report it as a bug in Berth",
            Self::AddressQuota => "; request a higher quota from Alibaba Cloud",
            Self::InstanceEniLimit => {
                "; detach ENIs that the instance does not need, or use a larger instance type"
            }
            Self::SecurityGroupLimit => "; use another security group, or request a higher quota",
            Self::AddressTaken => {
                "; if a pod needs that very address, free it in the cloud console"
            }
            Self::AddressInvalid => {
                "; check that the vSwitch has the same CIDR in Berth as in the cloud"
            }
            Self::EniAddressLimit | Self::AddressNotThere | Self::NoSuchEni | Self::WrongState => {
                "; if this persists, run `berthctl check --cloud`"
            }
            Self::NoSuchVSwitch | Self::NoSuchSecurityGroup => "; check its ID and the region",
            Self::Elsewhere => {
                "; give the node's pool, or the pod's PodNetworking, vSwitches in the instance's zone, and security groups in its VPC"
            }
            Self::Forbidden => {
                "; allow the call in their RAM policy, as deploy/ram-policy.json does; a key that is limited to a resource group needs \
                 ALIBABA_CLOUD_RESOURCE_GROUP_ID (Helm value cloud.resourceGroupID), and can use only what is in that group"
            }
            Self::Credentials if !code.is_empty() => {
                "; check the ALIBABA_CLOUD_* variables (Helm value cloud.credentialsSecret) or the RAM role"
            }
            Self::Invalid | Self::Other if !code.is_empty() => {
                "; look up the error code in Alibaba Cloud's API reference"
            }
            _ => "",
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.words())
    }
}

fn said(code: &str, message: &str, call: &Option<CallId>) -> String {
    let mut words = String::new();
    if !code.is_empty() || !message.is_empty() {
        let between = if code.is_empty() || message.is_empty() {
            ""
        } else {
            ": "
        };
        words.push_str(&format!(" ({code}{between}{message})"));
    }
    if let Some(call) = call {
        words.push_str(&format!(" [{call}]"));
    }
    words
}
