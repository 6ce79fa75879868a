//! Reads fields. Bytes from a disk or a peer give a value or an error, never a panic.

use super::{Error, Field};

/// What one field holds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Raw<'a> {
    Number(u64),
    Fixed(u64),
    Bytes(&'a [u8]),
}

/// The fields of one message. Each is taken by its number; what nobody has taken is of a later version.
#[derive(Debug)]
pub(crate) struct Input<'a> {
    all: &'a [u8],
    /// Behind what was looked at last.
    rest: &'a [u8],
    /// Which number was looked for last.
    last: u32,
    /// How many bytes belong to fields that were taken.
    taken: usize,
}

/// Inlined, because nearly every tag and length is one byte.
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
            // The tenth byte has room for one bit.
            let fits = place < 9 || *byte <= 1;
            return fits.then_some(number).ok_or(Error::Message);
        }
    }
    Err(Error::Message)
}

/// The first field and its number; none = there are no more.
#[inline(always)]
fn first<'a>(from: &mut &'a [u8]) -> Result<Option<(u32, Raw<'a>)>, Error> {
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

/// Fields that were just written, each with its number.
pub(super) fn split(mut bytes: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        let before = bytes;
        let (number, _) = first(&mut bytes).ok()??;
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

    /// A list of numbers stands in one field.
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

    /// The fields in it.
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
    /// What `read` makes of a message, if it takes all of it.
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

    /// A field as its type says it.
    pub(crate) fn field<T: Field>(&mut self, number: u32) -> Result<T, Error> {
        T::read(number, self)
    }

    /// As [`super::Output::fixed`] wrote it.
    pub(crate) fn fixed(&mut self, number: u32) -> Result<u64, Error> {
        self.take(number)?.map_or(Ok(0), Raw::fixed)
    }

    /// As [`super::Output::signed`] wrote it.
    pub(crate) fn signed(&mut self, number: u32) -> Result<i32, Error> {
        let value: u32 = self.field(number)?;
        Ok((value >> 1) as i32 ^ -((value & 1) as i32))
    }

    /// As [`super::Output::flagged`] wrote it.
    pub(crate) fn flagged(&mut self, number: u32) -> Result<Option<u64>, Error> {
        let (is_there, value): (bool, u64) = (self.field(number)?, self.field(number + 1)?);
        Ok(is_there.then_some(value))
    }

    /// The field with this number, or the next one with it; none = there is none. They stand in the order of their numbers.
    #[inline]
    pub(crate) fn take(&mut self, wanted: u32) -> Result<Option<Raw<'a>>, Error> {
        // Nearly always the next field is the wanted one or a later one, and its tag and length are a byte each.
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
        (self.rest, self.last) = (&self.rest[length..], wanted);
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
            match first(&mut rest)? {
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

    /// The first field whose number is one of a kind's; without one 0 if that is one, else an error says what is missing, or of a later version.
    pub(crate) fn choose(
        &mut self,
        what: &'static str,
        is_one: impl Fn(u32) -> bool,
    ) -> Result<(u32, Raw<'a>), Error> {
        let mut rest = self.all;
        loop {
            let before = rest.len();
            match first(&mut rest)? {
                Some((number, raw)) if is_one(number) => {
                    self.taken += before - rest.len();
                    return Ok((number, raw));
                }
                Some(_) => {}
                None if is_one(0) => return Ok((0, Raw::Number(0))),
                None => break,
            }
        }
        match self.all.len() - self.taken {
            0 => Err(Error::Missing(what)),
            unread => Err(Error::UnknownFields { what, unread }),
        }
    }
}
