//! Parses `ipam.routes`. As with other IPAM plugins, these routes are passed on to the main plugin
//! in the ADD's result.

use std::net::IpAddr;

use berth_address::parse;
use berth_proto::v1::PodRoute;
use ipnet::IpNet;
use serde_json::{Map, Value};

use super::section::Section;
use super::spelling;
use crate::error::{Code, Error};

/// The maximum number of routes. A pod needs only a default route and a few others, so a longer
/// list is probably a mistake.
const ROUTES_MAX: usize = 64;
const KEYS: [&str; 7] = ["dst", "gw", "mtu", "advmss", "priority", "table", "scope"];
/// The optional numeric fields of a route (CNI spec 1.1 §5), each with the largest value that the
/// kernel accepts.
const NUMBERS: [(&str, u64); 5] = [
    ("mtu", u32::MAX as u64),
    ("advmss", u32::MAX as u64),
    ("priority", u32::MAX as u64),
    ("table", u32::MAX as u64),
    ("scope", u8::MAX as u64),
];

/// A route that the main plugin adds inside the pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The destination network, such as "0.0.0.0/0".
    destination: IpNet,
    /// The next hop. If `None`, the route uses the gateway of the pod's address.
    gateway: Option<IpAddr>,
    /// The optional numeric fields that the configuration sets. [`NUMBERS`] lists the possible
    /// keys.
    numbers: Vec<(&'static str, u64)>,
}

// === impl Route ===

impl Route {
    /// Parses `ipam.routes`, a list such as `[{"dst": "0.0.0.0/0", "gw": "10.0.3.1", "mtu":
    /// 1400}]`. Only `dst` is required.
    pub fn read_all(ipam: &Section<'_>) -> Result<Vec<Self>, Error> {
        let path = ipam.path_of("routes");
        let items = match ipam.value("routes") {
            None => return Ok(Vec::new()),
            Some(Value::Array(items)) if items.len() <= ROUTES_MAX => items,
            Some(Value::Array(items)) => {
                let message = format!(
                    "{path} has too many entries: {} (at most {ROUTES_MAX})",
                    items.len()
                );
                return Err(Error::config(message));
            }
            Some(_) => return Err(Error::config(format!("{path} must be a list of objects"))),
        };
        let at_path = |(at, item)| Self::read(&Section::new(&format!("{path}[{at}]"), item)?);
        items.iter().enumerate().map(at_path).collect()
    }

    fn read(section: &Section<'_>) -> Result<Self, Error> {
        spelling::check(section, &KEYS)?;
        let key = section.path_of("dst");
        let destination = section
            .text("dst")?
            .ok_or_else(|| Error::config(format!("{key} is missing")))?;
        let destination = parse::network(&destination)
            .map_err(|error| Error::config(format!("{key}: {error}")))?
            .trunc();
        let gateway =
            match section.text("gw")? {
                None => None,
                Some(text) => Some(parse::address(&text).map_err(|error| {
                    Error::config(format!("{}: {error}", section.path_of("gw")))
                })?),
            };
        let mut numbers = Vec::new();
        for (key, max) in NUMBERS {
            match section.number(key)? {
                None => {}
                Some(number) if number <= max => numbers.push((key, number)),
                Some(number) => {
                    let key = section.path_of(key);
                    return Err(Error::config(format!(
                        "{key} is {number}; it must be between 0 and {max}"
                    )));
                }
            }
        }
        Ok(Self {
            destination,
            gateway,
            numbers,
        })
    }

    /// Converts the route for the node's agent. Only `dst` and `priority` are supported, because
    /// the agent chooses the next hop itself.
    pub fn to_wire(&self) -> Result<PodRoute, Error> {
        let metric = match (self.gateway, self.numbers.as_slice()) {
            (None, []) => 0,
            // Parsing checked the priority against its limit in `NUMBERS`, so it fits in a `u32`.
            (None, [("priority", metric)]) => *metric as u32,
            _ => {
                let message = format!(
                    "ipam.routes has the unsupported entry {}; when berth-cni is the main plugin, a route may have only dst and priority",
                    self.to_json()
                );
                return Err(Error::new(Code::UnsupportedField, message));
            }
        };
        Ok(PodRoute {
            destination: self.destination.to_string(),
            metric,
        })
    }

    /// Formats the route for a CNI result. The format is the same for every spec version: the
    /// numeric fields were added in 1.1.0, but older plugins just ignore them.
    pub fn to_json(&self) -> Value {
        let mut route = Map::new();
        route.insert("dst".to_owned(), self.destination.to_string().into());
        if let Some(gateway) = self.gateway {
            route.insert("gw".to_owned(), gateway.to_string().into());
        }
        for (key, number) in &self.numbers {
            route.insert((*key).to_owned(), (*number).into());
        }
        Value::Object(route)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{Route, Section};
    use crate::error::Error;

    fn read(routes: Value) -> Result<Vec<Value>, Error> {
        let ipam = json!({ "routes": routes });
        let routes = Route::read_all(&Section::new("ipam", &ipam)?)?;
        Ok(routes.iter().map(Route::to_json).collect())
    }

    /// Promise: whatever the specification lets a route say reaches the main plugin as it was written, a table or scope 0 too.
    #[test]
    fn nothing_of_a_route_is_lost() {
        let routes = json!([
            { "dst": "0.0.0.0/0", "gw": "10.0.3.1", "mtu": 1400, "advmss": 1360, "priority": 50, "table": 100, "scope": 253 },
            { "dst": "fd00::/8", "table": 0, "scope": 0 },
            { "dst": "10.0.0.0/8" },
        ]);
        assert_eq!(Value::from(read(routes.clone()).expect("taken")), routes);
    }

    /// Promise: what no kernel takes, and a key misspelt, are named by their whole path.
    #[test]
    fn wrong_numbers_are_named() {
        for (key, value, part) in [
            ("scope", json!(256), "ipam.routes[0].scope is 256"),
            ("mtu", json!(-1), "ipam.routes[0].mtu is -1"),
            ("table", json!("main"), "ipam.routes[0].table is a string"),
            (
                "prioritiy",
                json!(1),
                "did you mean ipam.routes[0].priority",
            ),
        ] {
            let error = read(json!([{ "dst": "0.0.0.0/0", key: value }])).expect_err(key);
            assert!(error.message.contains(part), "{}", error.message);
        }
    }
}
