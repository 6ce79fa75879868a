//! Creates the Unix socket for the CNI plugin, and accepts connections only from root and the
//! agent's own user.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};

use tokio::net::{UnixListener, UnixStream};
use tokio_stream::Stream;
use tracing::warn;

/// The socket's file mode, which lets only the agent's own user and root connect.
const MODE: u32 = 0o600;
const ROOT: u32 = 0;

/// Listens on a Unix socket at `path`. A socket left by a dead agent is replaced atomically, so the
/// plugin never finds the path missing. Fails if the path is not a socket, or if another agent is
/// listening on it.
pub async fn listen(path: &Path) -> io::Result<UnixListener> {
    check(path).await?;
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    let mut temporary = PathBuf::from(path).into_os_string();
    temporary.push(".new");
    let temporary = PathBuf::from(temporary);
    if fs::symlink_metadata(&temporary).is_ok() {
        fs::remove_file(&temporary)?;
    }
    let listener = UnixListener::bind(&temporary)?;
    // Set the mode while the socket still has its temporary name, so that no client connects before
    // the permissions are in place.
    fs::set_permissions(&temporary, Permissions::from_mode(MODE))?;
    fs::rename(&temporary, path)?;
    Ok(listener)
}

async fn check(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
        Ok(found) if !found.file_type().is_socket() => {
            return Err(io::Error::other(
                "the path exists and is not a socket; remove it, or change --socket",
            ));
        }
        Ok(_) => {}
    }
    match UnixStream::connect(path).await {
        Ok(_) => Err(io::Error::new(
            io::ErrorKind::AddrInUse,
            "another agent is already listening on this socket; stop that agent first",
        )),
        Err(_) => Ok(()),
    }
}

/// Returns the stream of accepted connections from root or the agent's own user. Any other
/// connection is logged and closed without a reply.
pub fn callers(listener: UnixListener) -> impl Stream<Item = io::Result<UnixStream>> {
    let own = rustix::process::geteuid().as_raw();
    let accepted = tokio_stream::wrappers::UnixListenerStream::new(listener);
    tokio_stream::StreamExt::filter(accepted, move |connection| {
        match connection {
        Ok(stream) => stream.peer_cred().is_ok_and(|peer| {
            let is_allowed = may_connect(peer.uid(), own);
            if !is_allowed {
                warn!(
                    uid = peer.uid(),
                    pid = peer.pid(),
                    "rejected a connection: only root and the agent's user may use its socket; run the caller as root, or ignore this if \
                     it should not have access"
                );
            }
            is_allowed
        }),
        Err(_) => true,
    }
    })
}

fn may_connect(uid: u32, own: u32) -> bool {
    uid == ROOT || uid == own
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use tempfile::TempDir;
    use tokio::net::UnixStream;

    use super::{listen, may_connect};

    /// Promise: root and the agent's own user may ask, nobody else.
    #[test]
    fn few_may_ask() {
        assert!(may_connect(0, 990) && may_connect(990, 990));
        assert!(!may_connect(1000, 990) && !may_connect(1000, 0));
    }

    /// Promise: a dead agent's socket is replaced, a living one's never, and neither is a file that is no socket.
    #[tokio::test]
    async fn only_a_dead_socket_is_replaced() {
        let folder = TempDir::with_prefix("berth-socket-").expect("a folder");
        let path = folder.path().join("run/agent.sock");
        let first = listen(&path).await.expect("nothing is there");
        let mode = fs::metadata(&path)
            .expect("the socket")
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
        let refused = listen(&path).await.expect_err("somebody listens");
        assert!(refused.to_string().contains("another agent"), "{refused}");
        drop(first);
        let _second = listen(&path).await.expect("the old one is dead");
        UnixStream::connect(&path).await.expect("it listens");
        let file = folder.path().join("file");
        fs::write(&file, "precious").expect("a file");
        assert!(listen(&file).await.is_err());
        assert_eq!(fs::read(&file).expect("it is there"), b"precious");
    }
}
