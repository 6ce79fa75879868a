//! Decodes protobuf fields. Any bytes from a disk or a peer produce a value or an error, and never
//! a panic.

use super::{Error, Field};

/// The undecoded value of one protobuf field.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Raw<'a> {
    Number(u64),
    Fixed(u64),
    Bytes(&'a [u8]),
}

/// A reader for the fields of one message. The caller requests each field by its number. If a field
/// is left over at the end, it must come from a newer release, and decoding fails.
#[derive(Debug)]
pub(crate) struct Input<'a> {
    all: &'a [u8],
    /// The bytes after the field that was examined last.
    rest: &'a [u8],
    /// The field number that was requested last.
    last: u32,
    /// The total size of the fields that have been read, which is used to detect unknown fields.
    taken: usize,
}

/// Reads a varint. The one-byte case is inlined, because it covers nearly every tag and length.
#[inline(always)]
fn number(from: &mut &[u8]) -> Result<u64, Error> {
    match from.split_first() {
        Some((byte @ ..0x80, rest)) => {
            *from = rest;
            Ok(u64::from(*byte))
        }
        _ => long_number(from),
    }
}

#[inline]
fn long_number(from: &mut &[u8]) -> Result<u64, Error> {
    let mut number = 0;
    for (place, byte) in from.iter().take(10).enumerate() {
        number |= u64::from(byte & 0x7f) << (7 * place);
        if byte & 0x80 == 0 {
            *from = &from[place + 1..];
            // Reject an overflow. The tenth byte can hold only the last bit of a `u64`.
            let fits = place < 9 || *byte <= 1;
            return fits.then_some(number).ok_or(Error::Message);
        }
    }
    Err(Error::Message)
}

/// Reads the next field and its number, or returns `None` at the end of the input.
#[inline(always)]
fn read_field<'a>(from: &mut &'a [u8]) -> Result<Option<(u32, Raw<'a>)>, Error> {
    if from.is_empty() {
        return Ok(None);
    }
    let tag = number(from)?;
    let raw = match tag & 7 {
        0 => Raw::Number(number(from)?),
        1 => {
            let (bytes, rest) = from.split_first_chunk().ok_or(Error::Message)?;
            *from = rest;
            Raw::Fixed(u64::from_le_bytes(*bytes))
        }
        2 => {
            let length = usize::try_from(number(from)?).map_err(|_| Error::Message)?;
            let (bytes, rest) = from.split_at_checked(length).ok_or(Error::Message)?;
            *from = rest;
            Raw::Bytes(bytes)
        }
        _ => return Err(Error::Message),
    };
    let number = u32::try_from(tag >> 3).map_err(|_| Error::Message)?;
    Ok(Some((number, raw)))
}

/// Splits bytes that were just encoded into their fields, each with its number.
pub(super) fn split(mut bytes: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        let before = bytes;
        let (number, _) = read_field(&mut bytes).ok()??;
        Some((number, &before[..before.len() - bytes.len()]))
    })
}

// === impl Raw ===

impl<'a> Raw<'a> {
    pub(crate) fn number(self) -> Result<u64, Error> {
        match self {
            Self::Number(number) => Ok(number),
            _ => Err(Error::Message),
        }
    }

    pub(crate) fn fixed(self) -> Result<u64, Error> {
        match self {
            Self::Fixed(number) => Ok(number),
            _ => Err(Error::Message),
        }
    }

    pub(crate) fn bytes(self) -> Result<&'a [u8], Error> {
        match self {
            Self::Bytes(bytes) => Ok(bytes),
            _ => Err(Error::Message),
        }
    }

    pub(crate) fn text(self) -> Result<&'a str, Error> {
        std::str::from_utf8(self.bytes()?).map_err(|_| Error::Message)
    }

    /// Decodes a packed list of numbers, and calls `each` for every number.
    pub(crate) fn numbers(
        self,
        mut each: impl FnMut(u64) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut bytes = self.bytes()?;
        while !bytes.is_empty() {
            each(number(&mut bytes)?)?;
        }
        Ok(())
    }

    /// Decodes the value as a nested message, using `read`.
    pub(crate) fn message<T>(
        self,
        what: &'static str,
        read: impl FnOnce(&mut Input<'a>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        Input::whole(self.bytes()?, what, read)
    }
}

// === impl Input ===

impl<'a> Input<'a> {
    /// Decodes a message with `read`. Returns an error if `read` leaves any field unread.
    pub(crate) fn whole<T>(
        all: &'a [u8],
        what: &'static str,
        read: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut from = Self {
            all,
            rest: all,
            last: 0,
            taken: 0,
        };
        let value = read(&mut from)?;
        match all.len() - from.taken {
            0 => Ok(value),
            unread => Err(Error::UnknownFields { what, unread }),
        }
    }

    /// Reads the field with this number as a `T`.
    pub(crate) fn field<T: Field>(&mut self, number: u32) -> Result<T, Error> {
        T::read(number, self)
    }

    /// Reads an 8-byte number that [`super::Output::fixed`] wrote.
    pub(crate) fn fixed(&mut self, number: u32) -> Result<u64, Error> {
        self.take(number)?.map_or(Ok(0), Raw::fixed)
    }

    /// Reads a zigzag-encoded number that [`super::Output::signed`] wrote.
    pub(crate) fn signed(&mut self, number: u32) -> Result<i32, Error> {
        let value: u32 = self.field(number)?;
        Ok((value >> 1) as i32 ^ -((value & 1) as i32))
    }

    /// Reads an optional number that [`super::Output::flagged`] wrote as a presence flag and a
    /// value.
    pub(crate) fn flagged(&mut self, number: u32) -> Result<Option<u64>, Error> {
        let is_there: bool = self.field(number)?;
        let value: u64 = self.field(number + 1)?;
        Ok(is_there.then_some(value))
    }

    /// Returns the next field with the number `wanted`, or `None` if there is none. The fields must
    /// be stored in numerical order.
    #[inline]
    pub(crate) fn take(&mut self, wanted: u32) -> Result<Option<Raw<'a>>, Error> {
        // This is the fast path. The next field nearly always has the wanted number or a higher
        // one, and its tag and length take one byte each.
        let (raw, length) = match *self.rest {
            _ if wanted < self.last => return self.search(wanted),
            [] => (None, 0),
            [tag @ ..0x80, ..] if u32::from(tag >> 3) > wanted => (None, 0),
            [tag @ ..0x80, bytes @ ..0x80, ref rest @ ..] if u32::from(tag) == wanted << 3 | 2 => {
                let bytes = rest.get(..usize::from(bytes)).ok_or(Error::Message)?;
                (Some(Raw::Bytes(bytes)), 2 + bytes.len())
            }
            _ => return self.search(wanted),
        };
        self.rest = &self.rest[length..];
        self.last = wanted;
        self.taken += length;
        Ok(raw)
    }

    fn search(&mut self, wanted: u32) -> Result<Option<Raw<'a>>, Error> {
        if wanted < self.last {
            self.rest = self.all;
        }
        self.last = wanted;
        loop {
            let mut rest = self.rest;
            match read_field(&mut rest)? {
                Some((number, raw)) if number <= wanted => {
                    let length = self.rest.len() - rest.len();
                    self.rest = rest;
                    if number == wanted {
                        self.taken += length;
                        return Ok(Some(raw));
                    }
                }
                _ => return Ok(None),
            }
        }
    }

    /// Reads the field that determines an enum's variant. That is the first field for whose number
    /// `is_variant` returns true.
    ///
    /// If there is no such field, the result is variant 0, provided that the enum has such a
    /// variant. Otherwise it is an error about a missing or unknown field.
    pub(crate) fn choose(
        &mut self,
        what: &'static str,
        is_variant: impl Fn(u32) -> bool,
    ) -> Result<(u32, Raw<'a>), Error> {
        let mut rest = self.all;
        loop {
            let before = rest.len();
            match read_field(&mut rest)? {
                Some((number, raw)) if is_variant(number) => {
                    self.taken += before - rest.len();
                    return Ok((number, raw));
                }
                Some(_) => {}
                None if is_variant(0) => return Ok((0, Raw::Number(0))),
                None => break,
            }
        }
        match self.all.len() - self.taken {
            0 => Err(Error::Missing(what)),
            unread => Err(Error::UnknownFields { what, unread }),
        }
    }
}
