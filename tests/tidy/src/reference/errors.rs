//! Error codes, from the plugin's and the API's enums and their comments.

use super::{Generated, source, table};
use crate::tree::Tree;

const HEAD: &str = "\
# Error codes

Every error has a message for people and a code for programs. [Another page](../operate/troubleshooting.md) goes by symptom, and explains
the reasons of Kubernetes events.

## CNI codes

`berth-cni` returns these to the container runtime. Codes below 100 are those of the CNI specification. If a server refused,
`details` is a JSON text whose `reason` is one of the [API's codes](#api-codes).
";

const API: &str = "
## API codes

The `code` of a `berth.v1.Refusal`; the .proto files prefix each name with `REFUSAL_CODE_`. Refusals reach callers
[over gRPC](../operate/limits.md#calls) and [over HTTP](../use/console.md#http-api).
";

pub fn page(tree: &Tree) -> Generated {
    let head = ["code", "name", "meaning"];
    let cni = table(
        head,
        variants(tree, "services/cni/src/", "pub enum Code {", "///")?,
    );
    let api = table(
        head,
        variants(tree, "proto/berth/v1/", "enum RefusalCode {", "//")?,
    );
    Ok(format!("{HEAD}{cni}{API}{api}"))
}

/// Number, name and comment of each variant of the enum that opens so, in a file of this folder.
fn variants(
    tree: &Tree,
    folder: &str,
    opening: &str,
    marker: &str,
) -> Result<Vec<[String; 3]>, String> {
    let body = tree
        .files()
        .filter(|(path, _)| path.starts_with(folder))
        .find_map(|(_, text)| Some(text.split_once(opening)?.1.split_once("\n}")?.0))
        .ok_or_else(|| {
            format!(
                "{folder} has no `{opening}`; name its new place in {}",
                file!()
            )
        })?;
    let (mut rows, mut start) = (Vec::new(), 0);
    for line in body.split_inclusive('\n') {
        let variant = line.trim().trim_end_matches([',', ';']).split_once(" = ");
        // Protobuf's 0 stands for a code that is missing.
        let variant = variant.filter(|(name, number)| !name.starts_with('/') && *number != "0");
        if let Some((name, number)) = variant {
            rows.push([
                number.to_owned(),
                format!("`{}`", name.trim_start_matches("REFUSAL_CODE_")),
                source::comment_before(&body[..start], marker),
            ]);
        }
        start += line.len();
    }
    Ok(rows)
}
