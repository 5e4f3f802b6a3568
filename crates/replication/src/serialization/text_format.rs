//! The syntaxes of strings in a job file.

use serde::{Deserialize, Serialize};

/// The keyword `x-format` of the job file's schema. The program checks each format when it reads a job file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TextFormat {
    JobName,
    SecretName,
    DatacenterGlob,
    /// A host name or address without a port, or a database group.
    Host,
    /// `HOST:PORT`.
    Address,
    /// One or more certificates as PEM text.
    CaCertificates,
    /// `sha256:` and 64 hexadecimal digits.
    Fingerprint,
    GtidSet,
    /// RFC 3339 in whole seconds.
    Timestamp,
    /// The name of a MySQL schema, table or column.
    Identifier,
    /// An identifier in which `$1` refers to a capture group.
    TargetName,
    RowFilter,
    TopicName,
    TopicTemplate,
    /// A topic name that Kafka does not reserve for itself.
    UnreservedTopicName,
    /// An action in `on_ddl` that applies to `RENAME TABLE`.
    RenameAction,
    /// An entry of `filter.skip`.
    SkippedKind,
}
