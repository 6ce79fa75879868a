//! Encodes, decodes and hashes everything that is stored in the log, the history and snapshots.
//!
//! The [`stored!`] macro declares a type with a number for each field, and generates the code for
//! all three tasks. Field numbers must never be changed or reused.
//!
//! The encoding is protobuf. Fields are written in numerical order, and zeros and empty strings are
//! omitted. For hashing, fields are taken in declaration order (see `event/canonical.rs`).
//!
//! A type with a custom encoding implements one of these traits by hand:
//! - [`Value`] for a single value,
//! - [`Message`] for a group of fields, or
//! - [`Field`] for anything that is declared as one field.

mod declare;
mod input;
mod output;
mod values;

pub(crate) use declare::{ascend, stored};
pub(crate) use input::{Input, Raw};
pub(crate) use output::Output;
pub(crate) use values::newtype;

use crate::event::Writer;
use crate::id;
use crate::version::{ClusterVersion, VersionRange};

/// An error in decoding stored ledger data.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The bytes are not a valid protobuf message.
    #[error("the stored ledger data is damaged: it is not a valid protobuf message")]
    Message,
    /// The data was written at a cluster version that this release does not support.
    #[error(
        "the data was written at cluster version {found}, but this release supports {applies}; run the same release as the other servers"
    )]
    Version {
        /// The cluster version at which the data was written.
        found: ClusterVersion,
        /// The cluster versions that this release supports.
        applies: VersionRange,
    },
    /// The data contains a command from a newer release.
    #[error(
        "the data contains a command that this release does not support; run the same release as the other servers"
    )]
    UnknownCommand,
    /// The data contains fields from a newer release. Ignoring them would make the replicas
    /// diverge.
    #[error(
        "{what} has {unread} bytes of fields that this release does not support; run the same release as the other servers"
    )]
    UnknownFields {
        what: &'static str,
        /// The total size of the unknown fields, in bytes.
        unread: usize,
    },
    /// A required field is missing.
    #[error("{0} is missing")]
    Missing(&'static str),
    /// An enum has a variant number that this release does not support.
    #[error("{what} {number} is not supported by this release")]
    Unknown {
        /// A description of the enum.
        what: &'static str,
        /// The number that was read.
        number: u64,
    },
    /// A field has an invalid value.
    #[error("{what} is malformed")]
    Malformed {
        /// A description of the field.
        what: &'static str,
    },
    /// A name is too long or contains a forbidden character.
    #[error(transparent)]
    Name(#[from] id::Error),
    /// An event has a command name that this release does not support.
    #[error("unknown ledger command {0}")]
    Cause(String),
}

/// A type that is stored as a group of numbered fields. [`stored!`] implements this trait.
pub(crate) trait Message: Sized {
    /// The type's name, for error messages.
    const WHAT: &'static str;
    fn write_fields(&self, to: &mut Output);
    fn read_fields(from: &mut Input<'_>) -> Result<Self, Error>;
    fn hash_fields(&self, to: &mut Writer<'_>);
}

/// A type that is stored as a single value: a number, a string, bytes, or a nested message.
pub(crate) trait Value: Sized {
    /// True if the value is encoded as a varint, and false if it is length-delimited.
    const IS_NUMBER: bool = false;
    fn write_value(&self, to: &mut Output);
    fn read_value(raw: Raw<'_>) -> Result<Self, Error>;
    fn hash_value(&self, to: &mut Writer<'_>);
    /// Returns true if a field with this value is omitted from the encoding, as for 0 or an empty
    /// string.
    fn is_left_out(&self) -> bool {
        false
    }
    /// Returns the value of an omitted field, or an error if the field is required.
    fn left_out() -> Result<Self, Error>;
}

/// A type that can be a field of a stored message: a value, an optional value, or a list.
pub(crate) trait Field: Sized {
    fn write(&self, number: u32, to: &mut Output);
    fn read(number: u32, from: &mut Input<'_>) -> Result<Self, Error>;
    fn hash(&self, to: &mut Writer<'_>);
    /// Returns true if the field has a non-default value. [`Writer::late`] hashes a field only in
    /// that case.
    fn is_set(&self) -> bool;
}

/// Encodes a message.
pub(crate) fn to_bytes(message: &impl Message) -> Vec<u8> {
    // Reserve enough space for the event of an ADD, so that the most frequent messages need no
    // reallocation.
    let mut to = Output::appending_to(Vec::with_capacity(768));
    message.write_fields(&mut to);
    to.into_bytes()
}

/// Decodes a message that [`to_bytes`] wrote in this or an earlier release. `what` names it in
/// errors.
pub(crate) fn from_bytes<M: Message>(bytes: &[u8], what: &'static str) -> Result<M, Error> {
    Input::whole(bytes, what, M::read_fields)
}

impl<M: Message> Value for M {
    fn write_value(&self, to: &mut Output) {
        to.sized(|to| self.write_fields(to));
    }

    fn read_value(raw: Raw<'_>) -> Result<Self, Error> {
        Input::whole(raw.bytes()?, M::WHAT, M::read_fields)
    }

    fn hash_value(&self, to: &mut Writer<'_>) {
        self.hash_fields(to);
    }

    fn left_out() -> Result<Self, Error> {
        Err(Error::Missing(M::WHAT))
    }
}

impl<T: Value> Field for T {
    fn write(&self, number: u32, to: &mut Output) {
        if !self.is_left_out() {
            to.one(number, self);
        }
    }

    fn read(number: u32, from: &mut Input<'_>) -> Result<Self, Error> {
        from.take(number)?.map_or_else(T::left_out, T::read_value)
    }

    fn hash(&self, to: &mut Writer<'_>) {
        self.hash_value(to);
    }

    fn is_set(&self) -> bool {
        !self.is_left_out()
    }
}

impl<T: Value> Field for Option<T> {
    fn write(&self, number: u32, to: &mut Output) {
        if let Some(value) = self {
            to.one(number, value);
        }
    }

    fn read(number: u32, from: &mut Input<'_>) -> Result<Self, Error> {
        from.take(number)?.map(T::read_value).transpose()
    }

    fn hash(&self, to: &mut Writer<'_>) {
        to.byte(u8::from(self.is_some()));
        if let Some(value) = self {
            value.hash_value(to);
        }
    }

    fn is_set(&self) -> bool {
        self.is_some()
    }
}

impl<T: Value> Field for Vec<T> {
    fn write(&self, number: u32, to: &mut Output) {
        if !T::IS_NUMBER {
            self.iter().for_each(|value| to.one(number, value));
        } else if !self.is_empty() {
            // Pack a list of numbers into one field.
            to.message(number, |to| {
                self.iter().for_each(|value| value.write_value(to));
            });
        }
    }

    fn read(number: u32, from: &mut Input<'_>) -> Result<Self, Error> {
        let mut values = Self::new();
        while let Some(raw) = from.take(number)? {
            // Reserve room for exactly one item. Most lists have only one, and spare capacity would
            // waste memory in a million rows.
            if values.is_empty() {
                values.reserve_exact(1);
            }
            if T::IS_NUMBER {
                raw.numbers(|number| {
                    values.push(T::read_value(Raw::Number(number))?);
                    Ok(())
                })?
            } else {
                values.push(T::read_value(raw)?)
            }
        }
        Ok(values)
    }

    fn hash(&self, to: &mut Writer<'_>) {
        to.u32(self.len() as u32);
        self.iter().for_each(|value| value.hash_value(to));
    }

    fn is_set(&self) -> bool {
        !self.is_empty()
    }
}

#[cfg(test)]
mod tests;
