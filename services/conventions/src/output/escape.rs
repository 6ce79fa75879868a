//! Makes text safe to print on a terminal. Any tenant can put text into Berth's answers, for
//! example through a pod's annotation.
//!
//! Characters are escaped as in JSON, such as `\u001b`. Escaping a JSON document therefore leaves
//! it valid, and does not change its values.

use std::borrow::Cow;

/// Returns true for control characters, for Unicode's line separators, and for the marks that
/// change the writing direction.
pub fn is_unsafe(letter: char) -> bool {
    letter.is_control()
        || matches!(
            letter,
            '\u{061c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

/// Escapes all unsafe characters in a value, so that the value stays on one line.
pub fn line(text: &str) -> Cow<'_, str> {
    escape_if(text, is_unsafe)
}

/// Escapes the unsafe characters in formatted text, but keeps its line breaks and tabs.
pub fn lines(text: &str) -> Cow<'_, str> {
    escape_if(text, |letter| {
        is_unsafe(letter) && !matches!(letter, '\n' | '\t')
    })
}

fn escape_if(text: &str, needs_escape: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            _ if !needs_escape(letter) => escaped.push(letter),
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            _ => escaped.push_str(&format!("\\u{:04x}", u32::from(letter))),
        }
    }
    Cow::Owned(escaped)
}
