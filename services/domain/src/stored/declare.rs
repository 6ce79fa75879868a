//! The `stored!` macro, which declares a type together with its encoding and its hash.

/// Returns true if the field numbers are strictly ascending. A flattened group of fields has no
/// number of its own, and is passed as 0. The result is then always false.
pub(crate) const fn ascend(numbers: &[u32]) -> bool {
    let mut place = 0;
    let mut last = 0;
    while place < numbers.len() {
        if numbers[place] <= last {
            return false;
        }
        last = numbers[place];
        place += 1;
    }
    true
}

/// Declares a struct or an enum, and implements its encoding, decoding and hashing.
///
/// A struct's field is written as `pub name: Type = NUMBER,`. These forms can replace the number:
/// - `flat`: the value's own fields are stored directly in this message.
/// - `(among N)`: the type's `Field` implementation stores several fields, starting at N.
/// - `(default N)`: the field is omitted if it has its default value.
/// - `(fixed N)`: a number that is stored in 8 bytes.
/// - `(signed N)`: a signed number in zigzag encoding.
/// - `(flagged N)`: an optional number, stored as a presence flag followed by the value.
///
/// A field is hashed by its value, unless one of these follows `=>`:
/// - `unhashed`: the field is not hashed.
/// - `bare`: an optional value is hashed if it is present, without a marker.
/// - `late`: the field is hashed only if it is set, after a marker.
/// - `(function)`: this function writes the bytes to hash, given the whole row.
///
/// **A new field must be `late`**, so that rows without it keep their hashes.
///
/// An enum's variant is written as `Name(..) = NUMBER hashed NUMBER`. The first number is the field
/// that stores the variant, and the second is its tag in the hash. A variant's fields need numbers
/// too, unless it has a single value. The variant with number 0 is stored as no field at all. A
/// variant without fields is stored as `true`, or as an empty message if its number is `(empty N)`.
macro_rules! stored {
    (
        $(#[$about:meta])*
        pub struct $name:ident {
            $($(#[$doc:meta])* pub $field:ident: $type:ty = $number:tt $(=> $hashed:tt)?),* $(,)?
        }
    ) => {
        $(#[$about])*
        pub struct $name {
            $($(#[$doc])* pub $field: $type,)*
        }

        impl $crate::stored::Message for $name {
            const WHAT: &'static str = stringify!($name);

            fn write_fields(&self, to: &mut $crate::stored::Output) {
                const IN_ORDER: bool =
                    $crate::stored::ascend(&[$($crate::stored::stored!(@number $number)),*]);
                let start = to.len();
                $($crate::stored::stored!(@write $number, &self.$field, to);)*
                if !IN_ORDER {
                    to.sort(start);
                }
            }

            fn read_fields(from: &mut $crate::stored::Input<'_>) -> Result<Self, $crate::stored::Error> {
                Ok(Self {
                    $($field: $crate::stored::stored!(@read $number, from),)*
                })
            }

            fn hash_fields(&self, to: &mut $crate::event::Writer<'_>) {
                $($crate::stored::stored!(@hash self, &self.$field, to $(, $hashed)?);)*
            }
        }
    };
    (
        $(#[$about:meta])*
        pub enum $name:ident {
            $(
                $(#[$doc:meta])*
                $variant:ident
                    $(($value:ident: $inner:ty $(= $place:literal)?))?
                    $({
                        $($(#[$of_field:meta])* $field:ident: $type:ty $(= $at:literal)? $(=> $how:tt)?),* $(,)?
                    })?
                    = $number:tt hashed $hashed:literal
            ),* $(,)?
        }
    ) => {
        $(#[$about])*
        pub enum $name {
            $($(#[$doc])* $variant $(($inner))? $({ $($(#[$of_field])* $field: $type,)* })?,)*
        }

        impl $crate::stored::Message for $name {
            const WHAT: &'static str = stringify!($name);

            fn write_fields(&self, to: &mut $crate::stored::Output) {
                match self {
                    $(Self::$variant $(($value))? $({ $($field),* })? => {
                        $crate::stored::stored!(
                            @put $number, to, $(($value $(= $place)?))? $({ $($field $(= $at)?),* })?
                        );
                    })*
                }
            }

            fn read_fields(from: &mut $crate::stored::Input<'_>) -> Result<Self, $crate::stored::Error> {
                let is_one = |number| [$($crate::stored::stored!(@number $number)),*].contains(&number);
                let (number, raw) = from.choose(Self::WHAT, is_one)?;
                match number {
                    $($crate::stored::stored!(@number $number) => {
                        $crate::stored::stored!(
                            @get raw, $(($value $(= $place)?))? $({ $($field $(= $at)?),* })?
                        );
                        Ok(Self::$variant $(($value))? $({ $($field),* })?)
                    })*
                    _ => Err($crate::stored::Error::Missing(Self::WHAT)),
                }
            }

            fn hash_fields(&self, to: &mut $crate::event::Writer<'_>) {
                match self {
                    $(Self::$variant $(($value))? $({ $($field),* })? => {
                        to.byte($hashed);
                        $($crate::stored::Field::hash($value, to);)?
                        $($($crate::stored::stored!(@hash self, $field, to $(, $how)?);)*)?
                    })*
                }
            }
        }
    };

    (@number flat) => { 0 };
    (@number (among $number:literal)) => { 0 };
    (@number ($how:ident $number:literal)) => { $number };
    (@number $number:literal) => { $number };

    (@write flat, $value:expr, $to:ident) => { $crate::stored::Message::write_fields($value, $to) };
    (@write (default $number:literal), $value:expr, $to:ident) => {
        if *$value != Default::default() {
            $to.one($number, $value);
        }
    };
    (@write (fixed $number:literal), $value:expr, $to:ident) => { $to.fixed($number, *$value) };
    (@write (signed $number:literal), $value:expr, $to:ident) => { $to.signed($number, *$value) };
    (@write (flagged $number:literal), $value:expr, $to:ident) => { $to.flagged($number, *$value) };
    (@write (among $number:literal), $value:expr, $to:ident) => { $to.field($number, $value) };
    (@write $number:literal, $value:expr, $to:ident) => { $to.field($number, $value) };

    (@read flat, $from:ident) => { $crate::stored::Message::read_fields($from)? };
    (@read (default $number:literal), $from:ident) => {
        $from.field::<Option<_>>($number)?.unwrap_or_default()
    };
    (@read (fixed $number:literal), $from:ident) => { $from.fixed($number)? };
    (@read (signed $number:literal), $from:ident) => { $from.signed($number)? };
    (@read (flagged $number:literal), $from:ident) => { $from.flagged($number)? };
    (@read (among $number:literal), $from:ident) => { $from.field($number)? };
    (@read $number:literal, $from:ident) => { $from.field($number)? };

    (@hash $row:expr, $value:expr, $to:ident) => { $crate::stored::Field::hash($value, $to) };
    (@hash $row:expr, $value:expr, $to:ident, unhashed) => {};
    (@hash $row:expr, $value:expr, $to:ident, bare) => {
        if let Some(value) = $value {
            $to.put(value);
        }
    };
    (@hash $row:expr, $value:expr, $to:ident, late) => { $to.late($value) };
    (@hash $row:expr, $value:expr, $to:ident, ($hash:expr)) => { $hash($row, $to) };

    (@put 0, $to:ident,) => {};
    (@put (empty $number:literal), $to:ident,) => { $to.message($number, |_| {}) };
    (@put $number:literal, $to:ident,) => { $to.one($number, &true) };
    (@put $number:literal, $to:ident, ($value:ident)) => { $to.one($number, $value) };
    (@put $number:literal, $to:ident, { $value:ident }) => { $to.one($number, $value) };
    (@put $number:literal, $to:ident, ($value:ident = $at:literal)) => {
        $to.message($number, |to| to.field($at, $value))
    };
    (@put $number:literal, $to:ident, { $($value:ident = $at:literal),* }) => {
        $to.message($number, |to| { $(to.field($at, $value);)* })
    };

    (@get $raw:ident,) => { let _ = $raw; };
    (@get $raw:ident, ($value:ident)) => { let $value = $crate::stored::Value::read_value($raw)?; };
    (@get $raw:ident, { $value:ident }) => { let $value = $crate::stored::Value::read_value($raw)?; };
    (@get $raw:ident, ($value:ident = $at:literal)) => {
        let $value = $raw.message(Self::WHAT, |from| from.field($at))?;
    };
    (@get $raw:ident, { $($value:ident = $at:literal),* }) => {
        let ($($value,)*) = $raw.message(Self::WHAT, |from| Ok(($(from.field($at)?,)*)))?;
    };
}

pub(crate) use stored;
