//! The keys of `[source]` and `[sink]` that say how to reach a server. Several of them together are one `DatabaseSpec`.

use std::iter::once;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::job::database::{DatabaseSpec, Secret, TlsMode, format_address, split_address};
use crate::job::kafka::sink::KafkaSink;
use crate::job::spec::placement::{Constraint, Preferences};
use crate::job::spec::{MysqlSink, SinkSpec, SinkTaskSpec, SourceSpec};
use crate::serialization::choice::choice;
use crate::serialization::text_format::TextFormat;

type HostAndPort = (String, u16);

const MYSQL_PORT: u16 = 3306;

/// Maximum servers in `hosts` or `brokers`, which is the member limit of MySQL Group Replication.
pub const SERVERS_MAX: usize = 9;

const FINGERPRINT_PREFIX: &str = "sha256:";

/// Returns the first source server of a job's document, without reading the rest of the job.
pub fn source_endpoint(document: &Value) -> Option<DatabaseSpec> {
    let (endpoint, _) = SourceServers::deserialize(&document["source"]).ok()?.into_servers().ok()?;
    Some(endpoint)
}

/// Returns the target servers of a job's document, without reading the rest of the job; none if the target is not MySQL.
pub fn target_servers(document: &Value) -> Vec<DatabaseSpec> {
    let servers = SinkServers::deserialize(&document["sink"])
        .ok()
        .and_then(|servers| servers.into_servers().ok());
    servers.map_or_default(|(first, standbys)| all_servers(&first, &standbys))
}

/// Returns `first` and the other servers that share its login.
pub(super) fn all_servers(first: &DatabaseSpec, others: &[HostAndPort]) -> Vec<DatabaseSpec> {
    once(first.clone())
        .chain(others.iter().map(|other| first.at(other)))
        .collect()
}

choice! {
    enum MysqlKind {
        #[default]
        Mysql = "mysql",
    }
}

choice! {
    enum KafkaKind {
        #[default]
        Kafka = "kafka",
    }
}

/// The schema of [`Secret`].
#[derive(JsonSchema)]
#[schemars(untagged, inline)]
#[expect(dead_code, reason = "only its schema is used")]
enum PasswordSchema {
    Text(String),
    Named(SecretTable),
}

/// A password that is stored on the peers by `peer secret set`.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "secret", title = "`password = { … }`", extend("x-see" = "../operations/secrets.md"))]
struct SecretTable {
    /// The name of the secret: 1 to 64 letters, digits, `_` and `-`, beginning with a letter or digit.
    #[schemars(example = &"orders-db", extend("x-format" = TextFormat::SecretName))]
    secret: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct MysqlLogin {
    /// The MySQL account. `peer grants` prints the privileges that the account needs.
    #[schemars(length(min = 1), example = &"repl")]
    user: String,
    /// The password, or the name of a secret that is stored on the peers.
    #[schemars(with = "PasswordSchema", extend("examples" = [{ "secret": "orders-db" }], "x-see" = "../operations/secrets.md"))]
    #[serde(default)]
    password: Secret,
    /// The TLS mode, as in MySQL's `--ssl-mode`. `verify-ca` and `verify-identity` require `ca`. If `certificate` is set, the
    /// mode is `required`.
    #[schemars(extend("x-implied" = "`\"required\"` for another machine, otherwise `\"preferred\"`", "x-see" = "../operations/secrets.md"))]
    #[schemars(example = TlsMode::Required)]
    #[serde(default)]
    tls: TlsMode,
    /// The CA certificates as PEM text, not a file name. Requires `tls` to be `verify-ca` or `verify-identity`.
    #[schemars(example = &"-----BEGIN CERTIFICATE-----\n…\n-----END CERTIFICATE-----")]
    #[schemars(extend("x-format" = TextFormat::CaCertificates))]
    ca: Option<String>,
    /// Pins the server's certificate: `sha256:` and the 64 hexadecimal digits that `peer check` prints.
    #[schemars(example = &"sha256:3f1c…", extend("x-format" = TextFormat::Fingerprint))]
    certificate: Option<String>,
}

impl MysqlLogin {
    fn new(database: &DatabaseSpec) -> Self {
        Self {
            user: database.user.clone(),
            password: database.password.clone(),
            tls: database.tls,
            ca: database.tls_ca.clone(),
            certificate: (database.tls_certificate.as_ref()).map(|digits| format!("{FINGERPRINT_PREFIX}{digits}")),
        }
    }

    /// Returns the first server that these keys name, and the addresses of the others.
    fn at_each(
        self,
        host: Option<String>,
        port: Option<u16>,
        hosts: Option<Vec<String>>,
    ) -> Result<(DatabaseSpec, Vec<HostAndPort>), &'static str> {
        let addresses = match hosts {
            Some(hosts) => parse_addresses(&hosts)?,
            None => Vec::from_iter(host.map(|host| (host, port.unwrap_or(MYSQL_PORT)))),
        };
        let ((host, port), others) = addresses.split_first().ok_or("a server has no host")?;
        Ok((self.at(host.clone(), *port), others.to_vec()))
    }

    fn at(self, host: String, port: u16) -> DatabaseSpec {
        DatabaseSpec {
            host,
            port,
            user: self.user,
            password: self.password,
            tls: self.tls,
            tls_ca: self.ca,
            tls_certificate: (self.certificate).map(|text| text.trim_start_matches(FINGERPRINT_PREFIX).to_owned()),
            ignores_binlog: false,
        }
    }
}

/// The MySQL or MariaDB server that the job reads. Either `host` or `hosts` is required.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "source", title = "`[source]`")]
#[schemars(extend("allOf" = [{ "oneOf": [{ "required": ["host"] }, { "required": ["hosts"] }] }]))]
pub(super) struct SourceSection {
    #[serde(flatten)]
    servers: SourceServers,
    #[serde(flatten)]
    settings: SourceSpec,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct SourceServers {
    /// The kind of source. Use `mysql` for MariaDB too.
    #[serde(default)]
    kind: MysqlKind,
    /// The host name or address of the server, without a port, or `group:NAME` for a database group.
    #[schemars(length(min = 1), example = &"db1.example")]
    #[schemars(extend("x-format" = TextFormat::Host, "x-see" = "../guides/database-groups.md"))]
    host: Option<String>,
    /// The port of `host`. Not allowed with `hosts` or a group.
    #[schemars(range(min = 1), example = 3307, extend("default" = MYSQL_PORT, "x-explicit" = true))]
    port: Option<u16>,
    /// The servers of a group, or a primary and its replicas, in place of `host` and `port`. The job reads the primary, and follows a
    /// failover.
    /// When you update the job, the new list must include at least one server from the old list.
    #[schemars(length(min = 1, max = SERVERS_MAX))]
    #[schemars(extend("examples" = [["db1:3306", "db2:3306"]]))]
    #[schemars(extend("uniqueItems" = true))]
    #[schemars(extend("x-format" = TextFormat::Address))]
    #[schemars(extend("x-see" = "../guides/several-servers.md"))]
    #[schemars(extend("x-type" = "array of 1 to 9 `HOST:PORT`"))]
    hosts: Option<Vec<String>>,
    #[serde(flatten)]
    login: MysqlLogin,
    /// With `false`, the job copies without reading the binary log, so the copy is exact only if nothing writes to the source.
    /// Requires `start = "snapshot-only"`, a single server and no `relay`.
    #[schemars(extend("default" = true))]
    binlog: Option<bool>,
}

impl SourceServers {
    /// Returns the first server, and the addresses of the others.
    fn into_servers(self) -> Result<(DatabaseSpec, Vec<HostAndPort>), &'static str> {
        let (first, standbys) = self.login.at_each(self.host, self.port, self.hosts)?;
        let endpoint = DatabaseSpec {
            ignores_binlog: self.binlog == Some(false),
            ..first
        };
        Ok((endpoint, standbys))
    }
}

impl From<SourceSpec> for SourceSection {
    fn from(source: SourceSpec) -> Self {
        let endpoint = &source.endpoint;
        let has_one_host = source.standbys.is_empty();
        let servers = SourceServers {
            kind: MysqlKind::Mysql,
            host: has_one_host.then(|| endpoint.host.clone()),
            port: port_key(endpoint).filter(|_| has_one_host),
            hosts: (!has_one_host).then(|| format_addresses(endpoint, &source.standbys)),
            login: MysqlLogin::new(endpoint),
            binlog: Some(!endpoint.ignores_binlog),
        };
        Self {
            servers,
            settings: source,
        }
    }
}

impl TryFrom<SourceSection> for SourceSpec {
    type Error = &'static str;

    fn try_from(table: SourceSection) -> Result<Self, Self::Error> {
        let (endpoint, standbys) = table.servers.into_servers()?;
        Ok(Self {
            endpoint,
            standbys,
            ..table.settings
        })
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct SinkServers {
    /// The kind of target.
    #[serde(default)]
    kind: MysqlKind,
    /// The host name or address of the server, without a port, or `group:NAME` for a database group. The target must not be the
    /// source. To change the address, stop the job first. The job then continues from the progress that is stored on the new
    /// server. If that server has none, a job that has already committed transactions fails with PEER1324.
    #[schemars(length(min = 1), example = &"db9.example")]
    #[schemars(extend("x-format" = TextFormat::Host, "x-see" = "../guides/database-groups.md"))]
    host: Option<String>,
    /// The port of `host`. Not allowed with `hosts` or a group. To change the port, stop the job first.
    #[schemars(range(min = 1), example = 3307, extend("default" = MYSQL_PORT, "x-explicit" = true))]
    port: Option<u16>,
    /// The servers of a group or a Galera cluster, or a primary and its replicas, in place of `host` and `port`. The job writes to the
    /// primary, and follows a failover. To change the list, stop the job first.
    #[schemars(length(min = 1, max = SERVERS_MAX))]
    #[schemars(extend("examples" = [["db8:3306", "db9:3306"]]))]
    #[schemars(extend("uniqueItems" = true))]
    #[schemars(extend("x-format" = TextFormat::Address))]
    #[schemars(extend("x-see" = "../guides/several-servers.md"))]
    #[schemars(extend("x-type" = "array of 1 to 9 `HOST:PORT`"))]
    hosts: Option<Vec<String>>,
    #[serde(flatten)]
    login: MysqlLogin,
}

impl SinkServers {
    fn new(sink: &MysqlSink) -> Self {
        let endpoint = &sink.endpoint;
        let has_one_host = sink.standbys.is_empty();
        Self {
            kind: MysqlKind::Mysql,
            host: has_one_host.then(|| endpoint.host.clone()),
            port: port_key(endpoint).filter(|_| has_one_host),
            hosts: (!has_one_host).then(|| format_addresses(endpoint, &sink.standbys)),
            login: MysqlLogin::new(endpoint),
        }
    }

    fn into_servers(self) -> Result<(DatabaseSpec, Vec<HostAndPort>), &'static str> {
        self.login.at_each(self.host, self.port, self.hosts)
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct KafkaBrokers {
    /// The kind of target.
    kind: KafkaKind,
    /// The bootstrap brokers. An update may name other brokers of the same cluster.
    #[schemars(length(min = 1, max = SERVERS_MAX))]
    #[schemars(extend("examples" = [["kafka1:9092", "kafka2:9092"]], "uniqueItems" = true, "x-format" = TextFormat::Address))]
    #[schemars(extend("x-type" = "array of 1 to 9 `HOST:PORT`"))]
    brokers: Vec<String>,
    /// The SASL user. Required with `password` or `sasl`.
    #[schemars(length(min = 1), example = &"peer", extend("x-default" = "no login"))]
    user: Option<String>,
    /// The password, or the name of a secret that is stored on the peers.
    #[schemars(with = "PasswordSchema", extend("examples" = [{ "secret": "kafka" }], "x-see" = "../operations/secrets.md"))]
    #[serde(default)]
    password: Secret,
    /// The secret that holds the certificate and private key for [mutual TLS](../guides/kafka.md#client-certificates) without
    /// SASL. Not allowed with `user`, because a SASL login presents the certificate of the secret in `password`.
    #[schemars(extend("examples" = [{ "secret": "kafka" }]))]
    client_certificate: Option<SecretTable>,
    /// The TLS mode. `required` encrypts but accepts any certificate.
    #[schemars(extend("enum" = [TlsMode::VerifyIdentity, TlsMode::Required, TlsMode::Disabled]))]
    #[schemars(extend("x-implied" = "`\"verify-identity\"` with `user`, `client_certificate` or `ca`, otherwise `\"disabled\"`"))]
    tls: TlsMode,
    /// The CA certificates as PEM text, not a file name. Requires `tls` to be `verify-identity`.
    #[schemars(example = &"-----BEGIN CERTIFICATE-----\n…\n-----END CERTIFICATE-----")]
    #[schemars(extend("x-format" = TextFormat::CaCertificates, "x-default" = "the public CAs"))]
    ca: Option<String>,
}

impl KafkaBrokers {
    fn new(sink: &KafkaSink) -> Self {
        let endpoint = &sink.endpoint;
        let client_certificate = endpoint
            .certificate_secret()
            .map(|name| SecretTable { secret: name.to_owned() });
        Self {
            kind: KafkaKind::Kafka,
            brokers: format_addresses(endpoint, &sink.other_brokers),
            user: (!endpoint.user.is_empty()).then(|| endpoint.user.clone()),
            password: match client_certificate {
                Some(_) => Secret::default(),
                None => endpoint.password.clone(),
            },
            client_certificate,
            tls: endpoint.tls,
            ca: endpoint.tls_ca.clone(),
        }
    }

    fn add_to(self, settings: KafkaSink) -> Result<KafkaSink, &'static str> {
        let addresses = parse_addresses(&self.brokers)?;
        let ((host, port), other_brokers) = addresses.split_first().ok_or("the sink has no broker")?;
        let endpoint = DatabaseSpec {
            host: host.clone(),
            port: *port,
            user: self.user.unwrap_or_default(),
            // A sink has one secret, so placement and the secret's policy treat a certificate exactly like a password.
            password: (self.client_certificate).map_or(self.password, |table| Secret::Named(table.secret)),
            tls: self.tls,
            tls_ca: self.ca,
            ..DatabaseSpec::default()
        };
        Ok(KafkaSink {
            endpoint,
            other_brokers: other_brokers.to_vec(),
            ..settings
        })
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub(super) enum SinkSection {
    Mysql(Box<MysqlSinkTable>),
    Kafka(Box<KafkaSinkTable>),
}

/// The MySQL or MariaDB server that the job writes to. Either `host` or `hosts` is required.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "mysql-sink", title = "`[sink]` for MySQL")]
#[schemars(extend("allOf" = [{ "oneOf": [{ "required": ["host"] }, { "required": ["hosts"] }] }]))]
pub(super) struct MysqlSinkTable {
    #[serde(flatten)]
    servers: SinkServers,
    #[serde(flatten)]
    settings: MysqlSink,
    #[serde(flatten)]
    placement: SinkPlacement,
}

/// The Kafka cluster that the job writes to. The keys in this section refer to tables and columns by their names in the records,
/// that is, after any renaming by `to`.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "kafka-sink", title = "`[sink]` for Kafka", extend("x-see" = "../guides/kafka.md"))]
pub(super) struct KafkaSinkTable {
    #[serde(flatten)]
    brokers: KafkaBrokers,
    #[serde(flatten)]
    settings: KafkaSink,
    #[serde(flatten)]
    placement: SinkPlacement,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct SinkPlacement {
    /// Conditions that a peer must meet to run the sink task.
    #[serde(default)]
    constraint: Vec<Constraint>,
    #[serde(flatten)]
    preferences: Preferences,
}

impl From<SinkTaskSpec> for SinkSection {
    fn from(sink: SinkTaskSpec) -> Self {
        let placement = SinkPlacement {
            constraint: sink.constraints,
            preferences: sink.preferences,
        };
        match sink.kind {
            SinkSpec::Mysql(settings) => Self::Mysql(Box::new(MysqlSinkTable {
                servers: SinkServers::new(&settings),
                settings,
                placement,
            })),
            SinkSpec::Kafka(settings) => Self::Kafka(Box::new(KafkaSinkTable {
                brokers: KafkaBrokers::new(&settings),
                settings: *settings,
                placement,
            })),
        }
    }
}

impl TryFrom<SinkSection> for SinkTaskSpec {
    type Error = &'static str;

    fn try_from(table: SinkSection) -> Result<Self, Self::Error> {
        let (kind, placement) = match table {
            SinkSection::Mysql(table) => {
                let (endpoint, standbys) = table.servers.into_servers()?;
                let sink = MysqlSink {
                    endpoint,
                    standbys,
                    ..table.settings
                };
                (SinkSpec::Mysql(sink), table.placement)
            }
            SinkSection::Kafka(table) => {
                let sink = table.brokers.add_to(table.settings)?;
                (SinkSpec::Kafka(Box::new(sink)), table.placement)
            }
        };
        Ok(Self {
            kind,
            constraints: placement.constraint,
            preferences: placement.preferences,
        })
    }
}

/// Returns the value of `port`, which a job file omits for a database group.
fn port_key(database: &DatabaseSpec) -> Option<u16> {
    (database.group().is_none() || database.port != MYSQL_PORT).then_some(database.port)
}

fn format_addresses(first: &DatabaseSpec, others: &[HostAndPort]) -> Vec<String> {
    let others = others.iter().map(|(host, port)| format_address(host, *port));
    once(format_address(&first.host, first.port)).chain(others).collect()
}

fn parse_addresses(addresses: &[String]) -> Result<Vec<HostAndPort>, &'static str> {
    let parsed: Option<_> = addresses.iter().map(|address| split_address(address)).collect();
    parsed.ok_or("an address is not HOST:PORT")
}
