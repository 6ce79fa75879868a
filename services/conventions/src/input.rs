//! Parsers for user input that all programs share: endpoints, text files and durations.

mod endpoint;
pub use endpoint::endpoint;

mod length;
pub use length::length_of_time;

mod pem;
pub use pem::{CERTIFICATE, PRIVATE_KEY, pem_file};

mod text;
pub use text::{text, text_file, unseen};
