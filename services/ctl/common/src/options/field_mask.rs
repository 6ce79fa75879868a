//! Builds the field masks for update requests, so that a command changes only the fields that were
//! given on the command line.

use berth_proto::FieldMask;

/// Builds a field mask from pairs of a field name and whether that field was given on the command
/// line.
pub fn from_flags<const COUNT: usize>(fields: [(&str, bool); COUNT]) -> Option<FieldMask> {
    let named = fields.into_iter().filter(|(_, is_named)| *is_named);
    let paths = named.map(|(field, _)| field.to_owned()).collect();
    Some(FieldMask { paths })
}

/// Returns the values of a repeated option without the empty ones. Users pass `''` to clear a list.
pub fn without_empty(texts: Vec<String>) -> Vec<String> {
    let mut texts = texts;
    texts.retain(|text| !text.trim().is_empty());
    texts
}

/// Returns the values of a repeated option without the empty ones, and trims the spaces that users
/// put after commas.
pub fn trimmed(texts: &[String]) -> Vec<String> {
    without_empty(texts.iter().map(|text| text.trim().to_owned()).collect())
}
