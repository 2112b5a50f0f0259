//! The folder of the page and of the other files of a run.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Context;

/// The extensions of the files that are kept from a cluster's folder.
const KEPT: [&str; 4] = ["jsonl", "log", "toml", "json"];

/// The folder of one run.
#[derive(Clone, Debug)]
pub struct Folder {
    page: PathBuf,
}

/// Whether history, events and logs are stored beside the page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keeps {
    /// All of these files are stored.
    Everything,
    /// Only the page is stored.
    ThePage,
}

impl Folder {
    /// `faults/<time>-<seed>/report.html` in the target folder of this build.
    ///
    /// # Errors
    /// If the system does not know the path of the program.
    pub fn of_run(seed: u64) -> anyhow::Result<Self> {
        let me = std::env::current_exe()?;
        // The program is target/debug/brama-faults, or a test in target/debug/build/CRATE/HASH/out.
        let profile = (me.ancestors().skip(1).take(5))
            .find(|folder| folder.ends_with("debug") || folder.ends_with("release"));
        let target = (profile.unwrap_or(&me).parent()).context("the program is not in a target folder")?;
        let time = began().replace([':', '-'], "").replace('T', "-").replace('Z', "");
        let page = target
            .join("faults")
            .join(format!("{time}-{seed}"))
            .join("report.html");
        Ok(Self { page })
    }

    /// Uses this file as the page.
    pub fn with_page(page: PathBuf) -> Self {
        Self { page }
    }

    /// The path of the page.
    pub fn page(&self) -> &Path {
        &self.page
    }

    /// Copies the histories, logs and configurations of a cluster's folder to the folder of the
    /// page, but not the data of the nodes. Returns the description and the path of each file for
    /// [`Report::files`](super::Report::files).
    ///
    /// # Errors
    /// If a file cannot be copied.
    pub fn take(&self, from: &Path, keeps: Keeps) -> anyhow::Result<Vec<(String, String)>> {
        let mut files = Vec::new();
        if keeps == Keeps::Everything {
            let beside = self.page.parent().unwrap_or(Path::new("."));
            self.take_from(from, beside, "", &mut files)?;
            files.sort();
        }
        Ok(files)
    }

    fn take_from(
        &self,
        from: &Path,
        to: &Path,
        prefix: &str,
        files: &mut Vec<(String, String)>,
    ) -> anyhow::Result<()> {
        for entry in std::fs::read_dir(from).with_context(|| format!("cannot read {}", from.display()))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let path = format!("{prefix}{name}");
            let kind = entry.file_type()?;
            // Includes the folders of nodes, but not their subfolders, which contain data.
            if kind.is_dir() && prefix.is_empty() {
                self.take_from(&entry.path(), &to.join(&name), &format!("{name}/"), files)?;
            } else if kind.is_file() && KEPT.iter().any(|end| name.ends_with(&format!(".{end}"))) {
                std::fs::create_dir_all(to)?;
                std::fs::copy(entry.path(), to.join(&name))
                    .with_context(|| format!("cannot copy {}", entry.path().display()))?;
                files.push((what(&name), path));
            }
        }
        Ok(())
    }
}

/// The current time in RFC 3339 format.
pub(crate) fn began() -> String {
    humantime::format_rfc3339_seconds(SystemTime::now()).to_string()
}

fn what(name: &str) -> String {
    match name {
        "history.jsonl" => "all operations with start, end and result",
        "events.jsonl" => "all events with their first arrival",
        "faults.jsonl" => "all faults",
        _ if name.ends_with(".log") => "log of the node",
        _ if name.ends_with(".toml") => "configuration of the node",
        _ => "other data of the run",
    }
    .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn histories_and_logs_are_taken_and_data_is_not() {
        let cluster = tempfile::tempdir().unwrap();
        let node = cluster.path().join("node1");
        std::fs::create_dir_all(node.join("data")).unwrap();
        for (file, text) in [
            ("history.jsonl", "{}"),
            ("node1/node.log", "started"),
            ("node1/data/vote.json", "1"),
        ] {
            std::fs::write(cluster.path().join(file), text).unwrap();
        }
        let place = tempfile::tempdir().unwrap();
        let folder = Folder::with_page(place.path().join("run/report.html"));
        assert!(folder.take(cluster.path(), Keeps::ThePage).unwrap().is_empty());
        let files = folder.take(cluster.path(), Keeps::Everything).unwrap();
        let paths: Vec<_> = files.iter().map(|(_, path)| path.as_str()).collect();
        assert_eq!(paths.len(), 2, "{paths:?}");
        for path in ["history.jsonl", "node1/node.log"] {
            assert!(paths.contains(&path), "{paths:?}");
            assert!(place.path().join("run").join(path).is_file(), "{path}");
        }
    }

    #[test]
    fn a_run_has_its_own_folder_in_the_target_folder() {
        let page = Folder::of_run(42).unwrap();
        let text = page.page().display().to_string();
        assert!(
            text.ends_with("-42/report.html") && text.contains("/faults/2"),
            "{text}"
        );
        assert!(!text.contains("/debug/"), "{text}");
    }
}
