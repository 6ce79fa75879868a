//! Converts the keys and values of eBPF maps between Rust types and bytes, without unsafe code.
//! This module does no I/O.

use std::net::{IpAddr, Ipv6Addr};

/// A Rust type that can be converted to and from the bytes of a C type.
pub trait Field: Copy {
    const SIZE: usize;

    /// Writes the value into the first `SIZE` bytes of `bytes`. `read` uses the same bytes.
    fn write(&self, bytes: &mut [u8]);
    fn read(bytes: &[u8]) -> Self;

    /// Returns the path and the size of every innermost field, in memory order.
    #[cfg(test)]
    fn leaves(path: &str) -> Vec<(String, usize)> {
        vec![(path.into(), Self::SIZE)]
    }
}

/// A type that can be the complete key or value of an eBPF map.
pub trait Layout: Field {
    /// Always `[u8; SIZE]`. It is an associated type because generic code cannot use `SIZE` as an
    /// array length.
    type Bytes: aya::Pod + AsRef<[u8]> + AsMut<[u8]>;
    const ZEROS: Self::Bytes;

    fn to_bytes(&self) -> Self::Bytes {
        let mut bytes = Self::ZEROS;
        self.write(bytes.as_mut());
        bytes
    }
}

/// Declares Rust structs that mirror C structs in the eBPF programs. Fields are laid out without
/// gaps, so any C padding must be declared as an explicit field.
macro_rules! c_structs {
    ($($(#[$doc:meta])* struct $name:ident { $($(#[$note:meta])* $field:ident: $kind:ty,)+ })+) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name { $($(#[$note])* pub $field: $kind,)+ }

        const _: () = {
            use $crate::kernel::bpf::{Field, Layout};

            impl Field for $name {
                const SIZE: usize = 0 $(+ <$kind>::SIZE)+;

                fn write(&self, bytes: &mut [u8]) {
                    let mut end = 0;
                    $(end += <$kind>::SIZE; self.$field.write(&mut bytes[end - <$kind>::SIZE..]);)+
                }

                fn read(bytes: &[u8]) -> Self {
                    let mut end = 0;
                    $(end += <$kind>::SIZE; let $field = Field::read(&bytes[end - <$kind>::SIZE..]);)+
                    Self { $($field),+ }
                }

                #[cfg(test)]
                fn leaves(path: &str) -> Vec<(String, usize)> {
                    [$(<$kind>::leaves(&format!("{path}.{}", stringify!($field)))),+].concat()
                }
            }

            impl Layout for $name {
                type Bytes = [u8; Self::SIZE];
                const ZEROS: Self::Bytes = [0; Self::SIZE];
            }
        };
    )+};
}
pub(crate) use c_structs;

macro_rules! scalars {
    ($($kind:ty),+: $to:ident, $from:ident) => {$(
        impl Field for $kind {
            const SIZE: usize = size_of::<Self>();

            fn write(&self, bytes: &mut [u8]) {
                bytes[..Self::SIZE].copy_from_slice(&self.$to());
            }

            fn read(bytes: &[u8]) -> Self {
                Self::$from(bytes.as_chunks().0[0])
            }
        }

        impl Layout for $kind {
            type Bytes = [u8; Self::SIZE];
            const ZEROS: Self::Bytes = [0; Self::SIZE];
        }
    )+};
}
scalars!(u8, u16, u32, u64: to_ne_bytes, from_ne_bytes);
scalars!(Ipv6Addr: octets, from_octets);

impl<T: Field, const N: usize> Field for [T; N] {
    const SIZE: usize = N * T::SIZE;

    fn write(&self, bytes: &mut [u8]) {
        for (at, element) in self.iter().enumerate() {
            element.write(&mut bytes[at * T::SIZE..]);
        }
    }

    fn read(bytes: &[u8]) -> Self {
        std::array::from_fn(|at| T::read(&bytes[at * T::SIZE..]))
    }
}

impl<const N: usize> Layout for [u8; N] {
    type Bytes = Self;
    const ZEROS: Self = [0; N];
}

/// Converts an address to the form that `struct address` in the eBPF programs uses, where IPv4
/// addresses are IPv4-mapped. `to_canonical` converts it back.
pub fn mapped(address: IpAddr) -> Ipv6Addr {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    }
}

/// Encodes `text` as a C `char[N]`. Longer text is truncated, which is harmless because the name is
/// only displayed.
pub fn name<const N: usize>(text: &str) -> [u8; N] {
    std::array::from_fn(|at| text.as_bytes().get(at).copied().unwrap_or(0))
}

pub fn read_name(name: &[u8]) -> String {
    String::from_utf8_lossy(name).trim_end_matches('\0').into()
}
