//! Parses the name of a state or a kind into an enum, where no typed getter exists.

use serde::de::DeserializeOwned;
use serde::de::value::{Error, StrDeserializer};

/// Returns the variant that serde spells as `text`, or `None` if the enum has no such variant. So
/// an enum needs to list only the values that the caller branches on.
pub fn variant<T: DeserializeOwned>(text: &str) -> Option<T> {
    T::deserialize(StrDeserializer::<Error>::new(text)).ok()
}
