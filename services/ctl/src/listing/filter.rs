//! Conditions on a cell, and the order of cells.

use std::cmp::Ordering;
use std::net::IpAddr;

use berth_address::parse;

/// The longer of two that begin alike comes first.
const OPERATORS: [&str; 10] = ["==", "!=", "<=", ">=", "=~", "!~", "=", "<", ">", "~"];
const SIGNS: [char; 5] = ['=', '!', '<', '>', '~'];

/// `zone=a`
#[derive(Clone, Debug)]
pub struct Filter {
    pub field: String,
    operator: &'static str,
    value: String,
}

/// A cell as people compare it: 9 before 10, 10.0.0.9 before 10.0.0.10, in any letter case.
#[derive(Debug, PartialEq, PartialOrd)]
pub enum Key {
    /// The second part tells apart ids that are too large for the first.
    Number(f64, i128),
    Address(IpAddr, u8),
    Text(String),
    Empty,
}

impl Key {
    pub fn of(cell: &str) -> Self {
        let number = cell
            .trim_end_matches(['%', ' '])
            .parse::<f64>()
            .ok()
            .filter(|number| number.is_finite());
        let number =
            number.map(|number| Self::Number(number, cell.parse().unwrap_or(number as i128)));
        let address = || {
            parse::address(cell.split([',', '-']).next()?)
                .ok()
                .map(|at| Self::Address(at, u8::MAX))
        };
        let network = || {
            parse::network(cell)
                .ok()
                .map(|cidr| Self::Address(cidr.addr(), cidr.prefix_len()))
        };
        let duration = || {
            humantime::parse_duration(cell)
                .ok()
                .map(|time| Self::Number(time.as_secs_f64(), time.as_secs().into()))
        };
        match cell {
            "" => Self::Empty,
            _ => number
                .or_else(address)
                .or_else(network)
                .or_else(duration)
                .unwrap_or_else(|| Self::Text(cell.to_lowercase())),
        }
    }

    /// Empty cells come last in both directions.
    pub fn order(&self, other: &Self, descending: bool) -> Ordering {
        let order = self.partial_cmp(other).unwrap_or(Ordering::Equal);
        if descending && *self != Self::Empty && *other != Self::Empty {
            order.reverse()
        } else {
            order
        }
    }
}

impl Filter {
    /// Commas separate conditions, as in kubectl's selectors.
    pub fn all(text: &str) -> Result<Vec<Self>, String> {
        let one = |text: &str| {
            let (field, rest) = text.split_at(text.find(SIGNS).filter(|at| *at > 0)?);
            let (operator, value) = OPERATORS
                .into_iter()
                .find_map(|operator| Some((operator, rest.strip_prefix(operator)?)))?;
            (!value.starts_with(['<', '>'])).then(|| Self {
                field: field.trim().into(),
                operator,
                value: value.trim().into(),
            })
        };
        let complain =
            |part| format!("{part:?} is no condition; write zone=a, 'free<10' or name~web");
        text.split(',')
            .map(|part| one(part).ok_or_else(|| complain(part)))
            .collect()
    }

    /// A cell that lists several values matches by any of them.
    pub fn admits(&self, cell: &str) -> bool {
        let wanted = Key::of(&self.value);
        let keys = cell.split(',').map(|part| Key::of(part.trim()));
        let mut alike =
            keys.filter(|key| std::mem::discriminant(key) == std::mem::discriminant(&wanted));
        let found = match self.operator {
            "<" => alike.any(|key| key < wanted),
            "<=" => alike.any(|key| key <= wanted),
            ">" => alike.any(|key| key > wanted),
            ">=" => alike.any(|key| key >= wanted),
            "~" | "=~" | "!~" => cell.to_lowercase().contains(&self.value.to_lowercase()),
            _ => alike.any(|key| key == wanted),
        };
        found != self.operator.starts_with('!')
    }
}
