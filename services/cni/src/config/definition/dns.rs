//! Builds the `dns` field of the CNI result. It comes from `ipam.dns` as in Whereabouts, or from
//! the file named by `ipam.resolvConf` as in `host-local`.

use std::path::Path;

use berth_conventions::input::text_file;
use serde_json::{Map, Value, json};

use crate::config::section::Section;
use crate::error::Error;

const LISTS: [&str; 3] = ["nameservers", "search", "options"];

/// Returns the DNS settings, or `None` if neither `dns` nor `resolvConf` is set.
pub fn read(ipam: &Section<'_>) -> Result<Option<Value>, Error> {
    let file = ipam.text("resolvConf")?.filter(|path| !path.is_empty());
    match (ipam.section("dns")?, file) {
        (None, None) => Ok(None),
        (Some(dns), None) => check(&dns).map(|()| ipam.value("dns").cloned()),
        (None, Some(path)) => match text_file(Path::new(&path)) {
            Ok(text) => Ok(Some(parse_resolv_conf(&text))),
            Err(error) => Err(Error::config(format!(
                "ipam.resolvConf: cannot read {path}: {error}; correct the path, or set ipam.dns instead"
            ))),
        },
        (Some(_), Some(_)) => Err(Error::config(
            "ipam.dns and ipam.resolvConf are both set; remove one",
        )),
    }
}

fn check(dns: &Section<'_>) -> Result<(), Error> {
    dns.keys().try_for_each(|key| match key {
        "domain" => dns.text(key).map(drop),
        _ if LISTS.contains(&key) => dns.texts(key).map(drop),
        _ => Err(Error::config(format!(
            "unknown key ipam.dns.{key}; the valid keys are domain, {}",
            LISTS.join(", ")
        ))),
    })
}

fn parse_resolv_conf(text: &str) -> Value {
    let mut dns = Map::new();
    for line in text.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        let (key, values) = match words.as_slice() {
            ["domain", name, ..] => {
                dns.insert("domain".to_owned(), json!(name));
                continue;
            }
            ["nameserver", _, ..] => ("nameservers", &words[1..2]),
            [key @ ("search" | "options"), values @ ..] => (*key, values),
            _ => continue,
        };
        if let Value::Array(list) = dns.entry(key).or_insert_with(|| json!([])) {
            list.extend(values.iter().map(|value| json!(value)));
        }
    }
    dns.into()
}
