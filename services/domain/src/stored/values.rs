//! The encodings of basic types, such as numbers, enums without fields, and IP addresses.

use super::{Error, Field, Input, Message, Output, Raw, Value};
use crate::address::{AddressRange, Family, NetworkKind, Subnet};
use crate::capacity::NodeMode;
use crate::command::{CommandKind, Vote, Word};
use crate::event::{Chain, Writer};
use crate::id::EthernetAddress;
use crate::row::{
    Allocation, Announce, Cause, EniKind, EniState, EniType, LabelOperator, Overflow, RecoveryKind,
    ReporterKind, Step, StrayCause, VSwitchChoice, Work,
};
use crate::version::ClusterVersion;
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// Implements `Value` for a newtype, by delegating to the inner type.
macro_rules! newtype {
    ($name:ident($inner:ty)) => {
        impl $crate::stored::Value for $name {
            const IS_NUMBER: bool = <$inner as $crate::stored::Value>::IS_NUMBER;

            fn write_value(&self, to: &mut $crate::stored::Output) {
                self.0.write_value(to);
            }

            fn read_value(raw: $crate::stored::Raw<'_>) -> Result<Self, $crate::stored::Error> {
                $crate::stored::Value::read_value(raw).map(Self)
            }

            fn hash_value(&self, to: &mut $crate::event::Writer<'_>) {
                self.0.hash_value(to);
            }

            fn is_left_out(&self) -> bool {
                self.0.is_left_out()
            }

            fn left_out() -> Result<Self, $crate::stored::Error> {
                $crate::stored::Value::left_out().map(Self)
            }
        }
    };
}
pub(crate) use newtype;

/// Implements `Value` for enums without fields. A variant is stored as its position in the
/// declaration plus `$first`, so new variants must be added at the end.
macro_rules! numbered {
    ($($name:ident from $first:literal, $what:literal;)*) => {
        $(impl $crate::stored::Value for $name {
            const IS_NUMBER: bool = true;

            fn write_value(&self, to: &mut $crate::stored::Output) {
                to.number(*self as u64 + $first);
            }

            fn read_value(raw: $crate::stored::Raw<'_>) -> Result<Self, $crate::stored::Error> {
                let number = raw.number()?;
                let place = number.checked_sub($first).and_then(|place| usize::try_from(place).ok());
                let found = place.and_then(|place| Self::ALL.get(place).copied());
                found.ok_or($crate::stored::Error::Unknown { what: $what, number })
            }

            fn hash_value(&self, to: &mut $crate::event::Writer<'_>) {
                to.byte(*self as u8);
            }

            fn is_left_out(&self) -> bool {
                *self as u64 + $first == 0
            }

            fn left_out() -> Result<Self, $crate::stored::Error> {
                Self::read_value($crate::stored::Raw::Number(0))
            }
        })*
    };
}

numbered! {
    NetworkKind from 0, "network kind";
    RecoveryKind from 0, "kind of recovery";
    StrayCause from 0, "cause of a stray";
    Announce from 0, "kind of announcement";
    Vote from 0, "vote";
    Word from 0, "word";
    NodeMode from 1, "mode of nodes";
    VSwitchChoice from 1, "choice of vSwitches";
    EniKind from 1, "kind of ENI";
    EniState from 1, "state of an ENI";
    EniType from 1, "ENI type";
    LabelOperator from 1, "operator on labels";
    Overflow from 1, "overflow";
    ReporterKind from 1, "kind of reporter";
    Work from 1, "work of a job";
    Step from 1, "step of a job";
    Cause from 1, "cause";
    Family from 1, "IP family";
}

newtype!(ClusterVersion(u32));
newtype!(EthernetAddress([u8; 6]));
newtype!(Chain([u8; 32]));

macro_rules! numbers {
    ($($type:ty: $hash:ident as $hashed:ty;)*) => {
        $(impl Value for $type {
            const IS_NUMBER: bool = true;

            fn write_value(&self, to: &mut Output) {
                to.number(u64::from(*self));
            }

            fn read_value(raw: Raw<'_>) -> Result<Self, Error> {
                Self::try_from(raw.number()?).map_err(|_| Error::Malformed { what: "number" })
            }

            fn hash_value(&self, to: &mut Writer<'_>) {
                to.$hash(<$hashed>::from(*self));
            }

            fn is_left_out(&self) -> bool {
                *self == 0
            }

            fn left_out() -> Result<Self, Error> {
                Ok(0)
            }
        })*
    };
}

numbers! {
    u16: u32 as u32;
    u32: u32 as u32;
    u64: u64 as u64;
}

impl Value for bool {
    const IS_NUMBER: bool = true;

    fn write_value(&self, to: &mut Output) {
        to.number(u64::from(*self));
    }

    fn read_value(raw: Raw<'_>) -> Result<Self, Error> {
        Ok(raw.number()? != 0)
    }

    fn hash_value(&self, to: &mut Writer<'_>) {
        to.byte(u8::from(*self));
    }

    fn is_left_out(&self) -> bool {
        !self
    }

    fn left_out() -> Result<Self, Error> {
        Ok(false)
    }
}

impl<const N: usize> Value for [u8; N] {
    fn write_value(&self, to: &mut Output) {
        to.bytes(self);
    }

    fn read_value(raw: Raw<'_>) -> Result<Self, Error> {
        let bytes = raw.bytes()?.try_into();
        bytes.map_err(|_| Error::Malformed {
            what: "digest, uuid or hardware address",
        })
    }

    fn hash_value(&self, to: &mut Writer<'_>) {
        to.raw(self);
    }

    fn left_out() -> Result<Self, Error> {
        Err(Error::Missing("digest, uuid or hardware address"))
    }
}

/// Stores and hashes a kind by its name.
impl Value for CommandKind {
    fn write_value(&self, to: &mut Output) {
        to.bytes(self.as_str().as_bytes());
    }

    fn read_value(raw: Raw<'_>) -> Result<Self, Error> {
        let name = raw.text()?;
        Self::named(name).ok_or_else(|| Error::Cause(name.to_owned()))
    }

    fn hash_value(&self, to: &mut Writer<'_>) {
        to.text(self.as_str().as_bytes());
    }

    fn left_out() -> Result<Self, Error> {
        Err(Error::Missing("cause"))
    }
}

impl<T: Value> Value for Arc<T> {
    const IS_NUMBER: bool = T::IS_NUMBER;

    fn write_value(&self, to: &mut Output) {
        T::write_value(self, to);
    }

    fn read_value(raw: Raw<'_>) -> Result<Self, Error> {
        T::read_value(raw).map(Self::new)
    }

    fn hash_value(&self, to: &mut Writer<'_>) {
        T::hash_value(self, to);
    }

    fn left_out() -> Result<Self, Error> {
        T::left_out().map(Self::new)
    }
}

impl<T: Value + Clone + Ord> Field for BTreeSet<T> {
    fn write(&self, number: u32, to: &mut Output) {
        Vec::from_iter(self.iter().cloned()).write(number, to);
    }

    fn read(number: u32, from: &mut Input<'_>) -> Result<Self, Error> {
        Ok(Vec::read(number, from)?.into_iter().collect())
    }

    fn hash(&self, to: &mut Writer<'_>) {
        Vec::from_iter(self.iter().cloned()).hash(to);
    }

    fn is_set(&self) -> bool {
        !self.is_empty()
    }
}

/// An IP address is stored as a message with 4 or 16 bytes, in network order.
impl Value for IpAddr {
    fn write_value(&self, to: &mut Output) {
        to.sized(|to| match self {
            Self::V4(address) => to.one(1, &address.octets()),
            Self::V6(address) => to.one(1, &address.octets()),
        });
    }

    fn read_value(raw: Raw<'_>) -> Result<Self, Error> {
        let octets = raw.message("address", |from| {
            from.take(1)?.map_or(Ok(&[][..]), Raw::bytes)
        })?;
        if let Ok(four) = <[u8; 4]>::try_from(octets) {
            return Ok(Self::from(four));
        }
        let sixteen = <[u8; 16]>::try_from(octets);
        sixteen
            .map(Self::from)
            .map_err(|_| Error::Malformed { what: "address" })
    }

    fn hash_value(&self, to: &mut Writer<'_>) {
        match self {
            Self::V4(address) => {
                to.byte(4);
                to.raw(&address.octets());
            }
            Self::V6(address) => {
                to.byte(6);
                to.raw(&address.octets());
            }
        }
    }

    fn left_out() -> Result<Self, Error> {
        Err(Error::Missing("address"))
    }
}

/// Stores an allocation together with a flag that is true if the command created it.
impl Message for (Arc<Allocation>, bool) {
    const WHAT: &'static str = "bound address";

    fn write_fields(&self, to: &mut Output) {
        to.field(1, &self.0);
        to.field(2, &self.1);
    }

    fn read_fields(from: &mut Input<'_>) -> Result<Self, Error> {
        Ok((from.field(1)?, from.field(2)?))
    }

    fn hash_fields(&self, to: &mut Writer<'_>) {
        to.put(&self.0);
        to.put(&self.1);
    }
}

impl Message for AddressRange {
    const WHAT: &'static str = "address range";

    fn write_fields(&self, to: &mut Output) {
        to.field(1, &self.first);
        to.field(2, &self.last);
    }

    fn read_fields(from: &mut Input<'_>) -> Result<Self, Error> {
        let first: IpAddr = from.field(1)?;
        let last: IpAddr = from.field(2)?;
        if first.is_ipv4() == last.is_ipv4() && first <= last {
            Ok(Self { first, last })
        } else {
            Err(Error::Malformed { what: Self::WHAT })
        }
    }

    fn hash_fields(&self, to: &mut Writer<'_>) {
        to.put(&self.first);
        to.put(&self.last);
    }
}

impl Message for IpNet {
    const WHAT: &'static str = "CIDR";

    fn write_fields(&self, to: &mut Output) {
        to.field(1, &self.addr());
        to.field(2, &u32::from(self.prefix_len()));
    }

    fn read_fields(from: &mut Input<'_>) -> Result<Self, Error> {
        let network: IpAddr = from.field(1)?;
        let length: u32 = from.field(2)?;
        let cidr = u8::try_from(length)
            .ok()
            .and_then(|length| Self::new(network, length).ok());
        cidr.ok_or(Error::Malformed {
            what: "prefix length",
        })
    }

    fn hash_fields(&self, to: &mut Writer<'_>) {
        to.put(&self.addr());
        to.byte(self.prefix_len());
    }
}

impl Message for Subnet {
    const WHAT: &'static str = "subnet";

    fn write_fields(&self, to: &mut Output) {
        self.cidr.write_fields(to);
        to.field(3, &self.gateway);
    }

    fn read_fields(from: &mut Input<'_>) -> Result<Self, Error> {
        Ok(Self {
            cidr: IpNet::read_fields(from)?,
            gateway: from.field(3)?,
        })
    }

    fn hash_fields(&self, to: &mut Writer<'_>) {
        to.put(&self.cidr);
        to.put(&self.gateway);
    }
}
