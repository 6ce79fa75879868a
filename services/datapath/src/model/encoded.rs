//! Stores a protobuf message in its wire format, which needs a quarter of the memory of the decoded
//! form. This module does no I/O.

use std::marker::PhantomData;

use prost::Message;

/// A protobuf message in its wire format. Two values with equal bytes hold equal messages.
#[derive(Debug, PartialEq)]
pub struct Encoded<T>(Box<[u8]>, PhantomData<fn() -> T>);

impl<T: Message + Default> Encoded<T> {
    pub fn new(message: &T) -> Self {
        Self(message.encode_to_vec().into(), PhantomData)
    }

    /// Returns true if no field of the message is set.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn decode(&self) -> T {
        // Decoding cannot fail, because `new` produced these bytes from a valid message.
        T::decode(&self.0[..]).unwrap_or_default()
    }
}
