//! Supports options that also accept "default" or `''`, which resets a setting to its default
//! value.

/// The value of an option that can be reset. `None` means that the user asked for the default.
#[derive(Clone, Copy, Debug)]
pub struct Resettable<T>(pub Option<T>);

/// Wraps a clap value parser so that it also accepts "default" or an empty string as a reset.
pub fn or_default<T>(
    parse: fn(&str) -> Result<T, String>,
) -> impl Fn(&str) -> Result<Resettable<T>, String> + Clone {
    move |text| match text.trim() {
        text if text.is_empty() || text.eq_ignore_ascii_case("default") => Ok(Resettable(None)),
        text => parse(text).map(Some).map(Resettable),
    }
}
