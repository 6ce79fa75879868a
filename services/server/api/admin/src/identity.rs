//! Handles the admin calls that revoke, restore and list client identities and their certificates.

use super::AdminService;
use berth_domain::command::{Command, SetRevoked};
use berth_domain::id::{Principal, SerialNumber};
use berth_domain::row::{Identity, Revocation};
use berth_proto::v1;
use berthd_api::grpc::authorisation::Role;
use berthd_api::grpc::decode::{self, Decoded, invalid};
use berthd_api::grpc::principal::Caller;
use berthd_replica::failure::Failure;
use std::ops::Bound;

pub(super) async fn revoke(
    service: &AdminService,
    caller: &Caller,
    request: v1::RevokeIdentityRequest,
) -> Result<v1::CallerIdentity, Failure> {
    let target = target(&request.name)?;
    let serial = serial(&request.serial)?;
    // Revoking an identity only has an effect if the server requires client certificates. The
    // identities of other servers (members) are an exception, because the port for traffic between
    // servers has its own certificates.
    if caller.certificate.is_none() && target.role != Role::Member {
        let reason = "cannot be revoked, because this server does not require client certificates; set berthd's options tls_client_* first";
        return Err(invalid("name", reason).into());
    }
    let is_own = |own: &SerialNumber| serial.as_str().is_empty() || serial == *own;
    if target.identity() == caller.identity()
        && caller
            .certificate
            .as_ref()
            .is_some_and(|own| is_own(&own.serial))
    {
        let reason = "is your own identity, and revoking it would lock you out; ask another administrator, or use a new certificate to revoke the old one \
         by its serial number";
        return Err(invalid("name", reason).into());
    }
    let command = SetRevoked {
        identity: target.identity(),
        serial,
        revoked: true,
    };
    set(service, caller, request.change, command).await
}

pub(super) async fn restore(
    service: &AdminService,
    caller: &Caller,
    request: v1::RestoreIdentityRequest,
) -> Result<v1::CallerIdentity, Failure> {
    let command = SetRevoked {
        identity: target(&request.name)?.identity(),
        serial: serial(&request.serial)?,
        revoked: false,
    };
    set(service, caller, request.change, command).await
}

async fn set(
    service: &AdminService,
    caller: &Caller,
    change: Option<v1::Change>,
    command: SetRevoked,
) -> Result<v1::CallerIdentity, Failure> {
    let change = decode::change(change)?;
    let name = command.identity.clone();
    service
        .propose(caller, change, Command::SetRevoked(command))
        .await?;
    let shown = service.backend.reads.read(move |ledger| {
        let without_row = || v1::CallerIdentity {
            name: name.to_string(),
            ..Default::default()
        };
        let row = ledger.identities().get(&name);
        row.map_or_else(without_row, |row| view(row))
    });
    shown.await
}

pub(super) async fn list(
    service: &AdminService,
    _caller: &Caller,
    request: v1::ListIdentitiesRequest,
) -> Result<v1::ListIdentitiesResponse, Failure> {
    let size = decode::page_size(request.page_size)?;
    let after = decode::optional_name("page_token", &request.page_token, Principal::new)?;
    let page = service.read_ledger(request.stale, move |ledger| {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut rows = ledger.identities().range((from, Bound::Unbounded));
        let identities: Vec<_> = rows.by_ref().take(size).map(|(_, row)| view(row)).collect();
        let last = rows.next().and(identities.last());
        v1::ListIdentitiesResponse {
            next_page_token: last.map(|row| row.name.clone()).unwrap_or_default(),
            identities,
            revision: ledger.revision().0,
        }
    });
    page.await
}

fn view(row: &Identity) -> v1::CallerIdentity {
    let moments = || {
        row.revocations
            .iter()
            .map(|revocation| revocation.valid_before_ms)
    };
    let serials = row
        .revocations
        .iter()
        .map(|revocation| revocation.serial.to_string());
    let in_use = row.certificate.as_ref();
    v1::CallerIdentity {
        name: row.name.to_string(),
        revoked: moments().any(|ms| ms == Revocation::ALL),
        revoked_serials: serials.filter(|serial| !serial.is_empty()).collect(),
        revoked_before_wall_ms: moments()
            .filter(|ms| *ms != Revocation::ALL)
            .max()
            .unwrap_or(0),
        serial: in_use
            .map(|certificate| certificate.serial.to_string())
            .unwrap_or_default(),
        expires_wall_ms: in_use.map_or(0, |certificate| certificate.not_after_ms),
    }
}

fn target(name: &str) -> Decoded<Caller> {
    let reason = "must be a role and a name: admin/NAME, node/NAME, operator/NAME, observer/NAME or member/NAME";
    Caller::from_name(name.trim()).map_err(|_| invalid("name", reason))
}

/// Parses a certificate's serial number, in any of the forms that tools print: "serial=0A1B",
/// "0a:1b" or "0xA1B".
fn serial(text: &str) -> Decoded<SerialNumber> {
    let upper = text.trim().to_ascii_uppercase();
    let digits = upper
        .trim_start_matches("SERIAL=")
        .trim_start_matches("0X")
        .replace([':', ' '], "");
    let number = match digits.trim_start_matches('0') {
        // Reject a text without digits. Treating it as "no serial number" would revoke the whole
        // identity.
        "" if digits.is_empty() && !text.is_empty() => {
            return Err(invalid(
                "serial",
                "has no digits; specify the certificate's serial number in hexadecimal",
            ));
        }
        "" if !digits.is_empty() => "0",
        number => number,
    };
    decode::name("serial", number, SerialNumber::new)
}

#[cfg(test)]
mod tests {
    use super::serial;

    /// Promise: a serial number is read however a tool has printed it, and a broken one never means the whole identity.
    #[test]
    fn serial_numbers_are_read_as_printed() {
        let read = |text| serial(text).ok().map(|number| number.to_string());
        for text in ["serial=0A1B\n", "0a:1b", "0xa1b", "A1B"] {
            assert_eq!(read(text).as_deref(), Some("A1B"), "{text}");
        }
        assert_eq!(read("00").as_deref(), Some("0"));
        assert_eq!([" ", "serial=", "bob.pem"].map(read), [None, None, None]);
    }
}
