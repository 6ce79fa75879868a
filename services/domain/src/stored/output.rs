//! Encodes protobuf fields.

use super::{Field, Value};

/// A buffer to which encoded fields are appended.
#[derive(Debug, Default)]
pub(crate) struct Output(Vec<u8>);

// === impl Output ===

impl Output {
    pub(crate) fn appending_to(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn raw(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    pub(crate) fn number(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.0.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.0.push(number as u8);
    }

    /// Writes the bytes, preceded by their length.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.raw(bytes);
    }

    /// Calls `write`, and inserts the length of its output before that output.
    pub(crate) fn sized(&mut self, write: impl FnOnce(&mut Self)) {
        // Reserve one byte for the length. Most lengths fit into it, so the data rarely has to be
        // moved.
        let mut place = self.len();
        self.0.push(0);
        write(self);
        let mut length = self.len() - place - 1;
        while length >= 0x80 {
            self.0[place] = length as u8 | 0x80;
            place += 1;
            length >>= 7;
            self.0.insert(place, 0);
        }
        self.0[place] = length as u8;
    }

    /// Writes a field in its type's encoding, which may omit a default value.
    pub(crate) fn field(&mut self, number: u32, value: &impl Field) {
        value.write(number, self);
    }

    /// Writes a field, even if it has the default value.
    pub(crate) fn one<T: Value>(&mut self, number: u32, value: &T) {
        self.number(u64::from(number) << 3 | if T::IS_NUMBER { 0 } else { 2 });
        value.write_value(self);
    }

    /// Writes a field that holds a nested message, whose fields `write` produces.
    pub(crate) fn message(&mut self, number: u32, write: impl FnOnce(&mut Self)) {
        self.number(u64::from(number) << 3 | 2);
        self.sized(write);
    }

    /// Writes a number as a field of 8 bytes. The value 0 is omitted.
    pub(crate) fn fixed(&mut self, number: u32, value: u64) {
        if value != 0 {
            self.number(u64::from(number) << 3 | 1);
            self.raw(&value.to_le_bytes());
        }
    }

    /// Writes a signed number in zigzag encoding, which maps 0, -1, 1, -2 to 0, 1, 2, 3.
    pub(crate) fn signed(&mut self, number: u32, value: i32) {
        self.field(number, &(((value << 1) ^ (value >> 31)) as u32));
    }

    /// Writes an optional number as two fields: a presence flag at `number`, and the value at
    /// `number + 1`.
    pub(crate) fn flagged(&mut self, number: u32, value: Option<u64>) {
        self.field(number, &value.is_some());
        self.field(number + 1, &value.unwrap_or(0));
    }

    /// Sorts the encoded fields by field number. Only the bytes from the offset `start` on are
    /// affected.
    pub(crate) fn sort(&mut self, start: usize) {
        if !super::input::split(&self.0[start..]).is_sorted_by_key(|field| field.0) {
            let mut fields: Vec<_> = super::input::split(&self.0[start..]).collect();
            fields.sort_by_key(|field| field.0);
            let sorted: Vec<u8> = fields.iter().flat_map(|field| field.1).copied().collect();
            self.0[start..].copy_from_slice(&sorted);
        }
    }
}
