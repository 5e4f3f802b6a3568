//! `peer init`: writes a commented job file from two URLs. `peer copy` runs the same file, and prints it with `--print-job`.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::PathBuf;

use clap::Args;
use peer_replication::ids::JobName;
use peer_replication::job::job_file::inline;
use peer_replication::job::{JobSpec, SinkSpec, StartPoint};
use peer_replication::scope::exact_name;
use serde_json::{Value, json};

use crate::cli::database_url::{DatabaseUrl, UrlKind};
use crate::commands::arguments::job_name;
use crate::commands::error::CommandError;
use crate::config::job::parse_job;
use crate::telemetry::terminal;

const HELP: &str = "Example: peer init mysql://db1/shop mysql://db2/shop

The job logs in as the user in each URL; the default is a dedicated account.
For a site with several servers, list them all: mysql://db1,db2,db3/shop
The target may also be kafka://HOST:PORT/TOPIC_PREFIX. No server is contacted.";

/// Write a job file from two URLs
#[derive(Clone, Debug, Args)]
#[command(after_help = HELP)]
pub struct Init {
    /// mysql://[USER@]HOST[:PORT][,…][/SCHEMA]; without a schema, all user schemas
    source: String,
    /// mysql://[USER@]HOST[:PORT][,…][/SCHEMA]
    target: String,
    /// Name of the job [default: the schema]
    #[arg(long, value_parser = job_name)]
    name: Option<JobName>,
    /// The file to create, or - for standard output [default: NAME.toml]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

impl Init {
    pub(super) fn run(&self, is_json: bool) -> Result<(), CommandError> {
        let (source, target) = DatabaseUrl::pair(&self.source, &self.target)?;
        let mut job = NewJob::new(&source, &target);
        job.name = self.name.clone().unwrap_or(job.name);
        job.keeps_objects = target.kind == UrlKind::Mysql && job.renamed_schema().is_none();
        let text = job.text_for_cluster()?;
        let path = self.out.clone().unwrap_or_else(|| format!("{}.toml", job.name).into());
        if path.as_os_str() == "-" {
            print_job(&text, is_json);
            return Ok(());
        }
        let written = std::fs::File::create_new(&path).and_then(|mut file| file.write_all(text.as_bytes()));
        written.map_err(|error| {
            CommandError::local(
                &format!("file `{}`", path.display()),
                &error.to_string(),
                "",
                "name a new file with --out",
            )
        })?;
        if is_json {
            terminal::print_line(&json!({ "file": path, "name": job.name }).to_string());
        }
        let file = path.display();
        terminal::eprint_line(&format!(
            "Wrote {file}.\nNext (with two sites, use --apply=source in one and --apply=target in the other):\n  peer grants {file} --apply    creates the accounts, and stores their passwords for the peer on this machine\n  peer submit {file} --wait     checks and starts the job"
        ));
        if source.path.is_none() {
            terminal::eprint_line(
                "To let `peer grants --apply` limit the accounts to your schemas, first name them in [[tables]].",
            );
        }
        if source.password.is_some() || target.password.is_some() {
            terminal::eprint_line(
                "The password in the URL was not written. For an existing account, store it with `peer secret set`.",
            );
        }
        Ok(())
    }
}

pub(super) fn print_job(text: &str, is_json: bool) {
    if is_json {
        terminal::print_line(&json!({ "text": text }).to_string())
    } else {
        terminal::print(text)
    }
}

/// The `[[tables]]` and `[[exclude]]` entries of a job file, each as a schema and an optional table in the file's spelling. Without a
/// rule, all user schemas are replicated.
#[derive(Clone, Debug, Default)]
pub(super) struct TableChoice {
    pub rules: Vec<(String, Option<String>)>,
    pub excludes: Vec<(String, Option<String>)>,
}

#[derive(Clone)]
pub(super) struct NewJob<'a> {
    pub name: JobName,
    pub source: &'a DatabaseUrl,
    pub target: &'a DatabaseUrl,
    pub start: StartPoint,
    pub ignores_binlog: bool,
    pub keeps_objects: bool,
    pub existing_table: Option<&'a str>,
    pub format: Option<&'a str>,
    pub tables: TableChoice,
}

impl<'a> NewJob<'a> {
    pub(super) fn new(source: &'a DatabaseUrl, target: &'a DatabaseUrl) -> Self {
        let name = source
            .path
            .as_deref()
            .unwrap_or_default()
            .replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "-");
        let name = Some(JobName(name))
            .filter(JobName::is_valid)
            .unwrap_or_else(|| JobName("job".into()));
        Self {
            name,
            source,
            target,
            start: StartPoint::Snapshot,
            ignores_binlog: false,
            keeps_objects: false,
            existing_table: None,
            format: None,
            tables: TableChoice {
                rules: source.path.iter().map(|schema| (exact_name(schema), None)).collect(),
                excludes: Vec::new(),
            },
        }
    }

    /// The schema on a MySQL target, if it has another name than the source's.
    pub(super) fn renamed_schema(&self) -> Option<&'a str> {
        let is_renamed = self.target.kind == UrlKind::Mysql && self.target.path != self.source.path;
        self.target.path.as_deref().filter(|_| is_renamed)
    }

    pub(super) fn text_for_cluster(&self) -> Result<String, CommandError> {
        if self.target.kind == UrlKind::Stdout {
            return Err(CommandError::usage(
                "target `-`",
                "the target is standard output, which a job in a cluster cannot write to",
                "",
                "name a MySQL server or a Kafka broker",
            ));
        }
        if [self.source, self.target]
            .iter()
            .any(|url| url.socket.is_some() || url.allows_cleartext)
        {
            return Err(CommandError::usage(
                "URL",
                "`socket` or `cleartext`, which a job file cannot contain",
                "",
                "name the server by host and port, and pass --socket or --cleartext to `peer secret set`",
            ));
        }
        self.spec().map(|_| self.text())
    }

    pub(super) fn spec(&self) -> Result<JobSpec, CommandError> {
        let mut spec = parse_job(&self.text()).map_err(CommandError::invalid)?;
        if let SinkSpec::Kafka(sink) = &mut spec.sink.kind
            && self.target.kind == UrlKind::Stdout
        {
            // Effectively disable the timeout, because a slow reader of stdout can block the output indefinitely.
            (sink.is_stdout, sink.transaction_timeout_ms) = (true, u64::from(u32::MAX));
        }
        Ok(spec)
    }

    /// The name of the secret with the password of `side`.
    pub(super) fn secret(&self, side: &str) -> String {
        format!("{:.57}-{side}", self.name.0)
    }

    fn text(&self) -> String {
        let mut text = String::new();
        let mut line = |setting: String, comment: &str| {
            let _ = if comment.is_empty() {
                writeln!(text, "{setting}")
            } else {
                writeln!(text, "{setting:<43} # {comment}")
            };
        };
        let key = |key: &str, value: Value| format!("{key} = {}", inline(&value));
        line(key("name", json!(self.name)), "");
        line("\n[source]".into(), "");
        self.connection(self.source, "source")
            .into_iter()
            .for_each(|(name, value, comment)| line(key(name, value), comment));
        line(
            key("start", json!(self.start)),
            "\"snapshot\" copies and then follows the binary log; \"snapshot-only\" only copies",
        );
        if self.ignores_binlog {
            line(key("binlog", json!(false)), "exact only while nothing writes to the source");
        }
        line(PLACEMENT.replace("SIDE", "source"), "");
        let example = exact_name(self.source.path.as_deref().unwrap_or("shop"));
        if self.tables.rules.is_empty() {
            line("\n#[[tables]]".into(), "without any, all user schemas are replicated");
            line(format!("#{}", key("schema", json!(example))), "one schema, or a /pattern/");
        }
        for (at, (schema, table)) in self.tables.rules.iter().enumerate() {
            line("\n[[tables]]".into(), "");
            let comment = table
                .as_ref()
                .map_or("all of its tables, including those created later", |_| "");
            line(key("schema", json!(schema)), comment);
            if let Some(table) = table {
                line(key("table", json!(table)), "");
            } else if at == 0 {
                line(
                    "#table = \"orders\"".into(),
                    "one table, or a /pattern/; repeat [[tables]] for more",
                );
                line("#where = \"id < 1000\"".into(), "only these rows");
                line(
                    "#columns = [\"id\", \"total\"]".into(),
                    "only these columns, which must include the key",
                );
            }
            if let Some(schema) = self.renamed_schema() {
                line(key("to", json!({ "schema": schema })), "");
            }
        }
        for (schema, table) in &self.tables.excludes {
            line("\n[[exclude]]".into(), "");
            line(key("schema", json!(schema)), "");
            table.iter().for_each(|table| line(key("table", json!(table)), ""));
        }
        line("\n#[[exclude]]".into(), "never replicated, even if a [[tables]] rule matches");
        line(format!("#{}", key("schema", json!(example))), "");
        line("#table = \"audit_log\"".into(), "one table, or a /pattern/");
        line("\n[sink]".into(), "");
        self.connection(self.target, "target")
            .into_iter()
            .for_each(|(name, value, comment)| line(key(name, value), comment));
        if self.target.kind == UrlKind::Mysql {
            line(
                key("existing_table", json!(self.existing_table.unwrap_or("empty"))),
                "\"empty\" refuses a table with rows; or \"sync\", \"truncate\", \"drop\", \"merge\"",
            );
            if self.existing_table == Some("drop") {
                line(key("drop_triggers", json!(true)), "triggers are dropped with their tables");
            }
            line(key("on_conflict", json!("pause")), "or \"source-wins\", \"target-wins\"");
            if self.keeps_objects {
                line(
                    key("objects", json!(true)),
                    "stores views, routines, triggers and events, which a takeover creates; only for whole schemas",
                );
                line(
                    "#accounts = true".into(),
                    "also the applications' accounts, with their password hashes",
                );
            }
        } else {
            let format = self.format.unwrap_or(if self.target.kind == UrlKind::Stdout {
                "maxwell-json"
            } else {
                "debezium-json"
            });
            let prefix = self.target.path.as_deref().or(self.source.path.as_deref()).unwrap_or("mysql");
            let prefix = prefix.replace(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c), "_");
            line(key("topic_prefix", json!(prefix)), "topics are named PREFIX.SCHEMA.TABLE");
            line(
                key("format", json!(format)),
                "\"debezium-json\", \"canal-json\" or \"maxwell-json\"",
            );
        }
        line(PLACEMENT.replace("SIDE", "sink"), "");
        line("\n#[link]".into(), "");
        line("#rate = \"20 MB/s\"".into(), "limits the traffic between the two peers");
        text
    }

    fn connection(&self, url: &DatabaseUrl, side: &str) -> Vec<(&'static str, Value, &'static str)> {
        let (mut keys, user) = match url.kind {
            UrlKind::Mysql => {
                // MySQL limits user names to 32 characters.
                let user = url.user.clone().unwrap_or_else(|| format!("peer_{:.20}_{side}", self.name.0));
                let keys = if url.others.is_empty() {
                    vec![("host", json!(url.host), ""), ("port", json!(url.port), "")]
                } else {
                    vec![("hosts", json!(url.addresses()), "the job follows the primary")]
                };
                (keys, Some(user))
            }
            UrlKind::Kafka | UrlKind::Stdout => (
                vec![("kind", json!("kafka"), ""), ("brokers", json!(url.addresses()), "")],
                url.user.clone(),
            ),
        };
        if let Some(user) = user {
            keys.push(("user", json!(user), ""));
            keys.push((
                "password",
                json!({ "secret": self.secret(side) }),
                "stored by `peer grants --apply` or `peer secret set`",
            ));
        }
        keys.extend(url.tls.map(|mode| ("tls", json!(mode), "")));
        keys.extend(
            url.certificate
                .as_ref()
                .map(|digits| ("certificate", json!(format!("sha256:{digits}")), "")),
        );
        keys
    }
}

const PLACEMENT: &str = "
# The SIDE task runs on a peer that holds the secret. To restrict it further, uncomment these lines
# and enter the datacenter of this server, as `peer members` shows it:
#[[SIDE.constraint]]
#attribute = \"${node.datacenter}\"
#value = \"dc1\"";
