//! Credentials from the files of the `aliyun` command and of the SDKs.

use crate::credentials::{key, signers};
use crate::server::{Answer, serve};
use crate::{called, client, endpoints, lookup};
use berth_cloud::alibaba::client::{Base, Source};
use tempfile::TempDir;

const CLI_FILE: &str = r#"{"current": "work", "meta_path": "", "profiles": [
    {"name": "default", "mode": "AK", "access_key_id": "", "access_key_secret": ""},
    {"name": "work", "mode": "AK", "access_key_id": "cli-key", "access_key_secret": "hidden"},
    {"name": "machine", "mode": "EcsRamRole", "ram_role_name": "named"},
    {"name": "role", "mode": "RamRoleArn", "access_key_id": "role-key",
     "access_key_secret": "hidden", "ram_role_arn": "first", "expired_seconds": 900},
    {"name": "chained", "mode": "ChainableRamRoleArn", "source_profile": "role",
     "ram_role_arn": "second", "external_id": "partner", "policy": "narrow"},
    {"name": "loop", "mode": "ChainableRamRoleArn", "source_profile": "loop"},
    {"name": "half", "mode": "AK", "access_key_secret": "hidden"},
    {"name": "program", "mode": "External", "process_command": "true"}]}"#;

const SDK_FILE: &str = "\
# A comment
[default]
type = access_key   # another comment
access_key_id=sdk-key
access_key_secret = hidden\r
";

fn home(files: &[(&str, &str)]) -> TempDir {
    let home = tempfile::tempdir().expect("a folder");
    for (name, text) in files {
        let path = home.path().join(name);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("created");
        std::fs::write(path, text).expect("written");
    }
    home
}

/// Describes the source that is found with this home directory and these variables, or the refusal.
fn found(home: &TempDir, more: &[(&'static str, &str)]) -> String {
    let mut variables = vec![("HOME", home.path().display().to_string())];
    variables.extend(more.iter().map(|(name, value)| (*name, value.to_string())));
    match Source::from_environment(&lookup(&variables)).map(|source| source.base) {
        Ok(Base::Given(key)) => key.id,
        Ok(Base::Machine { role, .. }) => format!("machine {}", role.unwrap_or_default()),
        Ok(other) => format!("{other:?}"),
        Err(refusal) => refusal.to_string(),
    }
}

/// Promise: the sources have the SDKs' order: variables, the `aliyun` command's profile, the SDKs'
/// profile, and the machine's role.
#[test]
fn sources_have_the_order_of_the_sdks() {
    let both = home(&[
        (".aliyun/config.json", CLI_FILE),
        (".alibabacloud/credentials", SDK_FILE),
    ]);
    let key = [
        ("ALIBABA_CLOUD_ACCESS_KEY_ID", "given"),
        ("ALIBABA_CLOUD_ACCESS_KEY_SECRET", "hidden"),
    ];
    let profile = |name| [("ALIBABA_CLOUD_PROFILE", name)];
    let without_cli = ("ALIBABA_CLOUD_CLI_PROFILE_DISABLED", "TRUE");
    let without_sdk = ("ALIBABA_CLOUD_CREDENTIALS_FILE", "/dev/null");
    assert_eq!(found(&both, &key), "given");
    assert_eq!(found(&both, &[]), "cli-key");
    assert_eq!(found(&both, &profile("machine")), "machine named");
    assert_eq!(found(&both, &profile("default")), "sdk-key");
    assert_eq!(found(&both, &[without_cli]), "sdk-key");
    assert_eq!(found(&both, &[without_cli, without_sdk]), "machine ");
    assert_eq!(found(&home(&[]), &[]), "machine ");
}

/// Promise: a profile that cannot be used is refused without showing its secret, instead of being
/// replaced by the machine's role. The advice to skip the file works.
#[test]
fn an_unusable_profile_is_refused() {
    let valid = home(&[(".aliyun/config.json", CLI_FILE)]);
    for name in ["loop", "half", "program", "typo"] {
        let refusal = found(&valid, &[("ALIBABA_CLOUD_PROFILE", name)]);
        assert!(refusal.contains(&format!("profile {name:?}")), "{refusal}");
        assert!(!refusal.contains("hidden"), "{refusal}");
    }
    let missing = valid.path().join("missing").display().to_string();
    let refusal = found(&valid, &[("ALIBABA_CLOUD_CONFIG_FILE", &missing)]);
    assert!(refusal.starts_with("cannot read"), "{refusal}");
    let broken = home(&[(".aliyun/config.json", r#"{"profiles": "hidden"}"#)]);
    let refusal = found(&broken, &[]);
    assert!(refusal.contains("ALIBABA_CLOUD_CONFIG_FILE=/dev/null") && !refusal.contains("hidden"));
    let skipping = [("ALIBABA_CLOUD_CONFIG_FILE", "/dev/null")];
    assert_eq!(found(&broken, &skipping), "machine ");
}

/// Promise: the roles of chained profiles are assumed in turn, with their policy and external ID.
#[tokio::test]
async fn chained_roles_are_assumed_in_turn() {
    let (endpoint, heard) = serve(|head| {
        let key = key(1 + usize::from(head.contains("RoleArn=second")), 0);
        let body = format!(r#"{{"Credentials":{key},"Instances":{{}}}}"#);
        Answer::Says(200, body)
    });
    let home = home(&[(".aliyun/config.json", CLI_FILE)]);
    let mut variables = endpoints(&endpoint).to_vec();
    variables.push(("HOME", home.path().display().to_string()));
    variables.push(("ALIBABA_CLOUD_PROFILE", "chained".to_owned()));
    called(&client(&variables)).await.unwrap();
    let heads = heard.heads();
    assert_eq!(signers(&heads), ["role-key", "key-1", "key-2"]);
    assert!(heads[1].contains("ExternalId=partner&Policy=narrow"));
}
