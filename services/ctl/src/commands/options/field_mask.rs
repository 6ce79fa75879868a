//! Which fields a command sets: those that its line names. Everything else stays as it is.

use berth_proto::FieldMask;

/// Of all fields, each with whether it is named.
pub fn of<const COUNT: usize>(fields: [(&str, bool); COUNT]) -> Option<FieldMask> {
    let named = fields.into_iter().filter(|(_, is_named)| *is_named);
    let paths = named.map(|(field, _)| field.to_owned()).collect();
    Some(FieldMask { paths })
}

/// What a repeated option lists; an empty one ('') is how a list is emptied.
pub fn listed(texts: Vec<String>) -> Vec<String> {
    let mut texts = texts;
    texts.retain(|text| !text.trim().is_empty());
    texts
}

/// The same without the spaces that people put after commas.
pub fn trimmed(texts: &[String]) -> Vec<String> {
    listed(texts.iter().map(|text| text.trim().to_owned()).collect())
}
