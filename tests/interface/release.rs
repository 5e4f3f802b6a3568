//! The frozen interface of one release, and the comparison of this build with it.

use std::fs;
use std::path::{Path, PathBuf};

use itertools::Itertools;
use peer_schema::stable_hash::hex256;
use serde_json::Value;

use super::changelog::unannounced;
use super::facts::{Facts, breaks};

pub const RELEASES: &[Release] = &[Release {
    commit: "8b387bcb",
    digest: "f2f1b3f171d5d3d39f09d98014d85df54b16f3a6f5ec5bffc9dea444e6d5b67f",
}];

pub struct Release {
    commit: &'static str,
    /// The SHA-256 of the names and contents of its files.
    digest: &'static str,
}

impl Release {
    pub fn read(&self, file: &str) -> String {
        fs::read_to_string(self.folder().join(file)).expect(file)
    }

    pub fn json(&self, file: &str) -> Value {
        serde_json::from_str(&self.read(file)).expect(file)
    }

    /// Reads a file with one fact per line.
    pub fn facts(&self, file: &str) -> Facts {
        self.read(file).lines().map(str::to_owned).collect()
    }

    /// Returns the paths of the example jobs, such as `examples/archive.toml`, except those whose break is announced.
    pub fn examples(&self) -> Vec<String> {
        unannounced(&changelog(), self.files_in("examples/"))
    }

    /// Returns the breaks that the changelog does not announce.
    pub fn unannounced_breaks(&self, released: &Facts, current: &Facts) -> Vec<String> {
        assert!(!released.is_empty(), "{} has nothing to compare", self.commit);
        unannounced(&changelog(), breaks(released, current))
    }

    pub fn assert_kept(&self, released: &Facts, current: &Facts) {
        let breaks = self.unannounced_breaks(released, current);
        assert!(
            breaks.is_empty(),
            "this build breaks the interface of {}. If that is deliberate, complete this entry in CHANGELOG.md:\n\
             - **Breaks** `{}`. **Gain:** … **Upgrade:** …",
            self.commit,
            breaks.join("`,\n  `")
        );
    }

    fn folder(&self) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/released/{}/interface", self.commit))
    }

    fn files_in(&self, prefix: &str) -> Vec<String> {
        let paths = fs::read_dir(self.folder().join(prefix))
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let files = paths.filter(|path| path.is_file());
        let names = files.map(|path| format!("{prefix}{}", path.file_name().unwrap().display()));
        names.sorted().collect()
    }
}

/// Compares the facts of this build with those that each release has in `file`.
pub fn assert_all_keep(file: &str, current: &Facts) {
    save_for_next_release(file, current);
    for release in RELEASES {
        release.assert_kept(&release.facts(file), current);
    }
}

/// Checks that `holds` is still true of every line that a release has in `file`. It returns the reason if it is not.
pub fn assert_all_lines_hold(file: &str, holds: impl Fn(&str) -> Result<(), String>) {
    for release in RELEASES {
        let released = release.facts(file);
        let mut current = released.clone();
        current.retain(|line| holds(line).inspect_err(|reason| eprintln!("{line}: {reason}")).is_ok());
        save_for_next_release(file, &current);
        release.assert_kept(&released, &current);
    }
}

pub fn save_for_next_release(file: &str, facts: &Facts) {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("interface");
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join(file), facts.iter().join("\n") + "\n").unwrap();
}

fn changelog() -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("CHANGELOG.md")).unwrap()
}

#[test]
fn frozen_files_are_unchanged() {
    for release in RELEASES {
        let files = [release.files_in(""), release.files_in("examples/")].concat();
        let content = files.iter().map(|file| format!("{file}\0{}\0", release.read(file))).join("");
        assert_eq!(
            hex256(content.as_bytes()),
            release.digest,
            "restore {}; a deliberate break belongs in CHANGELOG.md",
            release.folder().display()
        );
    }
}
