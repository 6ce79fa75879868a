//! Determines the source of credentials from environment variables.

use super::{Base, Key, Oidc, Role, Source};

/// The error for an environment that specifies no credentials, or incomplete ones.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct NoCredentials(&'static str);

// === impl Source ===

impl Source {
    /// Chooses the source of credentials from the environment. The first of these that is
    /// configured is used:
    ///
    /// 1. A fixed key: `ALIBABA_CLOUD_ACCESS_KEY_ID` and `ALIBABA_CLOUD_ACCESS_KEY_SECRET`, with an
    ///    optional `ALIBABA_CLOUD_SECURITY_TOKEN`.
    /// 2. The role of the pod's service account (RRSA): `ALIBABA_CLOUD_OIDC_PROVIDER_ARN`,
    ///    `ALIBABA_CLOUD_OIDC_TOKEN_FILE` and `ALIBABA_CLOUD_ROLE_ARN`, as the cluster's webhook
    ///    sets them.
    /// 3. The instance's RAM role. `ALIBABA_CLOUD_ECS_METADATA` may give its name.
    ///    `ALIBABA_CLOUD_IMDSV1_DISABLED=true` forbids requests without a token, and
    ///    `ALIBABA_CLOUD_ECS_METADATA_DISABLED=true` disables this source.
    ///
    /// In the first and third case, `ALIBABA_CLOUD_ROLE_ARN` names a further role to assume.
    /// `ALIBABA_CLOUD_ROLE_SESSION_NAME` sets the session name.
    ///
    /// # Errors
    /// Fails if a source is only partly configured, or if none is configured and the instance's
    /// role is disabled.
    pub fn from_environment(
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, NoCredentials> {
        let non_empty = |name: &str| variable(name).filter(|text| !text.is_empty());
        let is_on =
            |name: &str| non_empty(name).is_some_and(|text| text.eq_ignore_ascii_case("true"));
        let session = non_empty("ALIBABA_CLOUD_ROLE_SESSION_NAME");
        let role = non_empty("ALIBABA_CLOUD_ROLE_ARN").map(|arn| Role {
            arn,
            session: session.unwrap_or_else(|| "berth".to_owned()),
        });
        let id = non_empty("ALIBABA_CLOUD_ACCESS_KEY_ID");
        let account = (
            non_empty("ALIBABA_CLOUD_OIDC_PROVIDER_ARN"),
            non_empty("ALIBABA_CLOUD_OIDC_TOKEN_FILE"),
        );
        let base = match (id, non_empty("ALIBABA_CLOUD_ACCESS_KEY_SECRET")) {
            (Some(id), Some(secret)) => Base::Given(Key {
                id,
                secret,
                security_token: non_empty("ALIBABA_CLOUD_SECURITY_TOKEN"),
                expires_at: None,
            }),
            (None, None) if account != (None, None) => {
                let (Some(provider), Some(token_file), Some(role)) = (account.0, account.1, role)
                else {
                    return Err(NoCredentials(
                        "incomplete RRSA credentials: ALIBABA_CLOUD_ROLE_ARN, ALIBABA_CLOUD_OIDC_PROVIDER_ARN and \
                         ALIBABA_CLOUD_OIDC_TOKEN_FILE must be set together",
                    ));
                };
                let oidc = Oidc {
                    role,
                    provider,
                    token_file,
                };
                return Ok(Self {
                    base: Base::ServiceAccount(oidc),
                    role: None,
                });
            }
            (None, None) if is_on("ALIBABA_CLOUD_ECS_METADATA_DISABLED") => {
                return Err(NoCredentials(
                    "no credentials: set ALIBABA_CLOUD_ACCESS_KEY_ID and ALIBABA_CLOUD_ACCESS_KEY_SECRET, or unset \
                     ALIBABA_CLOUD_ECS_METADATA_DISABLED to use the instance's RAM role",
                ));
            }
            (None, None) => Base::Machine {
                role: non_empty("ALIBABA_CLOUD_ECS_METADATA"),
                allow_imdsv1: !is_on("ALIBABA_CLOUD_IMDSV1_DISABLED"),
            },
            (None, Some(_)) | (Some(_), None) => {
                return Err(NoCredentials(
                    "incomplete access key: ALIBABA_CLOUD_ACCESS_KEY_ID and ALIBABA_CLOUD_ACCESS_KEY_SECRET must be set together",
                ));
            }
        };
        Ok(Self { base, role })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(variables: &[(&str, &str)]) -> Result<Source, NoCredentials> {
        Source::from_environment(&|name| {
            let mut known = variables.iter();
            let found = known.find(|(known, _)| known.strip_prefix("+") == Some(name));
            found.map(|(_, value)| (*value).to_owned())
        })
    }

    const ID: (&str, &str) = ("+ALIBABA_CLOUD_ACCESS_KEY_ID", "id");
    const SECRET: (&str, &str) = ("+ALIBABA_CLOUD_ACCESS_KEY_SECRET", "hidden");

    /// Promise: the official SDK's variables lead to the same credentials, and half a key to none.
    #[test]
    fn variables_are_the_sdks() {
        let given = source(&[ID, SECRET]).unwrap();
        assert!(matches!(given.base, Base::Given(_)));
        let machine = source(&[("+ALIBABA_CLOUD_ECS_METADATA", "r")]).unwrap();
        let role = Some("r".to_owned());
        assert_eq!(
            machine.base,
            Base::Machine {
                role,
                allow_imdsv1: true
            }
        );
        let assumed = source(&[ID, SECRET, ("+ALIBABA_CLOUD_ROLE_ARN", "acs:x")]).unwrap();
        assert_eq!(assumed.role.unwrap().session, "berth");
        assert!(source(&[ID]).is_err() && source(&[SECRET]).is_err());
        assert!(source(&[("+ALIBABA_CLOUD_ECS_METADATA_DISABLED", "true")]).is_err());
    }

    /// Promise: the variables that a cluster's webhook gives a pod lead to its service account's role; a key that is given comes first, and
    /// a part of them is refused, with all three names.
    #[test]
    fn a_service_account_has_its_role() {
        const ALL: [(&str, &str); 4] = [
            ("+ALIBABA_CLOUD_ROLE_ARN", "acs:r"),
            ("+ALIBABA_CLOUD_OIDC_PROVIDER_ARN", "acs:p"),
            ("+ALIBABA_CLOUD_OIDC_TOKEN_FILE", "/t"),
            ("+ALIBABA_CLOUD_ROLE_SESSION_NAME", "s"),
        ];
        let oidc = Oidc {
            role: Role {
                arn: "acs:r".into(),
                session: "s".into(),
            },
            provider: "acs:p".into(),
            token_file: "/t".into(),
        };
        let found = source(&ALL).unwrap();
        assert_eq!((found.base, found.role), (Base::ServiceAccount(oidc), None));
        for missing in 0..3 {
            let mut some = ALL.to_vec();
            some.remove(missing);
            let refused = source(&some).unwrap_err().to_string();
            assert!(refused.contains("must be set together"), "{refused}");
        }
        let mut with_key = ALL.to_vec();
        with_key.extend([ID, SECRET]);
        assert!(matches!(source(&with_key).unwrap().base, Base::Given(_)));
    }

    /// Promise: a secret is in no log.
    #[test]
    fn secrets_are_not_shown() {
        let token = ("+ALIBABA_CLOUD_SECURITY_TOKEN", "hidden");
        let shown = format!("{:?}", source(&[ID, SECRET, token]).unwrap());
        assert!(shown.contains("id") && !shown.contains("hidden"), "{shown}");
    }
}
