//! Splits a log record into fields: the cells of a table row, the members of a JSON object, or
//! words and `key=value` pairs.
//!
//! The values are slices of the original log. CSV and JSON libraries are not used, because they
//! would copy and unescape the values, and the JSON library rejects invalid UTF-8.

#[derive(Debug, Clone, Copy)]
pub struct Field<'a> {
    pub name: &'a [u8],
    pub value: &'a [u8],
    /// The index of the JSON member that contains this field, or `None` for a top-level field.
    pub parent: Option<usize>,
    /// True if the value is a JSON array.
    pub is_list: bool,
}

impl<'a> Field<'a> {
    pub fn new(name: &'a [u8], value: &'a [u8]) -> Self {
        Self {
            name,
            value,
            parent: None,
            is_list: false,
        }
    }
}

/// Returns the value of the field `wanted`, which may be a field name, a dotted JSON path, or a
/// 1-based field number.
pub fn select<'a>(fields: &[Field<'a>], wanted: &str) -> Option<&'a [u8]> {
    select_all(fields, wanted).first().copied()
}

/// Returns all values of the field `wanted`. There can be several if a JSON path leads into an
/// array, with one value per item.
pub fn select_all<'a>(fields: &[Field<'a>], wanted: &str) -> Vec<&'a [u8]> {
    let mut named = fields
        .iter()
        .filter(|field| has_path(fields, field, wanted.as_bytes()));
    let numbered = || fields.get(wanted.parse::<usize>().ok()?.checked_sub(1)?);
    let first = named.next().or_else(numbered);
    let others = named.filter(|field| field.parent.is_some());
    first
        .into_iter()
        .chain(others)
        .map(|field| field.value)
        .collect()
}

fn has_path(fields: &[Field], field: &Field, path: &[u8]) -> bool {
    let (before, name) = path.split_at(path.len().saturating_sub(field.name.len()));
    name.eq_ignore_ascii_case(field.name)
        && match field.parent {
            None => before.is_empty(),
            Some(parent) => before
                .strip_suffix(b".")
                .is_some_and(|path| has_path(fields, &fields[parent], path)),
        }
}

/// Splits a table row into cells, and strips their quotes and padding. Returns `None` if a quote is
/// still open at the end of the row.
pub fn cells(row: &[u8], delimiter: u8) -> Option<Vec<&[u8]>> {
    let mut cells = Vec::with_capacity(16);
    let mut rest = if delimiter == b' ' {
        row.trim_ascii()
    } else {
        row
    };
    loop {
        rest = &rest[rest.iter().take_while(|byte| **byte == b' ').count()..];
        let mut end = 0;
        while rest.get(end) == Some(&b'"') {
            end += 2 + rest[end + 1..].iter().position(|byte| *byte == b'"')?;
        }
        end += rest[end..]
            .iter()
            .take_while(|byte| **byte != delimiter)
            .count();
        cells.push(unquoted(rest[..end].trim_ascii()));
        match rest.get(end + 1..) {
            Some(more) => rest = more,
            None => return Some(cells),
        }
    }
}

fn unquoted(value: &[u8]) -> &[u8] {
    match value {
        [b'"', inner @ .., b'"'] => inner,
        _ => value,
    }
}

/// Returns the position just after the closing quote of the string that begins at `start`.
fn string_end(text: &[u8], start: usize) -> Option<usize> {
    let mut at = start + 1;
    loop {
        match text.get(at)? {
            b'"' => return Some(at + 1),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

/// Splits a line into whitespace-separated fields. A word of the form `key=value` gets its key as
/// the name, and other words have no name.
pub fn words(line: &[u8]) -> Vec<Field<'_>> {
    let mut fields = Vec::with_capacity(32);
    let mut at = 0;
    while at < line.len() {
        let mut start = at;
        let mut name: &[u8] = &[];
        while at < line.len() && !line[at].is_ascii_whitespace() {
            if line[at] == b'=' && name.is_empty() {
                // Strip anything up to a `>` or `|` from the key, because a syslog priority or a
                // CEF header is directly attached to the first key.
                name = line[start..at]
                    .rsplit(|byte| matches!(byte, b'>' | b'|'))
                    .next()
                    .unwrap_or_default();
                start = at + 1;
                if line.get(start) == Some(&b'"') {
                    at = string_end(line, start).unwrap_or(line.len()) - 1;
                }
            }
            at += 1;
        }
        if at > start || !name.is_empty() {
            fields.push(Field::new(name, unquoted(&line[start..at])));
        }
        at += 1;
    }
    fields
}

/// Iterates over the strings and objects in a JSON array, including those in nested arrays. Strings
/// are returned without their quotes.
pub fn items(list: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut at = 0;
    std::iter::from_fn(move || {
        let start = at
            + list
                .get(at..)?
                .iter()
                .position(|byte| matches!(byte, b'"' | b'{'))?;
        let mut depth = 0_usize;
        at = start;
        loop {
            match list.get(at)? {
                b'"' => at = string_end(list, at)? - 1,
                b'{' => depth += 1,
                b'}' => depth -= 1,
                _ => {}
            }
            at += 1;
            if depth == 0 {
                return Some(unquoted(&list[start..at]));
            }
        }
    })
}

/// Returns all members of a JSON object, at every nesting depth. Returns `None` if `object` is not
/// exactly one complete object.
pub fn members(object: &[u8]) -> Option<Vec<Field<'_>>> {
    struct Open {
        start: usize,
        member: Option<usize>,
        outer: Option<usize>,
    }
    let mut fields: Vec<Field> = Vec::with_capacity(32);
    let mut open = Vec::new();
    let mut parent = None;
    let mut awaits_value = None;
    let mut at = 0;
    loop {
        let start = at;
        at += 1;
        match *object.get(start)? {
            b' ' | b'\t' | b',' | b':' => {}
            b'{' | b'[' => {
                let member = awaits_value.take();
                open.push(Open {
                    start,
                    member,
                    outer: parent,
                });
                parent = member.or(parent);
            }
            b'}' | b']' => {
                let closed = open.pop()?;
                if open.is_empty() {
                    return (at == object.len()).then_some(fields);
                }
                if let Some(member) = closed.member {
                    fields[member].value = &object[closed.start..at];
                    fields[member].is_list = object[closed.start] == b'[';
                }
                parent = closed.outer;
            }
            first => {
                if first == b'"' {
                    at = string_end(object, start)?;
                } else {
                    at += object[at..]
                        .iter()
                        .position(|byte| matches!(byte, b',' | b'}' | b']' | b' '))?;
                }
                let token = unquoted(&object[start..at]);
                if let Some(member) = awaits_value.take() {
                    fields[member].value = token;
                } else if object[at..].trim_ascii_start().starts_with(b":") {
                    awaits_value = Some(fields.len());
                    fields.push(Field {
                        parent,
                        ..Field::new(token, &[])
                    });
                }
            }
        }
    }
}
