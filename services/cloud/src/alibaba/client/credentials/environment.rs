//! Determines the source of credentials from environment variables.

use super::{Base, CredentialsUri, Key, Oidc, Role, Source, profile};

/// The error for an environment that specifies no credentials, or incomplete ones.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct NoCredentials(pub(super) String);

/// Reads environment variables. An empty variable counts as unset.
#[derive(Clone, Copy)]
pub(super) struct Variables<'a>(&'a dyn Fn(&str) -> Option<String>);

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
    /// 3. A profile in `~/.aliyun/config.json` or `~/.alibabacloud/credentials`.
    /// 4. The instance's RAM role, unless `ALIBABA_CLOUD_ECS_METADATA_DISABLED` is true.
    /// 5. The service at `ALIBABA_CLOUD_CREDENTIALS_URI`, if the instance has no role.
    ///
    /// Except in the second case, `ALIBABA_CLOUD_ROLE_ARN` names a further role to assume.
    /// `ALIBABA_CLOUD_ROLE_SESSION_NAME` sets the session name.
    ///
    /// # Errors
    /// Fails if a source is only partly configured, or if none is configured and the instance's
    /// role is disabled.
    pub fn from_environment(
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, NoCredentials> {
        let variables = Variables(variable);
        let source = if let Some(key) = variables.key()? {
            Base::Given(key).into()
        } else if let Some(oidc) = variables.service_account()? {
            return Ok(Base::ServiceAccount(oidc).into());
        } else if let Some(source) = profile::source(variables)? {
            source
        } else {
            variables.machine_or_uri()?
        };
        Ok(source.assuming(variables.role()))
    }
}

// === impl Variables ===

impl Variables<'_> {
    pub fn get(self, name: &str) -> Option<String> {
        self.0(name).filter(|text| !text.is_empty())
    }

    pub fn is_on(self, name: &str) -> bool {
        self.get(name)
            .is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }

    /// Returns the instance's RAM role as a source, or `None` if that source is disabled.
    pub fn machine(self, role: Option<String>) -> Option<Base> {
        (!self.is_on("ALIBABA_CLOUD_ECS_METADATA_DISABLED")).then(|| Base::Machine {
            role: role.or_else(|| self.get("ALIBABA_CLOUD_ECS_METADATA")),
            allow_imdsv1: !self.is_on("ALIBABA_CLOUD_IMDSV1_DISABLED"),
        })
    }

    fn role(self) -> Option<Role> {
        let arn = self.get("ALIBABA_CLOUD_ROLE_ARN")?;
        Some(Role::new(arn, self.get("ALIBABA_CLOUD_ROLE_SESSION_NAME")))
    }

    fn key(self) -> Result<Option<Key>, NoCredentials> {
        let id = self.get("ALIBABA_CLOUD_ACCESS_KEY_ID");
        match (id, self.get("ALIBABA_CLOUD_ACCESS_KEY_SECRET")) {
            (None, None) => Ok(None),
            (Some(id), Some(secret)) => Ok(Some(Key {
                id,
                secret,
                security_token: self.get("ALIBABA_CLOUD_SECURITY_TOKEN"),
                expires_at: None,
            })),
            _ => Err(NoCredentials(
                "incomplete access key: ALIBABA_CLOUD_ACCESS_KEY_ID and ALIBABA_CLOUD_ACCESS_KEY_SECRET must be set together".into(),
            )),
        }
    }

    fn service_account(self) -> Result<Option<Oidc>, NoCredentials> {
        let provider = self.get("ALIBABA_CLOUD_OIDC_PROVIDER_ARN");
        let token_file = self.get("ALIBABA_CLOUD_OIDC_TOKEN_FILE");
        match (provider, token_file, self.role()) {
            (None, None, _) => Ok(None),
            (Some(provider), Some(token_file), Some(role)) => Ok(Some(Oidc {
                role,
                provider,
                token_file,
            })),
            _ => Err(NoCredentials(
                "incomplete RRSA credentials: ALIBABA_CLOUD_ROLE_ARN, ALIBABA_CLOUD_OIDC_PROVIDER_ARN and \
                 ALIBABA_CLOUD_OIDC_TOKEN_FILE must be set together".into(),
            )),
        }
    }

    fn machine_or_uri(self) -> Result<Source, NoCredentials> {
        let parse = |text: String| {
            CredentialsUri::parse(&text).map(Base::Uri).ok_or_else(|| {
                NoCredentials("ALIBABA_CLOUD_CREDENTIALS_URI is invalid; set it to a URL such as http://127.0.0.1:8080/key".into())
            })
        };
        let uri = self.get("ALIBABA_CLOUD_CREDENTIALS_URI");
        let uri = uri.map(parse).transpose()?;
        let mut bases = self.machine(None).into_iter().chain(uri);
        let base = bases.next().ok_or_else(|| {
            NoCredentials(
                "no credentials: set ALIBABA_CLOUD_ACCESS_KEY_ID and ALIBABA_CLOUD_ACCESS_KEY_SECRET, or unset \
                 ALIBABA_CLOUD_ECS_METADATA_DISABLED to use the instance's RAM role".into(),
            )
        })?;
        Ok(Source {
            fallback: bases.next(),
            ..base.into()
        })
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
        assert_eq!(assumed.roles[0].session, "berth");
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
            role: Role::new("acs:r".into(), Some("s".into())),
            provider: "acs:p".into(),
            token_file: "/t".into(),
        };
        let found = source(&ALL).unwrap();
        assert_eq!(found, Base::ServiceAccount(oidc).into());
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
