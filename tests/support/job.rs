//! Job files as tests need them.

use peer::config::job::parse_job;
use peer_replication::job::JobSpec;

use super::accounts;
use super::schema::TestSchema;
use super::servers::{Server, servers};

/// A foundation job over tables of one schema, source in `shanghai`, sink in `beijing`.
pub struct JobFile {
    pub name: String,
    pub start: &'static str,
    pub source_site: Option<&'static str>,
    pub sink_site: Option<&'static str>,
    /// More lines of `[sink]`.
    pub sink: String,
    /// More lines of `[[tables]]`, for a Kafka job.
    pub table_rule: &'static str,
    pub extra: String,
}

impl JobFile {
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            start: "snapshot",
            source_site: Some("shanghai"),
            sink_site: Some("beijing"),
            sink: String::new(),
            table_rule: "",
            extra: String::new(),
        }
    }

    /// The text of job.toml.
    pub fn text(&self, schema: &TestSchema, tables: &[&str]) -> String {
        let servers = servers();
        let end = |section: &str, server: Server, site: Option<&str>, more: String| {
            let port = server.port;
            let login = accounts::login(
                server,
                if section == "source" {
                    accounts::SOURCE
                } else {
                    accounts::TARGET
                },
            );
            let constraint = site.map_or(String::new(), |site| {
                format!("[[{section}.constraint]]\nattribute = \"${{node.datacenter}}\"\nvalue = \"{site}\"\n")
            });
            format!("[{section}]\nkind = \"mysql\"\nhost = \"127.0.0.1\"\nport = {port}\n{login}{more}{constraint}\n")
        };
        let tables: String = tables
            .iter()
            .map(|table| format!("[[tables]]\nschema = \"{}\"\ntable = \"{table}\"\n", schema.base))
            .collect();
        let source = end(
            "source",
            servers.source,
            self.source_site,
            format!("start = \"{}\"\n", self.start),
        );
        let sink = end(
            "sink",
            servers.target,
            self.sink_site,
            format!("meta_schema = \"{}\"\n{}", schema.meta, self.sink),
        );
        format!("name = \"{}\"\n{source}{tables}{sink}{}", self.name, self.extra)
    }
}

/// A job over these tables as peers have it. Its accounts have their rights.
pub fn job_spec(schema: &TestSchema, tables: &[&str]) -> JobSpec {
    let text = JobFile::new("orders").text(schema, tables);
    let spec = parse_job(&text).expect("a valid job");
    accounts::grant_for_job(&spec);
    spec
}
