//! Converts between protobuf messages and protobuf's standard JSON format, using the field names
//! from the .proto files.

use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, SerializeOptions};
use serde_json::{Map, Value};
use tonic::Status;

const OPTIONS: SerializeOptions = SerializeOptions::new()
    .use_proto_field_name(true)
    .skip_default_fields(false);

/// Parses the JSON body of a POST request into a message of type `kind`. An empty body gives a
/// message with no fields set.
pub(crate) fn from_body(kind: &MessageDescriptor, body: Vec<u8>) -> Result<DynamicMessage, Status> {
    let text =
        berth_conventions::input::text(body).map_err(|error| invalid_request(kind, &error))?;
    let value = serde_json::from_str(if text.trim().is_empty() { "{}" } else { &text });
    from_value(kind, value.map_err(|error| invalid_request(kind, &error))?)
}

/// Parses the query parameters of a GET request into a message of type `kind`.
pub(crate) fn from_query(kind: &MessageDescriptor, query: &str) -> Result<DynamicMessage, Status> {
    let mut fields = Map::new();
    for (name, text) in form_urlencoded::parse(query.as_bytes()) {
        let field = kind
            .get_field_by_name(&name)
            .or_else(|| kind.get_field_by_json_name(&name));
        let is_flag = field.is_some_and(|field| field.kind() == Kind::Bool);
        let value = match text.to_lowercase().as_str() {
            "" | "1" | "true" | "yes" if is_flag => Value::Bool(true),
            "0" | "false" | "no" if is_flag => Value::Bool(false),
            _ => Value::from(text),
        };
        // Validate each parameter separately, so that an error can name the invalid parameter.
        let alone = Value::Object(Map::from_iter([(name.to_string(), value.clone())]));
        DynamicMessage::deserialize(kind.clone(), alone)
            .map_err(|error| invalid_request(kind, &format!("{name}: {error}")))?;
        if fields.insert(name.to_string(), value).is_some() {
            return Err(invalid_request(kind, &format!("{name} is given twice")));
        }
    }
    from_value(kind, fields.into())
}

fn from_value(kind: &MessageDescriptor, value: Value) -> Result<DynamicMessage, Status> {
    DynamicMessage::deserialize(kind.clone(), value).map_err(|error| invalid_request(kind, &error))
}

fn invalid_request(kind: &MessageDescriptor, why: &dyn std::fmt::Display) -> Status {
    let fields: Vec<String> = kind.fields().map(|field| field.name().to_owned()).collect();
    Status::invalid_argument(format!(
        "{why}; {} has the fields [{}], see /openapi.json",
        kind.name(),
        fields.join(", ")
    ))
}

/// Converts an encoded protobuf message to one line of JSON. If the message has a page token, the
/// cluster's ID (`cluster`) is appended to it, so that other clusters reject the token.
pub(crate) fn to_json_line(
    kind: MessageDescriptor,
    encoded: &[u8],
    cluster: &str,
) -> Result<Vec<u8>, Status> {
    let broken = |why: &dyn std::fmt::Display| {
        Status::internal(format!(
            "cannot decode the server's response ({why}); use the same version of berthctl as the servers"
        ))
    };
    let mut message = DynamicMessage::decode(kind, encoded).map_err(|error| broken(&error))?;
    if let Some(token) = text(&mut message, "next_page_token") {
        *token = format!("{token}@{cluster}");
    }
    let mut line = Vec::new();
    message
        .serialize_with_options(&mut serde_json::Serializer::new(&mut line), &OPTIONS)
        .map_err(|error| broken(&error))?;
    line.push(b'\n');
    Ok(line)
}

/// Returns the message's string field `name`, or `None` if the field is missing or empty.
pub(crate) fn text<'a>(message: &'a mut DynamicMessage, name: &str) -> Option<&'a mut String> {
    message
        .get_field_by_name_mut(name)?
        .as_string_mut()
        .filter(|text| !text.is_empty())
}
