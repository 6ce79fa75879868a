//! Applies `--set` overrides from the command line to a scenario.

use toml::{Table, Value};

use super::{Scenario, require};

impl Scenario {
    /// Applies one "KEY=VALUE" override. Nested keys are separated by dots, list indexes start at
    /// 0, and an empty value removes the key.
    pub fn set(&mut self, setting: &str) -> Result<(), String> {
        let (key, text) = setting
            .split_once('=')
            .ok_or("write KEY=VALUE, such as cooling_ms=5000")?;
        let key = key.to_lowercase().replace('-', "_");
        let path: Vec<&str> = key.split('.').map(str::trim).collect();
        if path == ["cidrs"] {
            check_families(text.trim())?;
        }
        let mut bare = self.clone();
        let replay = match &mut bare {
            Self::Churn(churn) => churn.replay.take(),
            Self::Allocate(_) => None,
        };
        let mut table = Table::try_from(&bare).map_err(|error| error.to_string())?;
        put(&mut table, &path, text.trim())?;
        *self = Self::from_table(table)?;
        if let Self::Churn(churn) = self {
            churn.replay = churn.replay.take().or(replay);
        }
        Ok(())
    }
}

/// Rejects an unquoted `cidrs` value that mixes IPv4 and IPv6. Such a value is ambiguous: a comma
/// could separate two subnets, or the two CIDRs of one dual-stack subnet.
fn check_families(text: &str) -> Result<(), String> {
    let mut cidrs = text.split(',');
    let is_mixed =
        text.contains(':') && cidrs.any(|cidr| cidr.contains('.') && !cidr.contains(':'));
    require(
        !is_mixed || value(text).is_array(),
        r#"with both IPv4 and IPv6, quote each subnet: --set 'cidrs=["10.0.0.0/22,fd00::/64"]' is one dual-stack subnet, and --set 'cidrs=["10.0.0.0/22","fd00::/64"]' is two subnets"#,
    )
}

fn put(table: &mut Table, path: &[&str], text: &str) -> Result<(), String> {
    let [key, rest @ ..] = path else {
        return Err("name a key after the number, as in deployment.0.replicas".to_owned());
    };
    if rest.is_empty() && text.is_empty() {
        let removed = table.remove(*key).map(drop);
        return removed.ok_or(format!("the scenario has no {key} to remove"));
    }
    if rest.is_empty() {
        let value = match (table.get(*key), value(text)) {
            (Some(Value::Array(_)), Value::String(_)) => Value::Array(
                text.trim_matches(['[', ']'])
                    .split(',')
                    .map(value)
                    .collect(),
            ),
            (Some(Value::Array(_)), single) if !single.is_array() => Value::Array(vec![single]),
            (_, value) => value,
        };
        table.insert((*key).to_owned(), value);
        return Ok(());
    }
    match table.entry(*key).or_insert(Value::Table(Table::new())) {
        Value::Table(inner) => put(inner, rest, text),
        Value::Array(items) => {
            let advice = format!(
                "{key} is a list of {}; choose a table by its number from 0, as in deployment.0.replicas, or set the whole list",
                items.len()
            );
            let item = rest[0]
                .parse::<usize>()
                .ok()
                .and_then(|at| items.get_mut(at));
            put(
                item.and_then(Value::as_table_mut).ok_or(advice)?,
                &rest[1..],
                text,
            )
        }
        _ => Err(format!("{key} has no keys; write {key}=VALUE")),
    }
}

/// Parses `text` as a TOML value. Invalid TOML is treated as a string, so strings need no quotes.
fn value(text: &str) -> Value {
    let text = text.trim();
    text.parse()
        .unwrap_or_else(|_| Value::String(text.to_owned()))
}
