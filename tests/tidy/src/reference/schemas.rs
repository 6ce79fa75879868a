//! The chart's values and the objects' fields, from the schemas by which Helm and Kubernetes check them.

use serde_json::Value;

use super::{Generated, code_list, table};
use crate::tree::Tree;

const VALUES: &str = "\
# Chart values

No value is required, unless your image has another name. [Installation details](../operate/installation.md#other-clusters)
says what to set for which cluster, and [values.yaml](../../chart/values.yaml) has examples. Helm refuses a key that the
chart does not know.
";

const OBJECTS: &str = "\
# Objects

The kinds of `berth.io/v1beta1`. [Configuration as objects](../addresses/objects.md) explains them, and each has
[the condition `Ready`](../addresses/objects.md#the-condition-ready). A *label selector* has Kubernetes' usual `matchLabels` and
`matchExpressions`, with the operators `In`, `NotIn`, `Exists` and `DoesNotExist`.
";

/// The chart makes a VSwitch object of each subnet, so that object's page explains the keys.
const SUBNET_KEY: &str = "As in [a VSwitch](objects.md#vswitch)";

pub fn values(tree: &Tree) -> Generated {
    let mut schema = read(tree, "deploy/chart/values.schema.json")?;
    // `subnets` and `defaultSubnet` share their keys, which the page lists once.
    let subnet = schema["definitions"]["subnet"].clone();
    if let Some(entry) = schema
        .pointer_mut("/properties/subnets/items")
        .filter(|_| subnet.is_object())
    {
        *entry = subnet;
    }
    let defaults = read(tree, "deploy/chart/values.yaml")?;
    let rows = fields("", &schema).into_iter().map(|(path, field, _)| {
        let shared = field["$ref"]
            .as_str()
            .and_then(|to| schema.pointer(to.strip_prefix('#')?));
        let default = defaults.pointer(&format!("/{}", path.replace('.', "/")));
        let meaning = if path.starts_with("subnets[].") && path != "subnets[].name" {
            SUBNET_KEY.to_owned()
        } else {
            text(&field["description"])
        };
        [
            format!("`{path}`"),
            kind(shared.unwrap_or(field)),
            code_list(default.filter(|value| !is_empty(value)).map(plain)),
            meaning,
        ]
    });
    Ok(VALUES.to_owned() + &table(["value", "type", "default", "meaning"], merged(rows)))
}

pub fn objects(tree: &Tree) -> Generated {
    let mut page = OBJECTS.to_owned();
    let paths = tree.files().map(|(path, _)| path);
    for path in paths.filter(|path| path.starts_with("deploy/chart/definitions/")) {
        page += &object(&read(tree, path)?);
    }
    Ok(page)
}

fn object(definition: &Value) -> String {
    let status = serde_json::json!({ "properties": definition["status"] });
    let all = [
        fields("spec.", &definition["spec"]),
        fields("status.", &status),
    ];
    let rows = all.into_iter().flatten().map(|(path, field, is_required)| {
        let default = if is_required {
            "required".to_owned()
        } else {
            code_list(field.get("default").map(plain))
        };
        [
            format!("`{path}`"),
            kind(field),
            default,
            text(&field["description"]),
        ]
    });
    format!(
        "\n## {}\n\n{}\n\nScope: {}. Short name: {}.\n{}",
        text(&definition["names"]["kind"]),
        text(&definition["description"]),
        text(&definition["scope"]),
        code_list(items(&definition["names"]["shortNames"]).map(plain)),
        table(["field", "type", "default", "meaning"], merged(rows)),
    )
}

/// Joins the rows that differ only in their names. Rows without a meaning may be unrelated, so they stay apart.
fn merged(rows: impl Iterator<Item = [String; 4]>) -> Vec<[String; 4]> {
    let mut kept: Vec<[String; 4]> = Vec::new();
    for row in rows {
        let same = kept
            .iter_mut()
            .find(|text| text[1..] == row[1..] && !row[3].is_empty());
        match same {
            Some(same) => same[0] += &format!(", {}", row[0]),
            None => kept.push(row),
        }
    }
    kept
}

/// YAML or JSON, with sorted keys whichever features `serde_json` was built with.
fn read(tree: &Tree, path: &str) -> Result<Value, String> {
    let text = tree
        .text(path)
        .ok_or_else(|| format!("{path} is missing"))?;
    let mut value: Value =
        serde_saphyr::from_str(text).map_err(|error| format!("{path}: {error}"))?;
    value.sort_all_objects();
    Ok(value)
}

/// Every field's path and schema, and whether its parent requires it. A mere group of other fields is left out.
fn fields<'a>(prefix: &str, schema: &'a Value) -> Vec<(String, &'a Value, bool)> {
    let mut found = Vec::new();
    if is_label_selector(schema) {
        return found;
    }
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{prefix}{name}");
        let inner = match field.get("items") {
            Some(item) => fields(&format!("{path}[]."), item),
            None => fields(&format!("{path}."), field),
        };
        if inner.is_empty() || field.get("description").is_some() {
            let is_required = items(&schema["required"]).any(|value| value.as_str() == Some(name));
            found.push((path, field, is_required));
        }
        found.extend(inner);
    }
    found
}

fn is_label_selector(field: &Value) -> bool {
    field["properties"].get("matchExpressions").is_some()
}

/// The values that a field allows, or else its type.
fn kind(field: &Value) -> String {
    if is_label_selector(field) {
        return "label selector".to_owned();
    }
    if is_label_selector(&field["items"]) {
        return "array of label selectors".to_owned();
    }
    match (&field["enum"], &field["type"]) {
        (Value::Array(allowed), _) => {
            code_list(allowed.iter().filter(|value| !is_empty(value)).map(plain))
        }
        (_, Value::Array(types)) => types.iter().map(text).collect::<Vec<_>>().join(" or "),
        (_, value) => text(value),
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn is_empty(value: &Value) -> bool {
    ["", "[]", "{}", "null"].contains(&plain(value).as_str())
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// A string without its quotes, and anything else as JSON.
fn plain(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}
