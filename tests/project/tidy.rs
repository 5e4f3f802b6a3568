//! Rules for the layout of the code that Cargo and the compiler cannot enforce.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::fs;
use std::path::{Path, PathBuf};

/// Each folder of the program, and the other folders that it may import (docs/ARCHITECTURE.md).
const LAYERS: &[(&str, &str)] = &[
    ("config", ""),
    ("telemetry", ""),
    ("transport", ""),
    ("store", ""),
    ("dtle", "config"),
    ("gossip", "transport"),
    ("actors", "config telemetry transport store gossip"),
    ("alerting", "config actors"),
    ("commands", "config telemetry dtle actors alerting"),
    ("api", "config telemetry dtle actors commands"),
    ("node", "config telemetry transport store gossip actors alerting commands api"),
    ("cli", "config dtle telemetry transport commands api node"),
];

const PURE_FOLDERS: &[&str] = &[
    "crates/schema",
    "crates/replication",
    "crates/cluster",
    "crates/upgrade",
    "crates/kafka/src/format",
    "crates/kafka/src/state",
];

/// Cargo cannot keep out the standard library, nor the dependencies of the rest of the Kafka crate.
const EFFECTS: &[&str] = &[
    "std::fs",
    "std::net",
    "std::io",
    "std::thread",
    "Instant::now",
    "SystemTime",
    "async fn",
    "Mutex",
    "tokio",
    "rand::",
    "tracing::",
    "krafka::",
    "peer_flow::",
    "crate::client",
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

/// Dependencies that only some folders of the program may use.
const OWNED_CRATES: &[(&str, &[&str])] = &[
    ("chitchat::", &["gossip"]),
    ("hcl_edit::", &["dtle"]),
    ("peer_mysql::", &["actors", "cli", "fuzzing", "node"]),
    ("peer_kafka::", &["actors", "fuzzing"]),
    ("bincode::", &["transport"]),
    ("redb::", &["store"]),
    ("quinn::", &["transport"]),
    ("axum::", &["api", "commands"]),
    ("ractor::", &["actors", "node"]),
    ("clap::", &["api", "cli", "commands", "node"]),
    ("hyper::", &["api", "cli"]),
    ("nix::", &["alerting", "api", "cli", "node"]),
    ("ureq::", &["alerting", "cli", "transport"]),
    ("lettre::", &["alerting", "config"]),
];

/// What reads facts for the planner, and runs its steps.
const EXECUTOR_FILES: &[&str] = &[
    "crates/mysql/src/sink/ddl/runner.rs",
    "crates/mysql/src/sink/ddl/executor.rs",
    "crates/mysql/src/sink/ddl/schema_change.rs",
    "crates/mysql/src/sink/ddl/table_set.rs",
    "crates/mysql/src/sink/ddl/copy_events.rs",
    "crates/mysql/src/sink/tables/facts.rs",
];

/// Every way from a table to its kind, its attributes or what they are derived from.
const TABLE_ATTRIBUTES: &[&str] = &[
    "TableAttributes",
    "contract()",
    "::contract::",
    "transforms()",
    "TargetRole",
    "RowProvenance",
    "DeletedRows",
    "OwnedRows",
    ".merge",
    ".filter.is_",
];

struct Source {
    /// Relative to the repository.
    path: String,
    text: String,
    /// Lines before the tests.
    code: Vec<String>,
}

impl Source {
    /// Returns the layer of a file of the program; `None` in the other crates.
    fn layer(&self) -> Option<&str> {
        self.path.strip_prefix("src/")?.split(['/', '.']).next()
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
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut paths = Vec::new();
    collect(&root.join("src"), &mut paths);
    for member in fs::read_dir(root.join("crates")).unwrap() {
        collect(&member.unwrap().path().join("src"), &mut paths);
    }
    paths.sort();
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).unwrap();
        let code = text
            .lines()
            .take_while(|line| !line.starts_with("#[cfg(test)]"))
            .map(str::to_owned)
            .collect();
        let path = path.strip_prefix(root).unwrap().to_string_lossy().replace('\\', "/");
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
                breaches.push(format!("{}:{}: {breach}", source.path, at + 1));
            }
        }
    }
    breaches
}

fn files_matching(are_breaches: impl Fn(&Source) -> bool) -> Vec<String> {
    let sources = sources();
    let found = sources.iter().filter(|source| are_breaches(source));
    found.map(|source| source.path.clone()).collect()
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
        let Some((layer, allowed)) = LAYERS.iter().find(|(layer, _)| source.layer() == Some(layer)) else {
            return vec![];
        };
        imports(line)
            .into_iter()
            .filter(|import| import != layer && !allowed.split(' ').any(|folder| folder == *import))
            .map(|import| format!("imports `{import}`"))
            .collect()
    });
    assert_clean("a layer imports only itself and the layers below it", &breaches);
}

#[test]
fn decisions_have_no_effects() {
    let mut sources = sources();
    sources.retain(|source| PURE_FOLDERS.iter().any(|folder| source.path.starts_with(folder)));
    let breaches = violations_in(&sources, |_, line| named(line, EFFECTS));
    assert_clean("decisions do no I/O, read no clock and wait for nothing", &breaches);
}

#[test]
fn client_crates_are_confined_to_their_folders() {
    let breaches = violations_in(&sources(), |source, line| {
        let foreign = OWNED_CRATES
            .iter()
            .filter(|(krate, folders)| names_crate(line, krate) && source.layer().is_some_and(|layer| !folders.contains(&layer)));
        foreign
            .map(|(krate, folders)| format!("`{krate}` belongs to {folders:?}"))
            .collect()
    });
    assert_clean("an outside crate is named in its own folder only", &breaches);
}

/// Without the limits of `wire::codec`, a few hostile bytes make bincode abort the process.
#[test]
fn bincode_is_only_derived_outside_the_wire_module() {
    let mut sources = sources();
    sources.retain(|source| {
        !source.path.starts_with("crates/replication/src/wire/") && source.path != "crates/schema/src/encoding.rs"
    });
    let breaches = violations_in(&sources, |_, line| {
        let imports_derives = line.strip_prefix("use bincode::").is_some_and(|names| {
            let mut names = names.trim_matches(['{', '}', ';']).split(", ");
            names.all(|name| ["BorrowDecode", "Decode", "Encode"].contains(&name))
        });
        if imports_derives {
            vec![]
        } else {
            named(line, &["bincode::"])
        }
    });
    assert_clean("other modules name only bincode's derives", &breaches);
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
        let is_of_source = source.path.starts_with("crates/mysql/src/source/")
            || source.path.starts_with("crates/mysql/src/stages/")
            || line.contains("source.endpoint")
            || line.contains("Task::Source");
        let is_plain = is_of_source && source.path != "crates/mysql/src/source/session.rs" && line.contains("Session::connect");
        is_plain.then(|| "`Session::connect`".to_owned()).into_iter().collect()
    });
    assert_clean("a session on a source is opened by `peer_mysql::source::session`", &breaches);
}

#[test]
fn process_list_table_is_queried_in_one_module() {
    // The query in `positions.rs` runs only on MariaDB.
    let allowed = [
        "crates/mysql/src/server/activity.rs",
        "crates/mysql/src/source/binlog/positions.rs",
    ];
    let mut sources = sources();
    sources.retain(|source| !allowed.contains(&source.path.as_str()));
    let breaches = violations_in(&sources, |_, line| {
        named(&line.to_lowercase(), &["information_schema.processlist"])
    });
    assert_clean(
        "use `peer_mysql::server::activity`, because this query can fail on MySQL 9.7",
        &breaches,
    );
}

/// The compiler does not report a public function that nobody calls.
#[test]
fn public_functions_are_named_outside_their_crate() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut paths = Vec::new();
    for folder in ["src", "crates", "tests", "benches"] {
        collect(&root.join(folder), &mut paths);
    }
    paths.push(root.join("fuzz/main.rs"));
    let is_separator = |c: char| !c.is_alphanumeric() && c != '_';
    let mut owners: HashMap<String, BTreeSet<String>> = HashMap::new();
    for path in paths {
        let owner: PathBuf = path.strip_prefix(root).unwrap().components().take(3).collect();
        let text = fs::read_to_string(&path).unwrap();
        for word in text.split(is_separator).collect::<HashSet<_>>() {
            owners.entry(word.to_owned()).or_default().insert(owner.display().to_string());
        }
    }
    let breaches = violations_in(&sources(), |source, line| {
        let is_public = source.path.starts_with("crates/") && line.trim_start().starts_with("pub ");
        let name = line.split_once(" fn ").and_then(|(_, rest)| rest.split(is_separator).next());
        let unused = name.filter(|name| is_public && owners[*name].len() == 1);
        unused.map(|name| format!("`{name}`")).into_iter().collect()
    });
    assert_clean("Use `pub(crate)` for a function that no other crate calls", &breaches);
}

#[test]
fn every_module_of_the_mysql_crate_is_in_a_folder() {
    let is_loose = |name: &str| !name.contains('/') && name != "lib.rs";
    let breaches = files_matching(|source| source.path.strip_prefix("crates/mysql/src/").is_some_and(is_loose));
    assert_clean("the top of `crates/mysql/src` has only folders", &breaches);
}

/// The compiler keeps other modules from `Tenancy::decide`, and `decisions_have_no_effects` keeps `async fn` from the planner.
#[test]
fn rules_are_private_to_the_planner() {
    let breaches = violations_in(&sources(), |source, line| {
        if source.path == "crates/replication/src/planner/rules.rs" {
            let is_exported = line.trim_start().starts_with("pub") && (line.contains("fn ") || line.contains("enum "));
            return if is_exported && !line.contains("pub(super)") {
                named(line, &["pub"])
            } else {
                vec![]
            };
        }
        let mut found = named(line, &["is_replica(", "has_other_writers"]);
        // Patterns of table names have an `is_exact` of their own.
        if ["/sink/ddl/", "/sink/tables/", "/planner/", "/contract/", "/table/"]
            .iter()
            .any(|folder| source.path.contains(folder))
        {
            found.extend(named(line, &["is_exact("]));
        }
        if !source.path.starts_with("crates/replication/src/planner/") {
            found.extend(named(line, &["Reaction::", "Tenancy"]));
        }
        found
    });
    assert_clean("only the planner decides what happens to a target table", &breaches);
}

#[test]
fn executor_does_not_ask_what_kind_a_table_is() {
    let mut sources = sources();
    sources.retain(|source| EXECUTOR_FILES.contains(&source.path.as_str()));
    assert_eq!(sources.len(), EXECUTOR_FILES.len());
    let breaches = violations_in(&sources, |_, line| named(line, TABLE_ATTRIBUTES));
    assert_clean("the executor runs steps, and decides nothing", &breaches);
}

#[test]
fn code_has_no_todos_or_banned_calls() {
    let mut breaches = Vec::new();
    for source in sources() {
        for (at, line) in source.text.lines().enumerate() {
            for banned in named(line, BANNED_EVERYWHERE) {
                breaches.push(format!("{}:{}: {banned}", source.path, at + 1));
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

/// Words in backticks that name a file or folder of this repository: `crates/mysql/src/sink`, `crates/schema/src/row/key`,
/// `tests/project/tidy.rs`.
fn cited_paths(text: &str) -> impl Iterator<Item = &str> {
    let is_path = |word: &&str| {
        let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "_-/.".contains(c));
        let first = word.split('/').next().unwrap_or_default();
        let folders = ["src", "crates", "tests", "docs", "scripts", "benches", "fuzz"];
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
                let place = format!("{}:{}", source.path, at + 1);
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

/// For each module, the modules that it imports, each with one import that shows it.
type Imports = BTreeMap<String, BTreeMap<String, String>>;

/// Returns each import as the path of the importing module and that of the imported module. Imports between a module and its
/// descendants are omitted.
fn module_imports() -> BTreeSet<(String, String)> {
    let sources = sources();
    let module = |source: &Source| source.path.trim_end_matches(".rs").trim_end_matches("/mod").to_owned();
    let modules: BTreeSet<String> = sources.iter().map(module).collect();
    let mut imports = BTreeSet::new();
    for source in sources.iter().filter(|source| !source.path.ends_with("tests.rs")) {
        let code: Vec<&str> = source.code.iter().map(|line| without_comment(line)).collect();
        let from = module(source);
        let (package, _) = from.split_once("src/").unwrap();
        for path in crate_paths(&code.join("\n")) {
            let item = PathBuf::from(format!("{package}src/{path}"));
            if let Some(to) = item.ancestors().find_map(|path| modules.get(path.to_str()?))
                && !Path::new(to).starts_with(&from)
                && !Path::new(&from).starts_with(to)
            {
                imports.insert((from.clone(), to.clone()));
            }
        }
    }
    imports
}

/// Returns a shortest cycle through `start`, which is its first and its last module; `None` if there is none.
fn cycle_through<'a>(start: &'a str, imports: &'a Imports) -> Option<Vec<&'a str>> {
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

fn cycles(imports: &Imports) -> Vec<String> {
    let mut reported = BTreeSet::new();
    let mut breaches = Vec::new();
    for cycle in imports.keys().filter_map(|module| cycle_through(module, imports)) {
        if reported.insert(cycle.clone().into_iter().collect::<BTreeSet<_>>()) {
            breaches.push(cycle.join(" -> "));
            breaches.extend(cycle.windows(2).map(|step| format!("  {}", imports[step[0]][step[1]])));
        }
    }
    breaches
}

#[test]
fn files_form_no_cycle() {
    let mut imports = Imports::new();
    for (from, to) in module_imports() {
        let import = format!("{from} imports {to}");
        imports.entry(from).or_default().insert(to, import);
    }
    assert_clean("only a module and its children import each other", &cycles(&imports));
}

#[test]
fn sibling_folders_form_no_cycle() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut imports = Imports::new();
    for (from, to) in module_imports() {
        let import = format!("{from} imports {to}");
        let shared = from.split('/').zip(to.split('/')).take_while(|(a, b)| a == b).count();
        let [from, to] = [from, to].map(|path| path.split('/').take(shared + 1).collect::<Vec<_>>().join("/"));
        if root.join(&from).is_dir() && root.join(&to).is_dir() {
            imports.entry(from).or_default().entry(to).or_insert(import);
        }
    }
    assert_clean("no folder imports a sibling that leads back to it", &cycles(&imports));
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
