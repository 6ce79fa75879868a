//! Handles the admin call that sets the description of a vSwitch or a claim.

use super::AdminService;
use berth_domain::command::{Command, DescribeClaim, Note, NoteVSwitch};
use berth_domain::id::{Description, VSwitchName};
use berth_proto::v1;
use berthd_api::grpc::decode::{self, Decoded, invalid, name, optional_name};
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;

pub(super) async fn set(
    service: &AdminService,
    caller: &Caller,
    request: v1::SetDescriptionRequest,
) -> Result<v1::SetDescriptionResponse, Failure> {
    let description = decode_description(&request.description)?;
    let command = match (request.vswitch.as_str(), request.claim.as_str()) {
        (vswitch, "") => Command::NoteVSwitch(NoteVSwitch {
            name: name("vswitch", vswitch, VSwitchName::new)?,
            note: Note::Describe(description),
        }),
        ("", claim) => Command::DescribeClaim(DescribeClaim {
            name: decode::claim_name("claim", claim)?,
            description,
        }),
        _ => {
            return Err(invalid(
                "claim",
                "cannot be combined with vswitch; specify only one of them",
            )
            .into());
        }
    };
    let change = decode::change(request.change)?;
    let (revision, _) = service.propose(caller, change, command).await?;
    Ok(v1::SetDescriptionResponse {
        revision: revision.0,
    })
}

/// Validates a description from a request. Returns `None` if the text is empty.
pub(super) fn decode_description(text: &str) -> Decoded<Option<Description>> {
    optional_name("description", text.trim(), Description::new)
}

/// Returns the description of the claim with this name. Returns an empty string if the claim has no
/// description or no longer exists.
pub(super) async fn of_claim(service: &AdminService, claim: &str) -> Result<String, Failure> {
    let Ok(claim) = decode::claim_name("claim", claim) else {
        return Ok(String::new());
    };
    let found = service.read_ledger(true, move |ledger| {
        ledger.claim_named(&claim)?.description.clone()
    });
    Ok(found
        .await?
        .map(|text| text.to_string())
        .unwrap_or_default())
}
