//! The table that maps the cloud's error codes to causes.

use crate::error::Cause;

/// Maps exact error codes to their causes. The entries are grouped by the kind of problem.
pub(super) const CODES: &[(&str, Cause)] = &[
    // The server failed or is busy. The documented "temporary failure of the server" does not
    // guarantee that the call had no effect.
    ("InternalError", Cause::Internal),
    ("UnknownError", Cause::Internal),
    ("ServiceUnavailable", Cause::Internal),
    ("SystemBusy", Cause::Internal),
    // An earlier call with the same idempotency token is still in progress, so the outcome is not
    // known yet.
    ("IdempotentProcessing", Cause::Unknown),
    ("LastTokenProcessing", Cause::Unknown),
    ("OperationFailed.LastTokenProcessing", Cause::Unknown),
    // Berth never reuses a nonce, so something between Berth and the cloud must have repeated the
    // request. The first copy may have taken effect.
    ("SignatureNonceUsed", Cause::Unknown),
    // Another operation on the resource is in progress.
    ("Operation.Conflict", Cause::Conflict),
    ("OperationConflict", Cause::Conflict),
    ("IncorrectVSwitchStatus", Cause::Conflict),
    ("IncorrectVpcStatus", Cause::Conflict),
    ("IncorrectStatus.VSwitch", Cause::Conflict),
    // The idempotency token was already used with different parameters.
    ("IdempotentFailed", Cause::TokenReused),
    ("IdempotentParameterMismatch", Cause::TokenReused),
    ("IdempotenceParamNotMatch", Cause::TokenReused),
    ("InvalidIdempotenceParameter.Mismatch", Cause::TokenReused),
    // A quota or capacity limit is reached.
    ("InvalidVSwitchId.IpNotEnough", Cause::VSwitchFull),
    ("QuotaExceeded.PrivateIpAddress", Cause::AddressQuota),
    ("MaxEniCountExceeded", Cause::EniQuota),
    ("EniPerInstanceLimitExceeded", Cause::InstanceEniLimit),
    ("InvalidOperation.EniCountExceeded", Cause::InstanceEniLimit),
    ("InvalidOperation.Ipv4CountExceeded", Cause::EniAddressLimit),
    ("InvalidOperation.Ipv6CountExceeded", Cause::EniAddressLimit),
    ("MaxEniIpv6IpsCountExceeded", Cause::EniAddressLimit),
    ("MaxEniPrivateIpsCountExceeded", Cause::EniAddressLimit),
    (
        "SecurityGroupInstanceLimitExceed",
        Cause::SecurityGroupLimit,
    ),
    (
        "SecurityGroupInstanceLimitExceeded",
        Cause::SecurityGroupLimit,
    ),
    ("JoinedGroupLimitExceed", Cause::GroupsPerEniLimit),
    // An address is already taken, invalid, or not on the ENI.
    ("InvalidIp.IpAssigned", Cause::AddressTaken),
    ("InvalidPrivateIpAddress.Duplicated", Cause::AddressTaken),
    ("InvalidIp.Address", Cause::AddressInvalid),
    ("InvalidVSwitchId.IpInvalid", Cause::AddressInvalid),
    ("InvalidPrivateIpAddress", Cause::AddressInvalid),
    ("InvalidPrivateIpAddress.Malformed", Cause::AddressInvalid),
    ("InvalidIp.IpUnassigned", Cause::AddressNotThere),
    // The call lists the same address twice. This does not mean that another resource has it.
    ("InvalidIp.IpRepeated", Cause::Invalid),
    // A resource does not exist.
    ("InvalidEniId.NotFound", Cause::NoSuchEni),
    // The tagging actions return this generic code. It refers to an ENI, because Berth tags nothing
    // else.
    ("InvalidResourceId.NotFound", Cause::NoSuchEni),
    ("InvalidEcsId.NotFound", Cause::NoSuchInstance),
    ("InvalidInstanceId.NotFound", Cause::NoSuchInstance),
    ("InvalidVSwitchId.NotFound", Cause::NoSuchVSwitch),
    ("InvalidVswitchID.NotFound", Cause::NoSuchVSwitch),
    (
        "InvalidSecurityGroupId.NotFound",
        Cause::NoSuchSecurityGroup,
    ),
    // The resources cannot be combined, because they are in different zones or VPCs.
    (
        "InvalidOperation.AvailabilityZoneMismatch",
        Cause::Elsewhere,
    ),
    ("InvalidOperation.VpcMismatch", Cause::Elsewhere),
    ("InvalidSecurityGroupId.NotVpc", Cause::Elsewhere),
    // The ENI or instance is not in a state that allows the operation.
    ("InvalidOperation.InvalidEniState", Cause::WrongState),
    ("InvalidOperation.InvalidEcsState", Cause::WrongState),
    ("InvalidOperation.EniLinked", Cause::WrongState),
    ("InvalidOperation.HasSlaveEniBonded", Cause::WrongState),
    ("InvalidOperation.HasMemberEniAttached", Cause::WrongState),
    ("InvalidOperation.InvalidTrunkEniStatus", Cause::WrongState),
    ("InvalidParameter.EniNotBelongEcs", Cause::WrongState),
    ("InvalidParameter.EniNotBelongTrunk", Cause::WrongState),
    // Another cloud product manages the resource, so no additional permission would help.
    ("InvalidOperation.EniServiceManaged", Cause::Managed),
    (
        "InvalidOperation.ResourceManagedByCloudProduct",
        Cause::Managed,
    ),
    // The credentials lack a permission.
    ("InvalidUserType.NotSupported", Cause::Forbidden),
    ("ActionUnauthorized", Cause::Forbidden),
    ("NoPermission", Cause::Forbidden),
    ("Forbidden", Cause::Forbidden),
    ("Forbbiden.SubUser", Cause::Forbidden),
    // The credentials or the signature are invalid.
    ("Forbidden.AccessKeyDisabled", Cause::Credentials),
    ("Abs.InvalidAccount.NotFound", Cause::Credentials),
    ("SignatureDoesNotMatch", Cause::Credentials),
    ("IncompleteSignature", Cause::Credentials),
    ("InvalidSignatureMethod", Cause::Credentials),
    ("MissingSecurityToken", Cause::Credentials),
    // The request's timestamp was rejected, so the local clock is wrong.
    ("InvalidTimeStamp.Expired", Cause::Clock),
    ("IllegalTimestamp", Cause::Clock),
    // The request is malformed or unsupported.
    ("InvalidOperation.InvalidEniType", Cause::Invalid),
    (
        "InvalidOperation.DetachPrimaryEniNotAllowed",
        Cause::Invalid,
    ),
    ("InvalidOperation.EniHotPlugNotSupported", Cause::Invalid),
    ("InvalidOperation.HotPlugNotSupport", Cause::Invalid),
    ("InvalidOperation.TrunkingIsNotAllowed", Cause::Invalid),
    (
        "InvalidOperation.InstanceTypeNotSupportEniTrunking",
        Cause::Invalid,
    ),
    ("InvalidOperation.EniTypeNotSupportTrunking", Cause::Invalid),
    ("InvalidOperation.MaxEniQueueNumberExceeded", Cause::Invalid),
    (
        "InvalidOperation.ExceedInstanceTypeQueueNumber",
        Cause::Invalid,
    ),
    ("InvalidEniId.Malformed", Cause::Invalid),
    ("InvalidOperation.Ipv4NotSupport", Cause::Invalid),
    ("InvalidOperation.Ipv6NotSupport", Cause::Invalid),
    ("InvalidVSwitch.Ipv6NotTurnOn", Cause::Invalid),
    ("InvalidOperation.InvalidRegion", Cause::Invalid),
    ("InvalidResourceGroup.NotFound", Cause::Invalid),
    ("InvalidInstanceID.Malformed", Cause::Invalid),
    ("InvalidInstanceId.MalFormed", Cause::Invalid),
    ("Forbidden.RegionId", Cause::Invalid),
    ("UnsupportedParameter", Cause::Invalid),
    ("UnsupportedHTTPMethod", Cause::Invalid),
    ("InvalidAction", Cause::Invalid),
    ("InvalidVersion", Cause::Invalid),
    ("NoSuchVersion", Cause::Invalid),
    ("QuotaExceed.Tags", Cause::Invalid),
    ("Duplicate.TagKey", Cause::Invalid),
    ("InvalidTimeStamp.Format", Cause::Invalid),
];

/// Maps error code prefixes to their causes, for families of codes that the API reference does not
/// list completely. These are checked only if no exact code matches.
pub(super) const FAMILIES: &[(&str, Cause)] = &[
    ("Throttling", Cause::Throttled),
    ("InvalidAccessKeyId", Cause::Credentials),
    ("InvalidSecurityToken", Cause::Credentials),
    ("Forbidden.", Cause::Forbidden),
    ("Forbedden.", Cause::Forbidden),
    ("NoPermission.", Cause::Forbidden),
    ("MissingParameter", Cause::Invalid),
    ("InvalidParameter", Cause::Invalid),
    ("InvalidParams.", Cause::Invalid),
    ("InvalidTagKey", Cause::Invalid),
    ("InvalidTagValue", Cause::Invalid),
    ("InvalidClientToken", Cause::Invalid),
    ("InvalidApi", Cause::Invalid),
    ("InvalidAction.", Cause::Invalid),
    ("InvalidRegion", Cause::Invalid),
];
