//! The code checks itself: layers, headers and banned calls, held as data.
//!
//! A rule that only stands in a document rots. A line that breaks one fails here with file, line and rule.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};

/// Folder under `src/` and the folders it may import from the crate (docs/ARCHITECTURE.md). A folder in a folder may have its own line.
const LAYERS: &[(&str, &str)] = &[
    ("core", "core"),
    ("wire", "core wire"),
    ("config", "core config"),
    ("dtle", "core config dtle"),
    ("telemetry", "core telemetry"),
    ("mysql", "core config telemetry timer wire transport store flow mysql"),
    ("kafka", "core timer mysql flow kafka"),
    ("transport", "core wire config telemetry flow transport"),
    ("store", "core wire config telemetry store"),
    ("gossip", "core wire config telemetry timer transport gossip"),
    ("flow", "core wire config telemetry timer transport store gossip flow"),
    (
        "actors",
        "core wire config telemetry timer mysql transport store gossip flow kafka actors",
    ),
    ("alerting", "core config telemetry actors alerting"),
    ("commands", "core config telemetry dtle actors alerting commands"),
    ("api", "core config telemetry dtle actors commands api"),
    (
        "node",
        "core wire config telemetry mysql transport store gossip actors alerting commands api node",
    ),
    ("fuzzing", "core wire config mysql kafka fuzzing"),
    ("cli", "core config dtle telemetry mysql transport commands api node cli"),
];

/// What pure code must not name: IO, clocks, randomness, logs, async.
const BANNED_IN_CORE: &[&str] = &[
    "std::fs",
    "std::net",
    "std::io",
    "std::thread",
    "std::time::Instant",
    "Instant::now",
    "SystemTime",
    "rand::",
    "tracing::",
    "tokio",
    "async fn",
    ".await",
    "Mutex",
    "println!",
    "mysql_async",
    "quinn",
    "ractor",
];

/// What no file may name.
const BANNED_EVERYWHERE: &[&str] = &[
    "todo!(",
    "unimplemented!(",
    "dbg!(",
    "FIXME",
    "TODO",
    "#[ignore",
    "mem::forget",
    "unbounded_channel",
];

/// Crates that one folder alone may name.
const OWNED_CRATES: &[(&str, &[&str])] = &[
    ("chitchat::", &["gossip"]),
    ("hcl_edit::", &["dtle"]),
    ("krafka::", &["kafka"]),
    ("redb::", &["store"]),
    ("quinn::", &["transport"]),
    ("axum::", &["api", "commands"]),
    ("mysql_common::", &["mysql"]),
    ("mysql_async::", &["mysql"]),
    ("lz4_flex::", &["wire"]),
    ("bincode::", &["wire"]),
    ("ractor::", &["actors", "node"]),
    ("clap::", &["api", "cli", "commands", "node"]),
    ("hyper::", &["api", "cli"]),
    ("nix::", &["alerting", "api", "cli", "mysql", "node"]),
    ("ureq::", &["alerting", "transport"]),
];

struct Source {
    /// Path below `src/`, with `/`.
    path: String,
    text: String,
    /// Lines before the tests.
    code: Vec<String>,
}

impl Source {
    fn folder(&self) -> &str {
        self.path.split('/').next().unwrap().trim_end_matches(".rs")
    }
}

fn collect(folder: &Path, into: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect(&path, into);
        } else if path.extension().is_some_and(|e| e == "rs") {
            into.push(path);
        }
    }
}

fn sources() -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut paths = Vec::new();
    collect(&root, &mut paths);
    paths.sort();
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).unwrap();
        let code = text
            .lines()
            .take_while(|line| !line.starts_with("#[cfg(test)]"))
            .map(str::to_owned)
            .collect();
        let path = path.strip_prefix(&root).unwrap().to_string_lossy().replace('\\', "/");
        Source { path, text, code }
    };
    paths.into_iter().map(read).collect()
}

fn without_comment(line: &str) -> &str {
    line.split("//").next().unwrap()
}

fn assert_clean(rule: &str, breaches: &[String]) {
    assert!(breaches.is_empty(), "{rule}:\n  {}", breaches.join("\n  "));
}

/// One breach per code line on which `find` names something.
fn violations_in(sources: &[Source], find: impl Fn(&Source, &str) -> Vec<String>) -> Vec<String> {
    let mut breaches = Vec::new();
    for source in sources {
        for (at, line) in source.code.iter().enumerate() {
            for breach in find(source, without_comment(line)) {
                breaches.push(format!("src/{}:{}: {breach}", source.path, at + 1));
            }
        }
    }
    breaches
}

fn files_matching(are_breaches: impl Fn(&Source) -> bool) -> Vec<String> {
    let sources = sources();
    let found = sources.iter().filter(|source| are_breaches(source));
    found.map(|source| format!("src/{}", source.path)).collect()
}

/// Those of these words that stand in the line.
fn named(line: &str, words: &[&str]) -> Vec<String> {
    let found = words.iter().filter(|word| line.contains(**word));
    found.map(|word| format!("`{word}`")).collect()
}

/// Folders named as `crate::folder` in one line.
fn imports(line: &str) -> Vec<&str> {
    let name = |at: usize| {
        let rest = &line[at + "crate::".len()..];
        &rest[..rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len())]
    };
    line.match_indices("crate::").map(|(at, _)| name(at)).collect()
}

fn names_crate(line: &str, krate: &str) -> bool {
    let is_boundary = |byte: u8| !byte.is_ascii_alphanumeric() && byte != b'_';
    line.match_indices(krate)
        .any(|(at, _)| at == 0 || is_boundary(line.as_bytes()[at - 1]))
}

#[test]
fn layers_import_only_lower_layers() {
    let breaches = violations_in(&sources(), |source, line| {
        let is_inside = |folder: &str| source.path.strip_prefix(folder).is_some_and(|rest| rest.starts_with('/'));
        let layers = LAYERS.iter().filter(|(folder, _)| is_inside(folder));
        let Some((_, allowed)) = layers.max_by_key(|(folder, _)| folder.len()) else {
            return vec![];
        };
        imports(line)
            .into_iter()
            .filter(|import| !allowed.split(' ').any(|folder| folder == *import))
            .map(|import| format!("imports `{import}`"))
            .collect()
    });
    assert_clean("a layer imports only itself and the layers below it", &breaches);
}

#[test]
fn core_is_pure() {
    let breaches = violations_in(&sources(), |source, line| {
        let banned = if source.folder() == "core" { BANNED_IN_CORE } else { &[] };
        named(line, banned)
    });
    assert_clean(
        "core does no IO, reads no clock, draws no random number, logs nothing, awaits nothing",
        &breaches,
    );
}

#[test]
fn client_crates_are_confined_to_their_folders() {
    let breaches = violations_in(&sources(), |source, line| {
        let foreign = OWNED_CRATES
            .iter()
            .filter(|(krate, folders)| names_crate(line, krate) && !folders.contains(&source.folder()));
        foreign
            .map(|(krate, folders)| format!("`{krate}` belongs to {folders:?}"))
            .collect()
    });
    assert_clean("an outside crate is named in its own folder only", &breaches);
}

/// `println!` and `eprintln!` panic when their reader has gone or the disk is full: a peer would end for a line that nobody reads.
#[test]
fn only_the_output_module_prints() {
    let breaches = violations_in(&sources(), |_, line| named(line, &["println!(", "eprint!(", "print!("]));
    assert_clean(
        "what cannot be written ends nothing: print through `telemetry::terminal`",
        &breaches,
    );
}

#[test]
fn source_sessions_are_opened_with_timeouts() {
    let breaches = violations_in(&sources(), |source, line| {
        let is_of_source = source.path.starts_with("mysql/source/") || line.contains("source.endpoint");
        let is_plain = is_of_source && source.path != "mysql/source/session.rs" && line.contains("Session::connect");
        is_plain.then(|| "`Session::connect`".to_owned()).into_iter().collect()
    });
    assert_clean("a session on a source is opened by `mysql::source::session`", &breaches);
}

#[test]
fn process_list_table_is_queried_in_one_module() {
    // The query in `positions.rs` runs only on MariaDB.
    let allowed = ["mysql/activity.rs", "mysql/source/binlog/positions.rs"];
    let mut sources = sources();
    sources.retain(|source| !allowed.contains(&source.path.as_str()));
    let breaches = violations_in(&sources, |_, line| {
        named(&line.to_lowercase(), &["information_schema.processlist"])
    });
    assert_clean("use `mysql::activity`, because this query can fail on MySQL 9.7", &breaches);
}

#[test]
fn code_has_no_todos_or_banned_calls() {
    let mut breaches = Vec::new();
    for source in sources() {
        for (at, line) in source.text.lines().enumerate() {
            for banned in named(line, BANNED_EVERYWHERE) {
                breaches.push(format!("src/{}:{}: {banned}", source.path, at + 1));
            }
        }
    }
    assert_clean("nothing is left open and no queue is without a bound", &breaches);
}

#[test]
fn every_file_has_a_module_comment() {
    let breaches = files_matching(|source| !source.text.starts_with("//! "));
    assert_clean("each file opens with a //! header", &breaches);
}

#[test]
fn no_file_has_a_catch_all_name() {
    let drawers = ["util.rs", "utils.rs", "helper.rs", "helpers.rs", "common.rs", "misc.rs"];
    let breaches = files_matching(|source| drawers.contains(&source.path.rsplit('/').next().unwrap()));
    assert_clean("a file is named after its concept", &breaches);
}

#[test]
fn import_scanner_finds_crate_paths() {
    assert_eq!(imports("use crate::flow::merger;"), ["flow"]);
    assert_eq!(imports("fn f(a: crate::actors::X, b: crate::core::Y)"), ["actors", "core"]);
    assert!(names_crate("use redb::Database;", "redb::"));
    assert!(!names_crate("use xredb::Database;", "redb::"));
}

/// Words in backticks that name a file or folder of this repository: `mysql/sink`, `core/row/key`, `tests/project/tidy.rs`.
fn cited_paths(text: &str) -> impl Iterator<Item = &str> {
    let is_path = |word: &&str| {
        let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "_-/.".contains(c));
        let first = word.split('/').next().unwrap_or_default();
        let folders = ["src", "tests", "docs", "scripts", "benches", "fuzz"];
        is_plain && word.contains('/') && (folders.contains(&first) || LAYERS.iter().any(|(folder, _)| *folder == first))
    };
    text.split('`').skip(1).step_by(2).filter(is_path)
}

/// Returns the documents that a comment cites, each with its anchor if it has one, as in `docs/algorithms/copy.md#scope`.
fn cited_documents(comment: &str) -> Vec<(&str, Option<&str>)> {
    let mut cited = Vec::new();
    for word in comment.split(|c: char| !c.is_ascii_alphanumeric() && !"_-/.#".contains(c)) {
        let word = word.trim_end_matches('.');
        let (path, anchor) = word.split_once('#').map_or((word, None), |(path, id)| (path, Some(id)));
        if path.starts_with("docs/") && Path::new(path).extension().is_some_and(|end| end == "md") {
            cited.push((path, anchor));
        }
    }
    cited
}

/// Returns whether a document has this anchor, as `<a id="…">` or as the slug of a heading.
fn has_anchor(document: &str, anchor: &str) -> bool {
    let mut is_code = false;
    for line in document.lines() {
        is_code ^= line.starts_with("```");
        if !is_code && line.starts_with('#') {
            let mut slug = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
            slug.retain(|c| c.is_alphanumeric() || "-_".contains(c));
            if slug == anchor {
                return true;
            }
        }
    }
    document.contains(&format!("<a id=\"{anchor}\">"))
}

#[test]
fn paths_cited_in_documentation_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut documents = vec![root.join("README.md")];
    for folder in [
        "docs",
        "docs/algorithms",
        "docs/decisions",
        "docs/guides",
        "docs/monitoring",
        "docs/operations",
        "docs/reference",
    ] {
        documents.extend(fs::read_dir(root.join(folder)).unwrap().map(|entry| entry.unwrap().path()));
    }
    let exists = |path: &str| {
        [
            path.to_owned(),
            format!("src/{path}"),
            format!("{path}.rs"),
            format!("src/{path}.rs"),
        ]
        .iter()
        .any(|path| root.join(path).exists())
    };
    let mut breaches = Vec::new();
    for document in documents
        .iter()
        .filter(|path| path.extension().is_some_and(|end| end == "md"))
    {
        let text = fs::read_to_string(document).unwrap();
        let absent = text.lines().flat_map(cited_paths).filter(|path| !exists(path));
        breaches.extend(absent.map(|path| format!("{}: `{path}`", document.display())));
    }
    for source in sources() {
        for (at, line) in source.text.lines().enumerate() {
            let comment = line.split_once("//").map_or("", |(_, comment)| comment);
            for (path, anchor) in cited_documents(comment) {
                let place = format!("src/{}:{}", source.path, at + 1);
                match (fs::read_to_string(root.join(path)), anchor) {
                    (Err(_), _) => breaches.push(format!("{place}: `{path}`")),
                    (Ok(text), Some(id)) if !has_anchor(&text, id) => breaches.push(format!("{place}: `{path}#{id}`")),
                    _ => {}
                }
            }
        }
    }
    assert_clean("documents and comments cite files and anchors that exist", &breaches);
}

#[test]
fn public_type_names_are_unique() {
    let mut homes = BTreeMap::<String, Vec<String>>::new();
    for source in sources() {
        for line in &source.code {
            let Some(rest) = line
                .strip_prefix("pub")
                .map(|rest| rest.trim_start_matches(|c| c != ' ').trim_start())
            else {
                continue;
            };
            let mut words = rest.split(|c: char| !c.is_alphanumeric() && c != '_');
            if ["struct", "enum", "trait", "type"].contains(&words.next().unwrap_or_default()) {
                homes
                    .entry(words.next().unwrap_or_default().to_owned())
                    .or_default()
                    .push(source.path.clone());
            }
        }
    }
    let several = homes.iter().filter(|(_, files)| files.len() > 1);
    let breaches: Vec<String> = several.map(|(name, files)| format!("{name}: {}", files.join(", "))).collect();
    assert_clean("a public type has a name of its own", &breaches);
}

/// The paths that stand behind `crate::` in some code. `crate::a::{b, c}` gives `a/b` and `a/c`.
fn crate_paths(code: &str) -> Vec<String> {
    let path_at = |text: &str| {
        text.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c))
            .next()
            .unwrap()
            .to_owned()
    };
    let mut paths = Vec::new();
    for rest in code.split("crate::").skip(1) {
        let path = path_at(rest);
        match rest[path.len()..].strip_prefix('{') {
            Some(group) => {
                let members = group.split(';').next().unwrap().split(',');
                paths.extend(members.map(|member| format!("{path}{}", path_at(member.trim()))));
            }
            None => paths.push(path),
        }
    }
    paths.iter().map(|path| path.replace("::", "/")).collect()
}

/// For each folder, the sibling folders that it imports, each with one import that shows it.
type FolderImports = BTreeMap<String, BTreeMap<String, String>>;

fn imports_between_siblings() -> FolderImports {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut imports = FolderImports::new();
    let is_test = |source: &Source| source.path.ends_with("_tests.rs") || source.path.ends_with("_laws.rs");
    for source in sources().iter().filter(|source| !is_test(source)) {
        let code: Vec<&str> = source.code.iter().map(|line| without_comment(line)).collect();
        let own: Vec<&str> = source.path.trim_end_matches(".rs").split('/').collect();
        for path in crate_paths(&code.join("\n")) {
            let other: Vec<&str> = path.split('/').collect();
            let Some(depth) = own.iter().zip(&other).position(|(a, b)| a != b) else {
                continue;
            };
            let (from, to) = (own[..=depth].join("/"), other[..=depth].join("/"));
            if root.join(&from).is_dir() && root.join(&to).is_dir() {
                let import = format!("src/{} imports `{}`", source.path, other.join("::"));
                imports.entry(from).or_default().entry(to).or_insert(import);
            }
        }
    }
    imports
}

/// Returns a shortest cycle through `start`, which is its first and its last folder; `None` if there is none.
fn cycle_through<'a>(start: &'a str, imports: &'a FolderImports) -> Option<Vec<&'a str>> {
    let mut seen = BTreeSet::new();
    let mut paths = VecDeque::from([vec![start]]);
    while let Some(path) = paths.pop_front() {
        for next in imports.get(*path.last().unwrap()).into_iter().flat_map(BTreeMap::keys) {
            let longer = [&path[..], &[next.as_str()]].concat();
            if next == start {
                return Some(longer);
            }
            if seen.insert(next) {
                paths.push_back(longer);
            }
        }
    }
    None
}

#[test]
fn sibling_folders_form_no_cycle() {
    let imports = imports_between_siblings();
    let mut reported = BTreeSet::new();
    let mut breaches = Vec::new();
    for cycle in imports.keys().filter_map(|folder| cycle_through(folder, &imports)) {
        if reported.insert(cycle.clone().into_iter().collect::<BTreeSet<_>>()) {
            breaches.push(cycle.join(" -> "));
            breaches.extend(cycle.windows(2).map(|step| format!("  {}", imports[step[0]][step[1]])));
        }
    }
    assert_clean("no folder imports a sibling that leads back to it", &breaches);
}

/// Returns the type whose inherent methods this line opens; `None` if it opens none, or those of a trait.
fn inherent_impl(line: &str) -> Option<&str> {
    let rest = line.strip_prefix("impl").filter(|rest| rest.starts_with([' ', '<']))?;
    let mut depth = 0;
    let behind_generics = rest.trim_start_matches(|c| {
        depth += i32::from(c == '<') - i32::from(c == '>');
        depth > 0 || c == '>'
    });
    let path = behind_generics.trim_start().split([' ', '<']).next()?;
    path.rsplit("::").next().filter(|_| !line.contains(" for "))
}

fn defines_private(line: &str, name: &str) -> bool {
    let mut words = line.split(|c: char| !c.is_alphanumeric() && c != '_');
    matches!(words.next(), Some("struct" | "enum")) && words.next() == Some(name)
}

#[test]
fn methods_of_a_type_span_at_most_two_files() {
    let sources = sources();
    let mut files = BTreeMap::<(&str, &str), BTreeSet<&str>>::new();
    for source in &sources {
        for name in source.code.iter().filter_map(|line| inherent_impl(line)) {
            // Private types of different modules may have one name, so the file that defines one is part of its key.
            let mut around = sources.iter().filter(|outer| {
                source
                    .path
                    .starts_with(outer.path.trim_end_matches(".rs").trim_end_matches("mod"))
            });
            let home = around
                .find(|outer| outer.code.iter().any(|line| defines_private(line, name)))
                .map_or("", |outer| &outer.path);
            files.entry((name, home)).or_default().insert(&source.path);
        }
    }
    let spread = files.iter().filter(|(_, files)| files.len() > 2);
    let breaches: Vec<String> = spread.map(|((name, _), files)| format!("{name}: {files:?}")).collect();
    assert_clean("the inherent methods of a type are in two files at most", &breaches);
}
