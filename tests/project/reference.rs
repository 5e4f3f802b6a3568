//! The generated pages in `docs/reference`, the schema of the job file, and the job files and command lines in the documentation.
//!
//! `job.schema.json` and `job-file.md` are generated from `JobSpec` and the update plan, `commands.md` from the definition of the command line, and `metrics.md` from
//! the metrics catalogue. A test fails when a page is out of date; `REFERENCE=write cargo test --test integration project::reference` rewrites the pages.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use clap::{Command, CommandFactory, Parser};
use peer::cli::args::{Cli, CliCommand, definition};
use peer::config::job::parse_job;
use peer_flow::metrics::{COUNTERS, GAUGES, SCRAPE_GAUGES, TABLE_CHANGES};
use peer_replication::job::json_schema;
use peer_replication::job::update_plan::{settable_keys, usual_impact};
use peer_replication::serialization::Quantity;
use serde::Deserialize;
use serde_json::Value;

const JOB_FILE_HEAD: &str = r#"# Job file reference

<!-- Generated from `JobSpec` by tests/project/reference.rs. Edit the doc comments of its fields, not this page. -->

A job file is a TOML file of at most 256 KiB. Unknown keys are errors. `peer init` writes a first job file, and the folder
`examples/jobs` has a complete job for each common task.

Editors that use Taplo, such as VS Code with Even Better TOML, complete and check a job file whose first line gives the path of
[job.schema.json](job.schema.json). The schema does not express every rule; `peer check` is the authority.

```toml
#:schema ./job.schema.json
```

A **size** is a number with `B`, `kB`, `MB`, `GB`, `KiB`, `MiB` or `GiB`, such as `"8 MiB"`. A **rate** is a size per second, such as
`"20 MB/s"`. A **time** is a number with `ms`, `s`, `m`, `h` or `d`, such as `"10 m"`.

The column **Change** shows what happens when `peer submit --update` changes the key in a running job. `peer plan` reports the same
for a specific file. Every key can change in a job that has never run.

| Change | Effect |
|---|---|
| live | The change takes effect without stopping the tasks. |
| restart | Both tasks restart and continue from their position. |
| copy tables | New and changed tables are [copied](../guides/changing-a-job.md), while the other tables keep replicating. |
| new copy | The update is refused, because the job's progress depends on the old value ([PEER1711](../errors/PEER1711.md)). |
| refused | The update is refused, unless the description says otherwise. |
| new job | The file describes a different job. |

Keys that are marked `peer set` can also be changed without the file: `peer set orders link.rate="10 MB/s"`.
"#;

const COMMANDS_HEAD: &str = "# Command reference

<!-- Generated from the help texts by tests/project/reference.rs. Edit the help texts, not this page. -->

`peer help COMMAND` prints the same text. It also shows the global options that apply, which this page lists only once.
";

const METRICS_HEAD: &str = "# Metrics reference

<!-- Generated from crates/flow/src/metrics.rs by tests/project/reference.rs. Edit the help texts, not this page. -->

Each peer serves these metrics at `/metrics`. [Monitoring](../monitoring/README.md) has a scrape configuration, alert rules and a dashboard.

The label `replication` is the name of a job, because Prometheus reserves the label `job`. The label `task` is `JOB/source` or
`JOB/sink`. A task's metrics come from the peer that runs the task, and its gauges are NaN on a peer that it has left.
Every peer reports the state of all jobs and peers, so aggregate those metrics with `max`, not `sum`.

| Metric | Type | Labels | Description |
|---|---|---|---|
";

/// The first sections of job-file.md. Any other table follows them.
const SECTION_ORDER: &str = "source secret start snapshot tables to exclude filter mysql-sink on-ddl kafka-sink topics debezium canal \
    maxwell link apply verify constraint affinity spread target restart reschedule";

#[test]
fn job_schema_is_up_to_date() {
    assert_up_to_date("docs/reference/job.schema.json", &format!("{:#}\n", json_schema()));
}

#[test]
fn job_file_page_is_up_to_date() {
    let schema = json_schema();
    let mut page = format!("{JOB_FILE_HEAD}\n## Top level\n\n{}", key_table(&schema, &schema, ""));
    let mut sections = Vec::new();
    collect_sections(&schema, &schema, "", &mut sections);
    sections.sort_by_key(|(name, _)| {
        SECTION_ORDER
            .split(' ')
            .position(|listed| listed == name)
            .unwrap_or(usize::MAX)
    });
    sections.dedup_by_key(|(name, _)| name.clone());
    for (name, path) in sections {
        let table = &schema["definitions"][&name];
        let title = table["title"].as_str().unwrap();
        let keys = key_table(&schema, table, &path);
        page.push_str(&format!(
            "\n## <a id=\"{name}\"></a>{title}\n\n{}\n\n{keys}",
            description(table)
        ));
    }
    assert_up_to_date("docs/reference/job-file.md", &page);
}

#[test]
fn commands_page_is_up_to_date() {
    let mut page = COMMANDS_HEAD.to_owned();
    page.push_str(&help_section("peer", &definition()));
    let options = without_env_values(Cli::command()).help_template("{options}");
    page.push_str(&help_section("Global options", &options));
    let mut root = without_env_values(Cli::command()).mut_args(|arg| if arg.is_global_set() { arg.hide(true) } else { arg });
    root.build();
    add_subcommands(&mut page, "peer", &root);
    assert_up_to_date("docs/reference/commands.md", &page);
}

#[test]
fn metrics_page_is_up_to_date() {
    let row = |name: &str, kind: &str, labels: &[&str], help: &str| {
        format!("| `{name}` | {kind} | `{}` | {help} |\n", labels.join("`, `"))
    };
    let mut rows = BTreeSet::new();
    rows.extend(COUNTERS.iter().map(|s| row(s.name, "counter", &[s.label], s.help)));
    rows.extend(GAUGES.iter().map(|s| row(s.name, "gauge", &[s.label], s.help)));
    rows.insert(row(TABLE_CHANGES.name, "counter", TABLE_CHANGES.labels, TABLE_CHANGES.help));
    rows.extend(SCRAPE_GAUGES.iter().map(|s| row(s.name, "gauge", s.labels, s.help)));
    let page = format!("{METRICS_HEAD}{}", String::from_iter(rows));
    assert_up_to_date("docs/reference/metrics.md", &page);
}

#[test]
fn json_schema_matches_the_job_parser() {
    let schema = json_schema();
    let mut probed = BTreeSet::new();
    compare_with_parser(&schema, &schema, "@", &mut probed);
    let sections = schema["definitions"].as_object().unwrap();
    assert_eq!(probed.len(), sections.len() + 1, "a table is unreachable; reached {probed:?}");
}

#[test]
fn every_example_is_a_valid_job_and_is_listed() {
    let index = fs::read_to_string(in_repository("examples/README.md")).unwrap();
    let examples = files_below(&in_repository("examples/jobs"), "toml");
    assert!(!examples.is_empty());
    for path in examples {
        assert_valid_job(&path, &fs::read_to_string(&path).unwrap());
        let name = path.file_name().unwrap().to_str().unwrap();
        assert!(index.contains(&format!("(jobs/{name})")), "examples/README.md lacks {name}");
    }
}

#[test]
fn every_complete_job_in_the_documentation_is_valid() {
    let mut jobs = 0;
    for path in pages() {
        let page = fs::read_to_string(&path).unwrap();
        for rest in page.split("```toml\n").skip(1) {
            let block = rest.split("```").next().unwrap();
            if is_complete_job(block) {
                assert_valid_job(&path, block);
                jobs += 1;
            }
        }
    }
    assert!(jobs >= 3, "only {jobs} jobs were found in the documentation");
}

#[test]
fn every_command_in_the_documentation_is_valid() {
    let (mut commands, mut invalid) = (0, Vec::new());
    for path in pages() {
        let page = fs::read_to_string(&path).unwrap();
        for words in shell_lines(&page).iter().flat_map(|line| peer_commands(line)) {
            commands += 1;
            let problem = match Cli::try_parse_from(&words).map(|cli| cli.command) {
                Ok(CliCommand::Other(_)) => "unknown command".to_owned(),
                // clap also reports `--help` and `--version` as errors.
                Err(error) if error.use_stderr() => error.to_string(),
                _ => continue,
            };
            invalid.push(format!("{}: {}\n{problem}", path.display(), words.join(" ")));
        }
    }
    assert!(invalid.is_empty(), "{}", invalid.join("\n"));
    assert!(commands >= 100, "only {commands} commands were found in the documentation");
}

fn pages() -> Vec<PathBuf> {
    let mut pages = files_below(&in_repository("docs"), "md");
    pages.extend(files_below(&in_repository("examples"), "md"));
    let top_level = fs::read_dir(in_repository("")).unwrap().map(|entry| entry.unwrap().path());
    pages.extend(top_level.filter(|path| has_extension(path, "md")));
    pages
}

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|found| found == extension)
}

fn files_below(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(files_below(&path, extension));
        } else if has_extension(&path, extension) {
            files.push(path);
        }
    }
    files
}

pub fn assert_up_to_date(page: &str, expected: &str) {
    let path = in_repository(page);
    if std::env::var("REFERENCE").as_deref() == Ok("write") {
        fs::write(&path, expected).unwrap();
    }
    let found = fs::read_to_string(&path).unwrap_or_default();
    let difference = expected.lines().zip(found.lines()).find(|(new, old)| new != old);
    assert!(
        found == expected,
        "{page} is out of date. Run `REFERENCE=write cargo test --test integration project::reference`. First difference: {difference:?}"
    );
}

fn assert_valid_job(path: &Path, text: &str) {
    if let Err(faults) = parse_job(text) {
        panic!("{}: {faults}\n{text}", path.display());
    }
}

/// A block without a top-level `name` or without `[sink]` is an excerpt.
fn is_complete_job(block: &str) -> bool {
    let lines = || block.lines().map(str::trim_start);
    let mut top_level = lines().take_while(|line| !line.starts_with('['));
    top_level.any(|line| line.split('=').next().unwrap().trim() == "name") && lines().any(|line| line.starts_with("[sink]"))
}

// --- command lines

/// The lines of a page's fenced blocks that a reader would type, as opposed to output.
fn shell_lines(page: &str) -> Vec<String> {
    let (mut language, mut lines) = (None, Vec::new());
    let page = page.replace("\\\n", " ");
    for line in page.lines().map(str::trim) {
        match (line.strip_prefix("```"), language) {
            (Some(tag), None) => language = Some(tag),
            (Some(_), Some(_)) => language = None,
            (None, Some("sh" | "bash")) => lines.push(line),
            (None, Some("")) if line.starts_with("peer ") => lines.push(line),
            (None, Some(_)) => lines.extend(line.strip_prefix("$ ").or(line.strip_prefix("Example: "))),
            (None, None) => {}
        }
    }
    lines.retain(|line| line.contains("peer "));
    lines.into_iter().map(str::to_owned).collect()
}

/// The words of each call of `peer` in a line, including calls through `sudo`, `kubectl exec` and `docker compose exec`.
fn peer_commands(line: &str) -> Vec<Vec<String>> {
    let mut words = shlex::split(line).unwrap_or_else(|| panic!("unbalanced quotes: {line}"));
    for at in 1..words.len() {
        if words[at].contains("$(") {
            words[at] = match words[at - 1].as_str() {
                "--gtid" => "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-7".to_owned(),
                "--certificate" => format!("sha256:{}", "0".repeat(64)),
                _ => continue,
            };
        }
    }
    let commands = words.split(|word| ["|", "||", "&", "&&", ";", "<", ">", ">>"].contains(&word.as_str()));
    let calls = commands.filter_map(|command| {
        let (before, call) = command.split_at(command.iter().position(|word| word == "peer")?);
        (before.is_empty() || before.iter().any(|word| word == "sudo" || word == "exec")).then(|| call.to_vec())
    });
    calls.collect()
}

// --- the schema

fn strings(list: &Value) -> Vec<&str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

/// Whether the node describes a table with fixed keys.
fn is_table(node: &Value) -> bool {
    node["properties"].is_object()
}

/// Follows `$ref`. Keywords next to the reference override those of its target.
fn resolved(schema: &Value, node: &Value) -> Value {
    let Some(reference) = node["$ref"].as_str() else {
        return node.clone();
    };
    let mut target = schema.pointer(reference.trim_start_matches('#')).expect(reference).clone();
    for (keyword, value) in node.as_object().unwrap() {
        target[keyword.as_str()] = value.clone();
    }
    target
}

/// Compares a table, and every table in it, with the parser. `template` is a job file in which `@` marks the table's contents.
fn compare_with_parser(schema: &Value, node: &Value, template: &str, probed: &mut BTreeSet<String>) {
    let node = resolved(schema, node);
    if !is_table(&node) {
        return;
    }
    probed.insert(node["title"].to_string());
    let properties = node["properties"].as_object().unwrap();
    let template = if properties.contains_key("brokers") {
        template.replace('@', "kind = \"kafka\", brokers = [\"b:9092\"], @")
    } else {
        template.to_owned()
    };
    assert_parser_offers(&template, "zzz", properties.keys().map(String::as_str).collect());
    for (key, property) in properties {
        let property = resolved(schema, property);
        let forms = property["anyOf"].as_array().filter(|_| !is_table(&property));
        for form in forms.cloned().unwrap_or_else(|| vec![property.clone()]) {
            // The error for an invalid `kind` also lists the kinds of the other tables.
            if form["enum"].is_array() && key != "kind" {
                assert_parser_offers(&template, key, strings(&form["enum"]));
            }
            compare_with_parser(schema, &form, &template.replace('@', &format!("{key} = {{ @ }}")), probed);
            let in_array = template.replace('@', &format!("{key} = [{{ @ }}]"));
            compare_with_parser(schema, &form["items"], &in_array, probed);
        }
    }
}

/// Sets `key` to an invalid value, and compares the alternatives that the parser's error lists with those of the schema.
fn assert_parser_offers(template: &str, key: &str, in_schema: Vec<&str>) {
    let text = template.replace('@', &format!("{key} = \"zzz\""));
    let faults = parse_job(&text).expect_err(&text);
    let mut about_key = faults.0.iter().filter(|fault| fault.object.contains(&format!("{key}`")));
    let Some(list) = about_key.find_map(|fault| fault.expected.strip_prefix("one of ")) else {
        panic!("the parser lists no alternatives for {text}: {faults}");
    };
    let in_parser: BTreeSet<&str> = list.split(", or ").next().unwrap().split(", ").collect();
    let in_schema: BTreeSet<&str> = in_schema.into_iter().collect();
    assert_eq!(
        in_parser, in_schema,
        "the parser (left) and the schema (right) differ at {text}"
    );
}

// --- job-file.md

/// Collects the name of each table below `node`, with a key that leads to it.
fn collect_sections(schema: &Value, node: &Value, path: &str, sections: &mut Vec<(String, String)>) {
    if let Some(reference) = node["$ref"].as_str() {
        sections.push((reference.trim_start_matches("#/definitions/").to_owned(), path.to_owned()));
    }
    let node = resolved(schema, node);
    for (key, property) in node["properties"].as_object().into_iter().flatten() {
        collect_sections(schema, property, &key_path(path, key), sections);
    }
    for form in node["anyOf"].as_array().into_iter().flatten().chain(node.get("items")) {
        collect_sections(schema, form, path, sections);
    }
}

fn key_path(table: &str, key: &str) -> String {
    format!("{table}.{key}").trim_start_matches('.').to_owned()
}

/// Lists the required keys first, and each group in alphabetical order.
fn key_table(schema: &Value, table: &Value, path: &str) -> String {
    let required = strings(&table["required"]);
    let refused = strings(&table["propertyNames"]["not"]["enum"]);
    let mut keys: Vec<(&String, &Value)> = table["properties"].as_object().unwrap().iter().collect();
    keys.retain(|(key, _)| !refused.contains(&key.as_str()));
    keys.sort_by_key(|(key, _)| (!required.contains(&key.as_str()), key.to_string()));
    let mut text = "| Key | Description | Default | Change |\n|---|---|---|---|\n".to_owned();
    for (key, property) in keys {
        let cells = key_cells(schema, &key_path(path, key), property, required.contains(&key.as_str()));
        text.push_str(&format!(
            "| `{key}` | {} |\n",
            cells.map(|cell| cell.replace('|', "\\|")).join(" | ")
        ));
    }
    text
}

fn key_cells(schema: &Value, path: &str, node: &Value, is_required: bool) -> [String; 3] {
    let required = if is_required { "required" } else { "" };
    let kind = type_text(schema, node);
    let Some(example) = example(node) else {
        assert!(kind.contains("](#"), "`{path}` needs an example");
        return [
            format!("{}<br>Type: {kind}", description(node)),
            required.to_owned(),
            String::new(),
        ];
    };
    let default = match (node["x-default"].as_str().or(node["x-implied"].as_str()), node.get("default")) {
        _ if is_required => required.to_owned(),
        (Some(text), _) => text.to_owned(),
        (None, Some(value)) if !["[]", "{}", "\"\""].contains(&value.to_string().as_str()) => format!("`{}`", inline_toml(value)),
        (None, _) => "none".to_owned(),
    };
    // Only `name` has no entry in the update plan.
    let change = usual_impact(path).map_or("new job".to_owned(), |impact| impact.as_str().replace('_', " "));
    let set = if settable_keys().any(|key| key == path) {
        "; `peer set`"
    } else {
        ""
    };
    let key = path.rsplit('.').next().unwrap();
    [
        format!(
            "{}<br>Type: {kind}<br>Example: `{key} = {}`",
            description(node),
            inline_toml(&example)
        ),
        default,
        format!("{change}{set}"),
    ]
}

/// A boolean or a keyword needs no example of its own: a value other than the default serves.
fn example(node: &Value) -> Option<Value> {
    if let Some(example) = node["examples"].get(0) {
        return Some(example.clone());
    }
    if node["type"] == "boolean" {
        return Some((node["default"] != true).into());
    }
    let keywords = node["enum"].as_array()?;
    keywords.get(1).or(keywords.first()).cloned()
}

fn description(node: &Value) -> String {
    let text = node["description"].as_str().expect("every key and table has a description");
    match node["x-see"].as_str() {
        Some(page) => format!("{text} See [{}]({page}).", page.rsplit('/').next().unwrap()),
        None => text.to_owned(),
    }
}

fn type_text(schema: &Value, node: &Value) -> String {
    let node = resolved(schema, node);
    if let Some(text) = node["x-type"].as_str() {
        return text.to_owned();
    }
    if let Ok(quantity) = Quantity::deserialize(&node["x-quantity"]) {
        return quantity.summary();
    }
    if is_table(&node) {
        let anchor = node["$ref"].as_str().unwrap().trim_start_matches("#/definitions/");
        return format!("[{}](#{anchor})", node["title"].as_str().unwrap());
    }
    if let Some(forms) = node["anyOf"].as_array() {
        let forms: Vec<String> = forms.iter().map(|form| type_text(schema, form)).collect();
        return forms.join(" or ");
    }
    if let Some(choices) = node["enum"].as_array().or(node["allOf"][0]["enum"].as_array()) {
        let choices: Vec<String> = choices.iter().map(|choice| format!("`{choice}`")).collect();
        return choices.join(", ");
    }
    match (node["type"].as_str().unwrap(), node.get("minimum"), node.get("maximum")) {
        ("array", _, _) => match type_text(schema, &node["items"]).as_str() {
            "string" => "array of strings".to_owned(),
            items => format!("array of {items}"),
        },
        ("object", _, _) => format!("table of {}s", type_text(schema, &node["additionalProperties"])),
        (kind, Some(minimum), Some(maximum)) => format!("{kind}, {minimum} to {maximum}"),
        (kind, Some(minimum), None) => format!("{kind}, at least {minimum}"),
        (kind, _, _) => kind.to_owned(),
    }
}

fn inline_toml(value: &Value) -> String {
    match value {
        Value::Array(items) => format!("[{}]", items.iter().map(inline_toml).collect::<Vec<_>>().join(", ")),
        Value::Object(entries) => {
            let mut pairs = Vec::new();
            for (key, value) in entries {
                let quote = if key.contains('.') { "\"" } else { "" };
                pairs.push(format!("{quote}{key}{quote} = {}", inline_toml(value)));
            }
            format!("{{ {} }}", pairs.join(", "))
        }
        scalar => scalar.to_string(),
    }
}

// --- commands.md

/// Help shows the current values of environment variables, which must not reach the page.
fn without_env_values(command: Command) -> Command {
    command
        .mut_args(|arg| {
            if arg.get_env().is_some() {
                arg.hide_env_values(true)
            } else {
                arg
            }
        })
        .mut_subcommands(without_env_values)
}

fn add_subcommands(page: &mut String, parent: &str, command: &Command) {
    let mut subcommands: Vec<&Command> = command.get_subcommands().filter(|sub| !sub.is_hide_set()).collect();
    subcommands.sort_by_key(|sub| sub.get_name().to_owned());
    for subcommand in subcommands {
        let name = format!("{parent} {}", subcommand.get_name());
        page.push_str(&help_section(&name, subcommand));
        add_subcommands(page, &name, subcommand);
    }
}

fn help_section(name: &str, command: &Command) -> String {
    let help = command.clone().render_long_help().to_string();
    let lines: Vec<&str> = help.trim_end().lines().map(str::trim_end).collect();
    format!("\n## {name}\n\n```text\n{}\n```\n", lines.join("\n"))
}
