use super::read;
use std::fs;
use std::io::Read;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

/// As the plugin and libcni write them.
fn written() -> (tempfile::TempDir, PathBuf) {
    let folder = tempfile::tempdir().expect("a folder");
    let network = folder.path().join("networks/pods");
    fs::create_dir_all(&network).expect("a folder");
    fs::create_dir_all(folder.path().join("results")).expect("a folder");
    for (name, text) in [
        ("10.0.3.7", "aaa\r\neth0"),
        ("fd00:3::7", "aaa\r\neth0"),
        ("10.0.3.8", "bbb"),
        ("last_reserved_ip.0", "10.0.3.8"),
        ("lock", ""),
    ] {
        fs::write(network.join(name), text).expect("written");
    }
    let cached = r#"{"kind":"cniCacheV1","cniArgs":[["IgnoreUnknown","1"],["K8S_POD_NAMESPACE","shop"],["K8S_POD_NAME","web-0"]]}"#;
    fs::write(folder.path().join("results/pods-aaa-eth0"), cached).expect("written");
    (folder, network)
}

/// Promise: an interface's addresses are together, its pod is known if the runtime's cache knows it, and other files are left alone.
#[test]
fn files_are_read_as_the_plugin_writes_them() {
    let (_folder, network) = written();
    let found = read(&network, None).expect("readable");
    let [both, one] = found.as_slice() else {
        panic!("{} attachments", found.len())
    };
    assert_eq!(both.addresses, ["10.0.3.7", "fd00:3::7"]);
    assert_eq!(
        (both.network.as_str(), both.pod_name().as_deref()),
        ("pods", Some("shop/web-0"))
    );
    assert_eq!(
        (one.container_id.as_str(), one.interface.as_str()),
        ("bbb", "eth0")
    );
    assert!(found.iter().all(|attachment| attachment.gone.is_none()));
    assert_eq!(
        read(&network, Some("new")).expect("readable")[0].network,
        "new"
    );
}

/// Promise: what is older than the machine's start is left over; the folder above is refused with the networks' names.
#[test]
fn what_is_left_over_is_known() {
    let (_folder, network) = written();
    let old = SystemTime::UNIX_EPOCH + Duration::from_secs(1);
    let file = fs::File::options()
        .write(true)
        .open(network.join("10.0.3.8"));
    file.expect("there").set_modified(old).expect("set");
    let found = read(&network, None).expect("readable");
    assert!(found[0].gone.is_none() && found[1].gone.is_some());
    let above = network.parent().expect("a folder");
    let refused = read(above, None).err().expect("no addresses").to_string();
    assert!(refused.contains("pods"), "{refused}");
}

/// Promise: a container with a process is running, even if no network namespace shows its address.
/// Once the process has ended, it is gone (control).
#[test]
fn a_sandboxed_container_is_not_left_over() {
    let (_folder, network) = written();
    let id = format!("{:064x}", std::process::id());
    let path = network.join("192.0.2.9");
    fs::write(&path, &id).expect("written");
    let file = fs::File::options().write(true).open(path).expect("there");
    file.set_modified(SystemTime::UNIX_EPOCH).expect("set");
    let is_gone = || read(&network, None).expect("readable")[0].gone.is_some();
    let mut shim = Command::new("sh")
        .args(["-c", "echo; read line", &id])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("it runs");
    let mut output = shim.stdout.take().expect("a pipe");
    output.read_exact(&mut [0]).expect("it has started");
    let was_gone = is_gone();
    // Waiting closes the shell's input, which ends it.
    shim.wait().expect("it ends");
    assert!(!was_gone && is_gone());
}

/// Promise: a directory of other files is refused, and not taken for a network without pods.
#[test]
fn another_directory_is_refused() {
    let (folder, _) = written();
    let refused = read(&folder.path().join("results"), None).err();
    assert!(
        refused
            .expect("refused")
            .to_string()
            .contains("none of host-local's files")
    );
}
