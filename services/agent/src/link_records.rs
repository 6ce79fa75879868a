//! One JSON file for each attachment, in a folder for each boot.
//!
//! The files have to outlive the agent but not the kernel, so nobody waits for the disk.

use std::path::{Path, PathBuf};
use std::{fs, io};

use berth_datapath::{Attachment, Owner};

#[derive(Debug)]
pub struct Records {
    folder: PathBuf,
}

impl Records {
    /// With the attachments of this boot. It deletes those of other boots.
    pub fn open(root: &Path, boot_id: &str) -> io::Result<(Self, Vec<Attachment>)> {
        let folder = root.join(boot_id);
        let mut found = Vec::new();
        if root.exists() {
            fs::create_dir_all(&folder)?;
            entries(root)?
                .iter()
                .filter(|boot| **boot != folder && boot.is_dir())
                .try_for_each(fs::remove_dir_all)?;
            for path in entries(&folder)?
                .iter()
                .filter(|path| path.extension() == Some("json".as_ref()))
            {
                match serde_json::from_slice(&fs::read(path)?) {
                    Ok(attachment) => found.push(attachment),
                    Err(reason) => {
                        tracing::warn!(file = %path.display(), %reason, "this pod's link will not be repaired; delete the pod")
                    }
                }
            }
        }
        Ok((Self { folder }, found))
    }

    /// Whether this agent has ever made a link.
    pub fn exist(&self) -> bool {
        self.folder.exists()
    }

    fn path(&self, owner: &Owner) -> PathBuf {
        self.folder
            .join(format!("{}:{}.json", owner.container_id, owner.interface))
    }
}

impl berth_datapath::Records for Records {
    fn write(&self, attachment: &Attachment) -> io::Result<()> {
        let fresh = self.folder.join("new");
        fs::create_dir_all(&self.folder)?;
        fs::write(&fresh, serde_json::to_vec(attachment)?)?;
        fs::rename(&fresh, self.path(&attachment.request.owner))
    }

    fn remove(&self, owner: &Owner) -> io::Result<()> {
        match fs::remove_file(self.path(owner)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}

fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(folder)?
        .map(|entry| Ok(entry?.path()))
        .collect()
}
