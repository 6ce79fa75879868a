//! The IDs and names of cloud resources. They are opaque strings, and no meaning is derived from
//! their contents.

use std::fmt;

macro_rules! name {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(String);
        impl $name {
            /// Wraps an ID from the cloud. Returns `None` if it is empty or too long, or has
            /// characters other than visible ASCII.
            pub fn new(text: impl Into<String>) -> Option<Self> {
                let text = text.into();
                let plain = text.bytes().all(|byte| byte.is_ascii_graphic());
                (!text.is_empty() && text.len() <= LIMIT && plain).then_some(Self(text))
            }
            /// Returns the ID as a string.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

/// The maximum length of an ID from the cloud, in bytes. Real IDs are shorter than 40 bytes.
const LIMIT: usize = 128;

name!(
    /// The ID of a region, such as `cn-hangzhou`.
    RegionId
);
name!(
    /// The ID of a zone within a region, such as `cn-hangzhou-i`.
    ZoneId
);
name!(
    /// The ID of a virtual private cloud, which has the form `vpc-...`.
    VpcId
);
name!(
    /// The cloud's ID of a vSwitch, which has the form `vsw-...`. It is not the same as the
    /// vSwitch's ID in the ledger.
    CloudVSwitchId
);
name!(
    /// The ID of an elastic network interface, which has the form `eni-...`.
    EniId
);
name!(
    /// The ID of an instance (a virtual machine), which has the form `i-...`.
    InstanceId
);
name!(
    /// The ID of a security group, which has the form `sg-...`.
    SecurityGroupId
);
name!(
    /// The ID of a resource group, which has the form `rg-...`.
    ResourceGroupId
);
name!(
    /// The name of an instance type, such as `ecs.g7.4xlarge`.
    InstanceTypeName
);
name!(
    /// The request ID that the cloud gives each call. Alibaba Cloud's support asks for it.
    CallId
);
