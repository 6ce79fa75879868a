//! Parsers for user input that all programs share: endpoints, text files and durations.

mod endpoint;
pub use endpoint::endpoint;

mod length;
pub use length::parse_duration;

mod pem;
pub use pem::{CERTIFICATE, PRIVATE_KEY, pem_file};

mod text;
pub use text::{invisible_character_hint, text, text_file};
