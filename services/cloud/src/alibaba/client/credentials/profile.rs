//! Reads credentials from a profile in the `aliyun` command's `~/.aliyun/config.json`, or in the
//! SDKs' `~/.alibabacloud/credentials`.
//!
//! The SDKs skip a profile that they cannot use. Berth refuses it, because the next source of
//! credentials may belong to another account.

use super::{Base, Key, NoCredentials, Oidc, Role, Source, Variables, read_small_file};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::io::ErrorKind;

/// The longest chain of profiles that name each other in `source_profile`. It stops endless loops.
const CHAIN_MAX: usize = 8;

/// The profiles in one file.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Profiles {
    /// The profile that is used if `ALIBABA_CLOUD_PROFILE` is not set.
    current: String,
    profiles: Vec<Profile>,
}

/// One profile. The aliases are the names in the SDKs' file.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Profile {
    name: String,
    #[serde(alias = "type")]
    mode: Mode,
    access_key_id: String,
    access_key_secret: String,
    #[serde(alias = "security_token")]
    sts_token: String,
    #[serde(alias = "role_name")]
    ram_role_name: String,
    #[serde(alias = "role_arn")]
    ram_role_arn: String,
    #[serde(alias = "role_session_name")]
    ram_session_name: String,
    policy: String,
    external_id: String,
    source_profile: String,
    oidc_provider_arn: String,
    #[serde(alias = "oidc_token_file_path")]
    oidc_token_file: String,
    credentials_uri: String,
}

/// How a profile obtains its credentials.
#[derive(Clone, Copy, Default, Deserialize)]
enum Mode {
    #[default]
    #[serde(rename = "AK", alias = "", alias = "access_key")]
    AccessKey,
    #[serde(alias = "sts")]
    StsToken,
    #[serde(alias = "ram_role_arn")]
    RamRoleArn,
    ChainableRamRoleArn,
    #[serde(alias = "ecs_ram_role")]
    EcsRamRole,
    #[serde(rename = "OIDC", alias = "oidc_role_arn")]
    Oidc,
    #[serde(rename = "CredentialsURI")]
    CredentialsUri,
    /// The user signs in with a browser, and the `aliyun` command saves a temporary key.
    #[serde(rename = "OAuth", alias = "CloudSSO")]
    SignIn,
    #[serde(other)]
    Unsupported,
}

/// One of the two files with profiles.
struct File {
    /// The variable that names the file.
    variable: &'static str,
    /// The file's default paths below the home directory.
    defaults: &'static [&'static str],
    parse: fn(&str) -> Result<Profiles, String>,
}

const CLI_FILE: File = File {
    variable: "ALIBABA_CLOUD_CONFIG_FILE",
    defaults: &[".aliyun/config.json"],
    parse: parse_json,
};

/// The SDK for Python adds an extension to this file's name, and the SDK for Go does not.
const SDK_FILE: File = File {
    variable: "ALIBABA_CLOUD_CREDENTIALS_FILE",
    defaults: &[".alibabacloud/credentials", ".alibabacloud/credentials.ini"],
    parse: parse_ini,
};

/// Returns the credentials of the selected profile, or `None` if no file has that profile.
pub(super) fn source(variables: Variables<'_>) -> Result<Option<Source>, NoCredentials> {
    let selected = variables.get("ALIBABA_CLOUD_PROFILE");
    let is_cli_enabled = !variables.is_on("ALIBABA_CLOUD_CLI_PROFILE_DISABLED");
    let files = is_cli_enabled.then_some(CLI_FILE).into_iter();
    for file in files.chain([SDK_FILE]) {
        let Some((path, text)) = file.read(variables)? else {
            continue;
        };
        let refuse = |reason: String| {
            NoCredentials(format!(
                "cannot use the credentials in {path}: {reason}; correct the file, choose another profile with \
                 ALIBABA_CLOUD_PROFILE, or set {}=/dev/null to skip the file",
                file.variable
            ))
        };
        if text.trim().is_empty() {
            continue;
        }
        let profiles = (file.parse)(text.trim_start_matches('\u{feff}')).map_err(refuse)?;
        let name = selected.as_ref().unwrap_or(&profiles.current);
        if let Some(profile) = profiles.find(name).filter(|profile| !profile.is_blank()) {
            let source = profiles.resolve(profile, variables, CHAIN_MAX);
            return source.map(Some).map_err(refuse);
        }
    }
    match selected {
        Some(name) => Err(NoCredentials(format!(
            "neither ~/.aliyun/config.json nor ~/.alibabacloud/credentials has credentials in a profile {name:?}; correct or \
             unset ALIBABA_CLOUD_PROFILE"
        ))),
        None => Ok(None),
    }
}

// === impl File ===

impl File {
    /// Returns the file's path and text. A default file is optional, and a service's user often may
    /// not read the home directory. But a file that the variable names must be readable.
    fn read(&self, variables: Variables<'_>) -> Result<Option<(String, String)>, NoCredentials> {
        let named = variables.get(self.variable);
        let is_optional = named.is_none();
        let home = variables.get("HOME").filter(|_| is_optional);
        let below_home = |path| Some(format!("{}/{path}", home.as_ref()?));
        let defaults = self.defaults.iter().filter_map(below_home);
        for path in named.into_iter().chain(defaults) {
            match read_small_file(&path) {
                Ok(text) => return Ok(Some((path, text))),
                Err(error) if is_optional && is_inaccessible(error.kind()) => {}
                Err(error) => {
                    return Err(NoCredentials(format!(
                        "cannot read {path}: {error}; correct the file, or name another in {}",
                        self.variable
                    )));
                }
            }
        }
        Ok(None)
    }
}

fn is_inaccessible(kind: ErrorKind) -> bool {
    matches!(
        kind,
        ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied
    )
}

/// Parses the `aliyun` command's file. The error omits the parser's message, which may quote a
/// secret.
fn parse_json(text: &str) -> Result<Profiles, String> {
    serde_json::from_str(text).map_err(|error| format!("line {} is invalid", error.line()))
}

/// Parses the SDKs' file, which has a `[name]` line and `key = value` lines for each profile.
fn parse_ini(text: &str) -> Result<Profiles, String> {
    let mut sections: Vec<Map<String, Value>> = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let line = line.split(['#', ';']).next().unwrap_or_default().trim();
        let header = line
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'));
        if let Some(name) = header {
            sections.push(Map::from_iter([("name".into(), name.trim().into())]));
        } else if let Some((key, value)) = line.split_once(['=', ':'])
            && let Some(section) = sections.last_mut()
        {
            let value = value.trim().trim_matches(['"', '\'']);
            section.insert(key.trim().to_lowercase(), value.into());
        } else if !line.is_empty() {
            return Err(format!("line {} is invalid", index + 1));
        }
    }
    let profiles = serde_json::from_value(sections.into()).map_err(|error| error.to_string())?;
    let current = "default".to_owned();
    Ok(Profiles { current, profiles })
}

// === impl Profiles ===

impl Profiles {
    fn find(&self, name: &str) -> Option<&Profile> {
        self.profiles.iter().find(|profile| profile.name == name)
    }

    /// Converts a profile into a source, following at most `links_left` source profiles.
    fn resolve(
        &self,
        profile: &Profile,
        variables: Variables<'_>,
        links_left: usize,
    ) -> Result<Source, String> {
        let name = &profile.name;
        let base = match profile.mode {
            Mode::AccessKey | Mode::StsToken => Base::Given(profile.key()?),
            Mode::SignIn => Base::Given(profile.key().map_err(|_| {
                format!("profile {name:?} has no saved key, so sign in with the `aliyun` command")
            })?),
            Mode::RamRoleArn => {
                let source = Source::from(Base::Given(profile.key()?));
                return Ok(source.assuming(Some(profile.role()?)));
            }
            Mode::ChainableRamRoleArn => {
                let parent = self.find(&profile.source_profile);
                let parent = parent.filter(|_| links_left > 0).ok_or_else(|| {
                    format!("the source_profile of profile {name:?} is missing, or forms a loop")
                })?;
                let source = self.resolve(parent, variables, links_left - 1)?;
                return Ok(source.assuming(Some(profile.role()?)));
            }
            Mode::EcsRamRole => variables.machine(non_empty(&profile.ram_role_name)).ok_or(
                "it needs the instance's role, but ALIBABA_CLOUD_ECS_METADATA_DISABLED is set",
            )?,
            Mode::Oidc => Base::ServiceAccount(Oidc {
                role: profile.role()?,
                provider: profile.required(&profile.oidc_provider_arn, "OIDC provider")?,
                token_file: profile.required(&profile.oidc_token_file, "OIDC token file")?,
            }),
            Mode::CredentialsUri => super::CredentialsUri::parse(&profile.credentials_uri)
                .map(Base::Uri)
                .ok_or_else(|| format!("profile {name:?} has no valid credentials_uri"))?,
            Mode::Unsupported => {
                return Err(format!(
                    "Berth does not support the mode of profile {name:?}"
                ));
            }
        };
        Ok(base.into())
    }
}

// === impl Profile ===

impl Profile {
    /// Returns true for the profile without a key that the `aliyun` command creates by default.
    fn is_blank(&self) -> bool {
        matches!(self.mode, Mode::AccessKey)
            && self.access_key_id.is_empty()
            && self.access_key_secret.is_empty()
    }

    fn key(&self) -> Result<Key, String> {
        // A profile that was changed to a permanent key may still contain its former token.
        let is_temporary = !matches!(self.mode, Mode::AccessKey);
        Ok(Key {
            id: self.required(&self.access_key_id, "access_key_id")?,
            secret: self.required(&self.access_key_secret, "access_key_secret")?,
            security_token: non_empty(&self.sts_token).filter(|_| is_temporary),
            expires_at: None,
        })
    }

    fn role(&self) -> Result<Role, String> {
        let arn = self.required(&self.ram_role_arn, "role ARN")?;
        Ok(Role {
            policy: non_empty(&self.policy),
            external_id: non_empty(&self.external_id),
            ..Role::new(arn, non_empty(&self.ram_session_name))
        })
    }

    fn required(&self, value: &str, description: &str) -> Result<String, String> {
        non_empty(value).ok_or_else(|| format!("profile {:?} has no {description}", self.name))
    }
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}
