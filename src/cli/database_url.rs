//! The URLs of `peer copy` and `peer init`: `mysql://USER:PASSWORD@HOST:PORT[,HOST:PORT…]/SCHEMA`, `kafka://HOST:PORT/TOPIC_PREFIX` and `-`.

use std::iter::once;
use std::path::PathBuf;

use itertools::Itertools;
use peer_flow::login::secrets;
use peer_replication::diagnostic::{Diagnostic, Diagnostics, ErrorCode};
use peer_replication::job::SERVERS_MAX;
use peer_replication::job::database::{DatabaseSpec, TlsMode};
use percent_encoding::percent_decode_str;
use url::Url;

use crate::commands::error::{CommandError, CommandErrorKind};
use crate::config::url_host::host_of;

const FORM: &str = "mysql://USER@HOST[:PORT][/SCHEMA]";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum UrlKind {
    #[default]
    Mysql,
    Kafka,
    Stdout,
}

/// Who chose a server. The user's stored passwords go only to a server that the user has chosen or accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ChosenBy {
    #[default]
    User,
    /// `is_trusted` means that `--trust-server` names the server too.
    JobFile { is_trusted: bool },
}

/// A parsed URL. It has no `Debug`, because it may hold a password.
#[derive(Clone, Default)]
pub(super) struct DatabaseUrl {
    pub kind: UrlKind,
    pub host: String,
    pub port: u16,
    /// The other servers of a list.
    pub others: Vec<(String, u16)>,
    pub user: Option<String>,
    pub password: Option<String>,
    /// A password that the user has given for another server of the same site. Like a stored one, it goes only to an accepted server.
    pub site_password: Option<String>,
    /// The schema, or the prefix of the topics.
    pub path: Option<String>,
    /// `?tls=`, a value of `tls` in a job file.
    pub tls: Option<TlsMode>,
    /// `?certificate=`: SHA-256 in hex.
    pub certificate: Option<String>,
    /// The CA of a job file, as PEM. A URL cannot have one.
    pub ca: Option<String>,
    /// `?socket=`, the path of a Unix socket.
    pub socket: Option<PathBuf>,
    /// Whether the host is `localhost` without a port, which means a Unix socket, as it does for the `mysql` client.
    pub uses_socket: bool,
    /// `?cleartext=true`, which allows `mysql_clear_password`.
    pub allows_cleartext: bool,
    pub chosen_by: ChosenBy,
}

impl DatabaseUrl {
    /// Reads the source and the target.
    ///
    /// # Errors
    /// Either URL is invalid. Each fault names the invalid part, but never quotes the whole URL.
    pub(super) fn pair(source: &str, target: &str) -> Result<(Self, Self), CommandError> {
        let source = Self::parse(source).and_then(|url| match url {
            Self {
                kind: UrlKind::Kafka | UrlKind::Stdout,
                ..
            } => Err(("scheme", "a source that is not MySQL".to_owned())),
            url => Ok(url),
        });
        let is_whole_server = source.as_ref().is_ok_and(|source| source.path.is_none());
        let target = Self::parse(target).and_then(|url| match url.kind {
            UrlKind::Mysql if is_whole_server && url.path.is_some() => {
                Err(("schema", "a schema, although the source URL has none".to_owned()))
            }
            _ => Ok(url),
        });
        match (source, target) {
            (Ok(source), Ok(target)) => Ok((source, target)),
            (source, target) => {
                let fault = |(side, url): (&str, Result<Self, (&str, String)>)| {
                    let (part, found) = url.err()?;
                    let expected = if side == "source" {
                        FORM.to_owned()
                    } else {
                        format!("{FORM}, kafka://HOST[:PORT]/TOPIC_PREFIX or -")
                    };
                    let fix = "correct the URL; write special characters in percent encoding, such as %40 for @ and %2F for /";
                    Some(Diagnostic::new(
                        ErrorCode::Usage,
                        format!("{part} of the {side} URL"),
                        found,
                        expected,
                        fix,
                    ))
                };
                let faults = [("source", source), ("target", target)].into_iter().filter_map(fault);
                Err(CommandError::new(CommandErrorKind::Usage, Diagnostics(faults.collect())))
            }
        }
    }

    pub(super) fn address(&self) -> String {
        secrets::endpoint(&self.host, self.port)
    }

    /// Returns the addresses of all servers.
    pub(super) fn addresses(&self) -> Vec<String> {
        let others = self.others.iter().map(|(host, port)| secrets::endpoint(host, *port));
        once(self.address()).chain(others).collect()
    }

    /// Returns a server of a job file. `trusted` holds the values of `--trust-server`.
    pub(super) fn from_database(database: &DatabaseSpec, trusted: &[String]) -> Self {
        let address = secrets::endpoint(&database.host, database.port);
        let is_trusted = secrets::allows_endpoint(trusted, &address);
        Self {
            chosen_by: ChosenBy::JobFile { is_trusted },
            certificate: database.tls_certificate.clone(),
            tls: Some(database.tls),
            ca: database.tls_ca.clone(),
            ..Self::at(UrlKind::Mysql, &database.host, database.port)
        }
    }

    fn at(kind: UrlKind, host: &str, port: u16) -> Self {
        Self {
            kind,
            host: host.trim_matches(['[', ']']).to_owned(),
            port,
            ..Self::default()
        }
    }

    /// Parses one URL. The error has the name of the invalid part, and its value.
    fn parse(text: &str) -> Result<Self, (&'static str, String)> {
        let (scheme, rest) = text.split_once("://").unwrap_or_default();
        let (authority, tail) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let (account, hosts) = authority.split_at(authority.rfind('@').map_or(0, |index| index + 1));
        let Some((first, others)) = hosts.split_once(',') else {
            return Self::parse_single(text);
        };
        let mut url = Self::parse_single(&format!("{scheme}://{account}{first}{tail}"))?;
        for other in others.split(',') {
            if other.parse::<u16>().is_ok() {
                return Err(("host", "a port without a host".to_owned()));
            }
            let other = Self::parse_single(&format!("{scheme}://{other}"))?;
            url.others.push((other.host, other.port));
        }
        let addresses = url.addresses();
        if let Some(repeated) = addresses.iter().duplicates().next() {
            return Err(("host", format!("{repeated} twice")));
        }
        if addresses.len() > SERVERS_MAX {
            return Err(("host", format!("more than {SERVERS_MAX} servers")));
        }
        if url.certificate.is_some() || url.socket.is_some() {
            return Err((
                "query",
                "`certificate` or `socket`, which identify one server, with several hosts".to_owned(),
            ));
        }
        Ok(url)
    }

    fn parse_single(text: &str) -> Result<Self, (&'static str, String)> {
        if text == "-" {
            return Ok(Self::at(UrlKind::Stdout, "stdout", 1));
        }
        let (kind, default_port) = match text.split_once("://").map(|(scheme, _)| scheme) {
            Some("mysql" | "mariadb") => (UrlKind::Mysql, 3306),
            Some("kafka") => (UrlKind::Kafka, 9092),
            _ => return Err(("scheme", "a URL that does not begin with a known scheme".to_owned())),
        };
        let url = Url::parse(text).map_err(|error| {
            (
                if error == url::ParseError::InvalidPort {
                    "port"
                } else {
                    "host"
                },
                error.to_string(),
            )
        })?;
        if url.fragment().is_some()
            || [url.path(), url.query().unwrap_or_default()]
                .iter()
                .any(|part| part.contains('@'))
        {
            return Err((
                "password or schema",
                "a `#`, `/`, `?` or `@` that is not percent-encoded".to_owned(),
            ));
        }
        let host = host_of(&url).ok_or(("host", "a missing or invalid name".to_owned()))?;
        // The parser removes these segments, which would select every schema.
        let mut segments = text.split('?').next().unwrap_or_default().split('/').skip(3);
        if segments.any(|segment| matches!(&*percent_decode_str(segment).decode_utf8_lossy(), "." | "..")) {
            return Err(("schema", "`.` or `..`, which only a job file can name".to_owned()));
        }
        let path = url.path().strip_prefix('/').unwrap_or_default();
        let path = path.strip_suffix('/').unwrap_or(path);
        if path.contains('/') {
            return Err(("schema", "more than one name".to_owned()));
        }
        let decoded = |part: &'static str, text: &str| match percent_decode_str(text).decode_utf8() {
            Ok(text) => Ok(Some(text.into_owned()).filter(|text| !text.is_empty())),
            Err(_) => Err((part, "a percent encoding that is not UTF-8".to_owned())),
        };
        let mut parsed = Self {
            user: decoded("user", url.username())?,
            password: decoded("password", url.password().unwrap_or_default())?,
            path: decoded("schema", path)?,
            uses_socket: kind == UrlKind::Mysql && host == "localhost" && url.port().is_none(),
            ..Self::at(
                kind,
                &host,
                Some(url.port().unwrap_or(default_port))
                    .filter(|port| *port > 0)
                    .ok_or(("port", "0".to_owned()))?,
            )
        };
        for (key, value) in url.query_pairs() {
            match (&*key, &*value, kind) {
                ("tls", "disabled", _) => parsed.tls = Some(TlsMode::Disabled),
                ("tls", "required", _) => parsed.tls = Some(TlsMode::Required),
                ("tls", ..) => return Err(("parameter `tls`", "neither `disabled` nor `required`".to_owned())),
                ("socket", path, _) if parsed.uses_socket => parsed.socket = Some(path.into()),
                ("socket", ..) => return Err(("parameter `socket`", "a port, or a host other than `localhost`".to_owned())),
                ("cleartext", "true", UrlKind::Mysql) => parsed.allows_cleartext = true,
                ("certificate", value, UrlKind::Mysql) => {
                    parsed.certificate = Some(secrets::fingerprint(value).ok_or((
                        "parameter `certificate`",
                        "not `sha256:` with 64 hexadecimal digits".to_owned(),
                    ))?);
                }
                _ => {
                    return Err((
                        "query",
                        format!(
                            "`{key}`, but the only parameters are `tls` and, for MySQL, `certificate`, `socket` and `cleartext=true`"
                        ),
                    ));
                }
            }
        }
        match (&parsed.certificate, parsed.tls) {
            (Some(_), Some(TlsMode::Disabled)) => Err((
                "parameter `certificate`",
                "a certificate together with tls=disabled".to_owned(),
            )),
            (None, _) if parsed.allows_cleartext => Err((
                "parameter `cleartext`",
                "no `certificate` that verifies the server".to_owned(),
            )),
            _ => Ok(parsed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_every_url_component() {
        let (source, target) =
            DatabaseUrl::pair("mysql://m%40e:p%2Fw@[::1]:3307/sh%20op?tls=disabled", "kafka://broker").expect("valid");
        let parts = [source.user.as_deref(), source.password.as_deref(), source.path.as_deref()];
        assert_eq!(parts, [Some("m@e"), Some("p/w"), Some("sh op")]);
        assert_eq!(
            (source.address(), source.tls, target.address()),
            ("[::1]:3307".into(), Some(TlsMode::Disabled), "broker:9092".into())
        );
    }

    #[test]
    fn reads_a_list_of_hosts() {
        let (source, _) = DatabaseUrl::pair("mysql://me:a,b@db1,db2:3307,[::1]/sh,op", "-").expect("valid");
        assert_eq!(source.addresses(), ["db1:3306", "db2:3307", "[::1]:3306"]);
        assert_eq!(
            (source.password.as_deref(), source.path.as_deref()),
            (Some("a,b"), Some("sh,op"))
        );
    }

    #[test]
    fn malformed_url_error_does_not_echo_url() {
        for (url, part) in [
            ("me:secret@old/shop", "scheme"),
            ("kafka://old/shop", "scheme"),
            ("mysql://me:secret@old,old:3306/shop", "host"),
            ("mysql://me:secret@old:3306,3307/shop", "host"),
            ("mysql://me:secret@a,b,c,d,e,f,g,h,i,j/shop", "host"),
            ("mysql://me:secret@old/shop/orders", "schema"),
            ("mysql://me:secret@old//shop/", "schema"),
            ("mysql://me:secret@old/..", "schema"),
            ("mysql://me:secret@old/%2E?tls=disabled", "schema"),
            ("mysql://me:secret@old:99999/shop", "port"),
            ("mysql://me:1/secret@old/shop", "password or schema"),
            ("mysql:///shop", "host"),
            ("mysql://me:secret@old,/shop", "host"),
            ("mysql://me:secret@old/shop?ssl=1", "query"),
            ("mysql://me:secret@old/shop?certificate=abc", "parameter `certificate`"),
            ("mysql://me:secret@old/shop?socket=/run/a", "parameter `socket`"),
            ("mysql://me:secret@localhost:3307/shop?socket=/run/a", "parameter `socket`"),
            ("mysql://me:secret@old/shop?cleartext=true", "parameter `cleartext`"),
        ] {
            let error = DatabaseUrl::pair(url, "-").err().expect(url).to_string();
            assert!(
                error.contains(&format!("{part} of the source URL")) && !error.contains("secret"),
                "{url}: {error}"
            );
        }
    }
}
