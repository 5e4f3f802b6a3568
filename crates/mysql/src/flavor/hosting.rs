//! Managed services: how to recognise them, how long they keep the binary log, and how their settings are changed.

use std::collections::BTreeMap;

/// The global variables that `Hosting::recognize` uses to identify a service.
pub(crate) const MARKERS: [&str; 5] = [
    "basedir",
    "aurora_version",
    "cloudsql_iam_authentication",
    "aad_auth_only",
    "rds_release_date",
];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::Display)]
pub(crate) enum Hosting {
    #[default]
    #[strum(to_string = "a self-managed server")]
    SelfManaged,
    #[strum(to_string = "Amazon RDS")]
    Rds,
    #[strum(to_string = "Amazon Aurora")]
    Aurora,
    #[strum(to_string = "Google Cloud SQL")]
    CloudSql,
    #[strum(to_string = "Azure Database for MySQL")]
    Azure,
    #[strum(to_string = "Alibaba Cloud ApsaraDB RDS")]
    Aliyun,
}

impl Hosting {
    /// Identifies the service that hosts a server. `address` is `host:port`, `version` is `VERSION()`, and `variables` holds the
    /// values of those `MARKERS` that exist on the server.
    pub(crate) fn recognize(address: &str, version: &str, variables: &BTreeMap<String, String>) -> Self {
        let has = |name: &str| variables.contains_key(name);
        let is_at = |domain: &str| address.to_lowercase().contains(&format!(".{domain}:"));
        let basedir = variables.get("basedir").map_or("", String::as_str);
        if has("aurora_version") || basedir.contains("/rdsdbbin/oscar") {
            Self::Aurora
        } else if basedir.contains("/rdsdbbin/") || is_at("rds.amazonaws.com") {
            Self::Rds
        } else if has("cloudsql_iam_authentication") || version.contains("-google") {
            Self::CloudSql
        } else if has("aad_auth_only") || version.contains("-azure") || is_at("database.azure.com") {
            Self::Azure
        } else if has("rds_release_date") || is_at("rds.aliyuncs.com") {
            Self::Aliyun
        } else {
            Self::SelfManaged
        }
    }

    /// Whether binlog retention is set by `binlog retention hours`, as shown by `mysql.rds_show_configuration`.
    pub(crate) fn has_rds_procedures(self) -> bool {
        matches!(self, Self::Rds | Self::Aurora)
    }

    /// Returns instructions for setting a global variable on this service; `None` if the variable is set with plain SQL. `value`
    /// may be quoted.
    pub(super) fn advice(self, name: &str, value: &str) -> Option<String> {
        let value = value.trim_matches('\'');
        let hours = || value.parse::<u64>().unwrap_or_default().div_ceil(3600);
        let place = match (self, name) {
            (Self::SelfManaged, _) => return None,
            (Self::Rds | Self::Aurora, "binlog_expire_logs_seconds") => {
                let hours = hours().min(if self == Self::Rds { 168 } else { 2160 });
                return Some(format!("CALL mysql.rds_set_configuration('binlog retention hours', {hours})"));
            }
            (Self::CloudSql, "binlog_expire_logs_seconds") => {
                return Some(format!(
                    "run gcloud sql instances patch INSTANCE --retained-transaction-log-days={}",
                    hours().div_ceil(24)
                ));
            }
            (Self::Aliyun, "binlog_expire_logs_seconds") => {
                return Some(format!(
                    "set the retention period of local logs to {} hours in the instance's backup settings",
                    hours()
                ));
            }
            (Self::Rds, "log_bin") => {
                return Some("enable automated backups: set the backup retention period to 1 day or more".to_owned());
            }
            (Self::Aurora, "log_bin") => {
                return Some("set binlog_format to ROW in the DB cluster parameter group, and reboot the writer".to_owned());
            }
            (Self::CloudSql, "log_bin") => return Some("run gcloud sql instances patch INSTANCE --enable-bin-log".to_owned()),
            (Self::Rds, _) => "DB parameter group",
            (Self::Aurora, _) => "DB cluster parameter group",
            (Self::CloudSql, _) => "database flags",
            (Self::Azure, _) => "server parameters",
            (Self::Aliyun, _) => "instance parameters",
        };
        let value = if value.is_empty() { "an empty value" } else { value };
        Some(format!("set {name} to {value} in the {place} of {self}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_service_by_variable_version_or_address() {
        for (address, version, (name, value), expected) in [
            ("db:3306", "8.0.36", ("basedir", "/usr/"), Hosting::SelfManaged),
            ("db:3306", "8.0.36", ("basedir", "/rdsdbbin/mysql-8.0.36.R2/"), Hosting::Rds),
            (
                "a.cluster-x.eu-west-1.rds.amazonaws.com:3306",
                "8.0.32",
                ("aurora_version", "3.05.2"),
                Hosting::Aurora,
            ),
            ("10.0.0.3:3306", "8.0.31-google", ("basedir", "/usr/"), Hosting::CloudSql),
            (
                "shop.mysql.database.azure.com:3306",
                "8.0.21",
                ("basedir", "/app/"),
                Hosting::Azure,
            ),
            ("db:3306", "5.7.44-log", ("rds_release_date", "20240831"), Hosting::Aliyun),
        ] {
            assert_eq!(
                Hosting::recognize(address, version, &[(name.into(), value.into())].into()),
                expected
            );
        }
    }
}
