//! Generates `web/openapi.json` from the .proto files. After changing them, run
//! `cargo xtask regenerate`.

use crate::schema::{POOL, is_read_only, methods, path};
use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, MethodDescriptor};
use serde_json::{Map, Value, json};

#[derive(Default)]
struct Schemas(Map<String, Value>);

impl Schemas {
    fn message(&mut self, message: &MessageDescriptor) -> Value {
        if message.name() == "FieldMask" {
            return json!({"type": "string", "examples": ["coolingMs,exclusions"]});
        }
        if !self.0.contains_key(message.name()) {
            // Register the name before describing the fields, to stop the recursion for types that
            // contain themselves, such as `Refusal`.
            self.0.insert(message.name().into(), Value::Null);
            let properties: Map<_, _> = message
                .fields()
                .map(|field| (field.name().into(), self.field(&field)))
                .collect();
            self.0[message.name()] = json!({"type": "object", "properties": properties});
        }
        json!({"$ref": format!("#/components/schemas/{}", message.name())})
    }

    fn field(&mut self, field: &FieldDescriptor) -> Value {
        let schema = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                json!({"type": "object", "additionalProperties": self.field(&entry.map_entry_value_field())})
            }
            Kind::Message(message) => self.message(&message),
            Kind::Enum(all) => {
                json!({"type": "string", "enum": all.values().map(|value| value.name().to_owned()).collect::<Vec<_>>()})
            }
            Kind::String | Kind::Bytes => json!({"type": "string"}),
            Kind::Bool => json!({"type": "boolean"}),
            Kind::Double | Kind::Float => json!({"type": "number"}),
            Kind::Uint64 | Kind::Fixed64 => json!({"type": "string", "format": "uint64"}),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => {
                json!({"type": "string", "format": "int64"})
            }
            _ => json!({"type": "integer"}),
        };
        let all = if field.is_list() {
            json!({"type": "array", "items": schema})
        } else {
            schema
        };
        with_description(all, &field.parent_file(), field.path())
    }

    fn operations(&mut self, method: &MethodDescriptor) -> Value {
        let kind = if method.is_server_streaming() {
            "application/x-ndjson"
        } else {
            "application/json"
        };
        let answer = json!({"description": "The answer", "content": {kind: {"schema": self.message(&method.output())}}});
        let common = json!({
            "tags": [method.parent_service().name()],
            "responses": {"200": answer, "default": {"$ref": "#/components/responses/Refused"}},
        });
        let common = with_description(common, &method.parent_file(), method.path());
        let mut both = json!({"post": common});
        both["post"]["operationId"] = method.name().into();
        both["post"]["requestBody"] =
            json!({"content": {"application/json": {"schema": self.message(&method.input())}}});
        if is_read_only(method) {
            let input = method.input();
            let plain = input
                .fields()
                .filter(|field| !field.is_list() && field.kind().as_message().is_none());
            both["get"] = common;
            both["get"]["parameters"] = plain.map(|field| json!({"name": field.name(), "in": "query", "schema": self.field(&field)})).collect();
        }
        both
    }
}

fn with_description(mut value: Value, file: &FileDescriptor, path: &[i32]) -> Value {
    let mut places = file
        .file_descriptor_proto()
        .source_code_info
        .iter()
        .flat_map(|info| &info.location);
    if let Some(comment) = places
        .find(|place| place.path == path)
        .and_then(|place| place.leading_comments.as_ref())
    {
        value["description"] = comment
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
            .into();
    }
    value
}

/// Formats a JSON object with one line per entry, so that diffs of the generated file are readable.
fn lines(all: &Map<String, Value>) -> String {
    let lines: Vec<String> = all
        .iter()
        .map(|(name, value)| format!("{name:?}:{value}"))
        .collect();
    format!("{{\n{}\n}}", lines.join(",\n"))
}

fn security_schemes() -> Value {
    json!({
        "token": {
            "type": "http",
            "scheme": "bearer",
            "description": "For `berthctl console`: the text after #token= in the address that it prints.",
        },
        "certificate": {
            "type": "mutualTLS",
            "description": "For a server's HTTPS port: an administrator's or an observer's certificate.",
        },
    })
}

fn document() -> String {
    let mut schemas = Schemas::default();
    let paths = lines(
        &methods()
            .map(|method| {
                (
                    format!("/api{}", path(&method)),
                    schemas.operations(&method),
                )
            })
            .collect(),
    );
    let error = schemas.message(&POOL.get_message_by_name("berth.v1.Refusal").expect("known"));
    let body = json!({"schema": {"type": "object", "properties": {"error": error}}});
    let responses = json!({"Refused": {"description": "Why not, and what to do", "content": {"application/json": body}}});
    let info = json!({"title": "Berth", "version": "v1"});
    let schemes = security_schemes();
    // Any one of these is enough. The empty entry stands for a call without credentials.
    let security = json!([{"token": []}, {"certificate": []}, {}]);
    let schemas = lines(&schemas.0);
    format!(
        r#"{{"openapi":"3.1.0","info":{info},"security":{security},"paths":{paths},"components":{{"responses":{responses},"securitySchemes":{schemes},"schemas":{schemas}}}}}"#
    ) + "\n"
}

/// Promise: the OpenAPI document describes exactly the methods and messages that are served.
#[test]
fn the_committed_document_is_current() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/web/openapi.json");
    if std::env::var_os("BERTH_REGENERATE").is_some() {
        std::fs::write(file, document()).expect("writable");
    }
    let committed = std::fs::read_to_string(file).expect("readable");
    assert!(committed == document(), "run cargo xtask regenerate");
}
