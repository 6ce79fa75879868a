//! Parsers for user input that all programs share: endpoints, text files and durations.

mod endpoint;
pub use endpoint::endpoint;

mod length;
pub use length::parse_duration;

mod pem;
pub use pem::{CERTIFICATE, PRIVATE_KEY, pem_file};

mod text;
pub use text::{invisible_character_hint, text, text_file, text_stream};

/// Parses a reference to a Service into its namespace and name. The forms are "NAMESPACE/svc/NAME",
/// "svc/NAMESPACE/NAME" and the Service's DNS name. Returns `None` for any other text.
pub fn parse_service(text: &str) -> Option<(String, String)> {
    let text = text.to_ascii_lowercase();
    let is_kind = |word: &str| ["svc", "service", "services"].contains(&word);
    let (namespace, service) = match Vec::from_iter(text.split('/'))[..] {
        [namespace, kind, service] | [kind, namespace, service] if is_kind(kind) => {
            (namespace, service)
        }
        [host]
            if host.starts_with(|letter: char| letter.is_ascii_alphabetic())
                && !host.contains(':') =>
        {
            match Vec::from_iter(host.split('.'))[..] {
                [service, namespace] | [service, namespace, "svc", ..] => (namespace, service),
                _ => return None,
            }
        }
        _ => return None,
    };
    Some((namespace.to_owned(), service.to_owned()))
}
