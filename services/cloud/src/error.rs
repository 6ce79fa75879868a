//! The errors of cloud API calls. Each error has one of a fixed set of causes, so that callers
//! decide what to do from the cause, and not from a message text.

use crate::id::CallId;
use std::fmt;

/// The error of a failed cloud API call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{action}: {cause}{}{}", error_details(code, message, call), cause.advice(code))]
pub struct Error {
    /// The name of the API action that failed.
    pub action: &'static str,
    /// The classification of the error.
    pub cause: Cause,
    /// The cloud's error code, or an empty string if it sent none.
    pub code: String,
    /// The cloud's error message, or Berth's own if the cloud did not answer.
    pub message: String,
    /// The request ID that the cloud gave the call, if any.
    pub call: Option<CallId>,
}

/// The cause of a failed cloud API call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cause {
    /// The call was not sent. Either the cloud was unreachable, or the call was cancelled because
    /// its deadline had passed or this server was no longer the leader.
    NotSent,
    /// The call may have taken effect. Its response was lost, timed out, or could not be parsed.
    Unknown,
    /// The cloud throttled the call, which had no effect.
    Throttled,
    /// The cloud had an internal error. The call may have taken effect.
    Internal,
    /// Another operation on the same resource is in progress. The call had no effect.
    Conflict,
    /// The idempotency token was already used with other parameters, or for a call that failed. A
    /// retry needs a new token.
    TokenReused,
    /// The vSwitch has no free address left.
    VSwitchFull,
    /// The vSwitch or the account has used up its quota of private addresses.
    AddressQuota,
    /// The account's ENI quota is used up.
    EniQuota,
    /// The instance already has as many ENIs as its type allows.
    InstanceEniLimit,
    /// The ENI already has as many addresses as it can have.
    EniAddressLimit,
    /// The security group already contains as many addresses as it can.
    SecurityGroupLimit,
    /// The call lists more security groups than one ENI can have.
    GroupsPerEniLimit,
    /// Another resource already has one of the requested addresses.
    AddressTaken,
    /// A requested address is outside the vSwitch, or is reserved by the cloud.
    AddressInvalid,
    /// An address to be unassigned is not on the ENI.
    AddressNotThere,
    NoSuchEni,
    NoSuchInstance,
    NoSuchVSwitch,
    NoSuchSecurityGroup,
    /// The vSwitch, security groups, instance and ENI are not all in the same zone and VPC.
    Elsewhere,
    /// The current state of the ENI or its instance does not allow the operation.
    WrongState,
    /// Another cloud product manages the ENI or the security group, and only that product may
    /// change it.
    Managed,
    /// The credentials lack the permission for this call.
    Forbidden,
    /// The credentials are unknown or expired, or the signature does not match.
    Credentials,
    /// This machine's clock differs too much from the cloud's.
    Clock,
    /// The request is invalid or unsupported.
    Invalid,
    /// The response did not come from the cloud API. For example, it was an HTML page from a proxy.
    NotTheCloud,
    /// The cloud returned an error code that Berth does not recognize. The call had no effect.
    Other,
}

// === impl Error ===

impl Error {
    /// Creates an error without a cloud error code, for a call that got no response or an
    /// unreadable one.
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
    /// Returns true if the call certainly had no effect.
    pub fn is_certain(self) -> bool {
        !matches!(self, Self::Unknown | Self::Internal | Self::NotTheCloud)
    }

    /// Returns true if the error is transient, so that the same call may succeed later without any
    /// intervention.
    pub fn is_transient(self) -> bool {
        matches!(
            self,
            Self::NotSent | Self::Unknown | Self::Throttled | Self::Internal | Self::Conflict
        )
    }

    pub fn description(self) -> &'static str {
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

    /// Returns the advice to append to the error message. It is empty if the message already
    /// contains advice, or if berthd adds its own later.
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
        f.write_str(self.description())
    }
}

fn error_details(code: &str, message: &str, call: &Option<CallId>) -> String {
    let mut details = String::new();
    if !code.is_empty() || !message.is_empty() {
        let between = if code.is_empty() || message.is_empty() {
            ""
        } else {
            ": "
        };
        details.push_str(&format!(" ({code}{between}{message})"));
    }
    if let Some(call) = call {
        details.push_str(&format!(" [{call}]"));
    }
    details
}
