//! An option that also takes "default" or '', to undo an earlier setting.

/// None = back to the default.
#[derive(Clone, Copy, Debug)]
pub struct Resettable<T>(pub Option<T>);

/// Wraps a value's parser, for clap.
pub fn or_default<T>(
    parse: fn(&str) -> Result<T, String>,
) -> impl Fn(&str) -> Result<Resettable<T>, String> + Clone {
    move |text| match text.trim() {
        text if text.is_empty() || text.eq_ignore_ascii_case("default") => Ok(Resettable(None)),
        text => parse(text).map(Some).map(Resettable),
    }
}
