//! Puts files into the program, so that it has them where there is no network: the pages of `docs/errors` for `peer explain`, and the
//! web page.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::{env, fs};

fn main() {
    embed("docs/errors", "error_pages.rs", |name| {
        name.strip_suffix(".md").filter(|code| code.starts_with("PEER"))
    });
    embed("src/page", "page_files.rs", |name| {
        (!name.starts_with('.') && !name.contains("/.")).then_some(name)
    });
}

/// Writes `output`, a list of keys and texts of the files below `folder`. A file without a key is left out.
fn embed(folder: &str, output: &str, key_of: fn(&str) -> Option<&str>) {
    let folder = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").expect("cargo says where the package is")).join(folder);
    println!("cargo::rerun-if-changed={}", folder.display());
    let mut files = files_below(&folder);
    files.sort();
    let mut list = String::from("&[\n");
    for file in files {
        let name = file.strip_prefix(&folder).expect("it was found there");
        if let Some(key) = name.to_str().and_then(key_of) {
            writeln!(list, "    ({key:?}, include_str!({file:?})),").expect("a string takes any text");
        }
    }
    list.push_str("]\n");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo says where the output goes"));
    fs::write(out.join(output), list).expect("the output folder can be written");
}

fn files_below(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).expect("the folder is part of the package");
    let paths = entries.map(|entry| entry.expect("a folder that can be read").path());
    paths
        .flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] })
        .collect()
}
