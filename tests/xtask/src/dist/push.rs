//! The image's name, and the commands that take its archive to a registry.

use std::fmt;
use std::io;
use std::path::Path;
use std::process::Command;

use crate::error::{Error, Result};

const EXAMPLE: &str = "registry.example.org/berth";

#[derive(Debug)]
pub struct ImageName {
    pub repository: String,
    pub tag: String,
}

impl ImageName {
    /// Docker refuses an archive whose image has no tag.
    pub fn new(name: &str, default_tag: &str) -> Self {
        // A colon before a slash belongs to the registry's port.
        let tagged = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
        let (repository, tag) = tagged.unwrap_or((name, default_tag));
        Self {
            repository: repository.to_owned(),
            tag: tag.to_owned(),
        }
    }

    fn is_local(&self) -> bool {
        self.repository.starts_with("localhost/") || !self.repository.contains('/')
    }

    fn charts(&self) -> String {
        format!("oci://{}/charts", self.repository)
    }

    /// Fails for what would stop [`Self::push`] only after the build.
    pub fn check_push(&self) -> Result<()> {
        if self.is_local() {
            return Err(Error::new(format!(
                "--push needs a registry; add --image {EXAMPLE}, with your own"
            )));
        }
        for program in ["skopeo", "helm"] {
            let found = Command::new(program).arg("--help").output();
            found.map_err(|error| {
                Error::system(format!("--push runs {program}; install it"), &error)
            })?;
        }
        Ok(())
    }

    /// The image goes first, so that no published chart lacks it.
    pub fn push(&self, image: &Path, chart: &Path) -> Result<()> {
        let source = format!("oci-archive:{}", image.display());
        run(Command::new("skopeo").args(["copy", "--all", &source, &format!("docker://{self}")]))?;
        run(Command::new("helm")
            .arg("push")
            .arg(chart)
            .arg(self.charts()))
    }

    pub fn install_command(&self) -> String {
        format!(
            "helm install berth {}/berth --namespace berth --create-namespace",
            self.charts()
        )
    }

    /// What to do with the archive. Docker and Podman would push only one of several architectures.
    pub fn instructions(&self, archive: &Path, architecture_count: usize) -> String {
        let archive = quoted(&archive.to_string_lossy());
        let tag = &self.tag;
        let is_local = self.is_local();
        let repository = if is_local { EXAMPLE } else { &self.repository };
        let mut text = String::from("To push the image");
        if is_local {
            text += ", with your registry in place of registry.example.org";
        }
        if architecture_count > 1 {
            text += &format!(
                ":\n  skopeo copy --all oci-archive:{archive} docker://{repository}:{tag}\n"
            );
        } else {
            text +=
                &format!(" (podman takes the same arguments):\n  docker load --input {archive}\n");
            if is_local {
                text += &format!("  docker tag {self} {repository}:{tag}\n");
            }
            text += &format!("  docker push {repository}:{tag}\n");
        }
        format!(
            "{text}Then give Helm: --set-string image.repository={repository},image.tag={tag}\n\n\
             Without a registry, copy the archive to each node, and run there:\n  \
             ctr --namespace k8s.io images import {archive}\n\
             Then give Helm: --set-string image.repository={},image.tag={tag}",
            self.repository
        )
    }
}

impl fmt::Display for ImageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.repository, self.tag)
    }
}

fn run(command: &mut Command) -> Result<()> {
    let program = command.get_program().display().to_string();
    let status = command.stdout(io::stderr()).status();
    let status = status.map_err(|error| Error::system(format!("cannot run {program}"), &error))?;
    if !status.success() {
        return Err(Error::new(format!(
            "{program} could not push; see above, check the registry's name and your login, and run the command again"
        )));
    }
    Ok(())
}

/// The text as one word of a shell.
fn quoted(text: &str) -> String {
    if text
        .chars()
        .all(|item| item.is_alphanumeric() || "/._-".contains(item))
    {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
