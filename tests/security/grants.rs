//! What `peer grants --apply` gives to a job's accounts, and where it sends the administrator's password.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Stdio;

use itertools::Itertools;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder, SslOpts};
use serde_json::Value;
use tempfile::TempDir;

use crate::support::cluster::TestCluster;
use crate::support::peers::peer_command;
use crate::support::servers::{self, Server, servers};

/// A DBA with a home directory, next to a peer.
struct Dba {
    cluster: TestCluster,
    home: TempDir,
}

impl Dba {
    fn new(name: &str) -> Self {
        Self {
            cluster: TestCluster::builder(name).tables(&["t"]).one_peer().build(),
            home: TempDir::new().unwrap(),
        }
    }

    /// Returns the name of the job's account on both servers.
    fn user(&self) -> String {
        format!("{:.30}", self.cluster.schema.base)
    }

    /// Writes `job.toml`. `sink` holds more lines of that section.
    fn write_job(&self, schema: &str, sink: &str) {
        let login = |server: Server, secret: &str| {
            format!(
                "host = \"127.0.0.1\"\nport = {}\nuser = \"{}\"\npassword = {{ secret = \"{secret}\" }}",
                server.port,
                self.user()
            )
        };
        let text = format!(
            "name = \"{}\"\n[source]\n{}\n[sink]\n{}\nmeta_schema = \"{}\"\n{sink}\n[[tables]]\nschema = \"{schema}\"\n",
            self.cluster.job.name,
            login(servers().source, "src"),
            login(servers().target, "dst"),
            self.cluster.schema.meta
        );
        fs::write(self.home.path().join("job.toml"), self.cluster.expand(&text)).unwrap();
    }

    /// Returns standard output, or all output if the command fails.
    fn run(&self, args: &[&str]) -> Result<String, String> {
        let mut command = self.cluster.peers.any().command(args);
        command
            .current_dir(self.home.path())
            .env("HOME", self.home.path())
            .env_remove("XDG_CONFIG_HOME")
            .stdin(Stdio::null());
        let output = command.output().unwrap();
        if output.status.success() {
            Ok(String::from_utf8(output.stdout).unwrap())
        } else {
            Err(String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
        }
    }

    fn apply_on_target(&self, flags: &[&str]) -> Result<String, String> {
        self.run(&[&["grants", "job.toml", "--apply=target"], flags].concat())
    }

    fn has_account_on_target(&self) -> bool {
        let sql = format!("SELECT COUNT(*) FROM mysql.user WHERE user = '{}'", self.user());
        self.cluster.target_number(&sql) > 0
    }

    fn known_servers(&self) -> PathBuf {
        self.home.path().join(".config/peer/known_servers")
    }

    fn secret_file(&self) -> PathBuf {
        self.cluster.peers.any().data_dir().join("secrets/dst.toml")
    }

    fn target_password(&self) -> String {
        let secret = fs::read_to_string(self.secret_file()).unwrap();
        let password = secret.lines().find_map(|line| line.strip_prefix("password = ")).unwrap();
        password.trim_matches('"').to_owned()
    }

    /// Returns whether the target lets the job's account send a `BINLOG` statement.
    fn may_send_row_events(&self) -> bool {
        const NEEDS_GLOBAL_PRIVILEGE: u16 = 1227;
        let options = OptsBuilder::default()
            .ip_or_hostname("127.0.0.1")
            .tcp_port(servers().target.port)
            .user(Some(self.user()))
            .pass(Some(self.target_password()))
            .prefer_socket(false)
            .ssl_opts(SslOpts::default().with_danger_accept_invalid_certs(true));
        self.cluster.runtime.block_on(async {
            let mut conn = Conn::new(options).await.unwrap();
            // The server checks the privilege before it finds that this is not an event.
            match conn.query_drop("BINLOG 'AAAA'").await {
                Err(mysql_async::Error::Server(error)) => error.code != NEEDS_GLOBAL_PRIVILEGE,
                other => panic!("{other:?}"),
            }
        })
    }
}

#[test]
#[ignore = "needs MySQL"]
fn applied_grants_are_printed_and_never_cover_a_system_schema() {
    let dba = Dba::new("confined");
    for schema in ["/.*/", "/my.*/", "/S.*/", "/{}|.*_eu/"] {
        dba.write_job(schema, "");
        let refusal = dba.run(&["grants", "job.toml", "--apply"]).expect_err(schema);
        assert!(refusal.contains("PEER2231") && refusal.contains("/shop|crm/"), "{refusal}");
        assert!(!dba.has_account_on_target(), "{schema}");
    }

    dba.write_job("/{}|crm/", "");
    let printed = dba.apply_on_target(&[]).unwrap();
    assert!(printed.contains("TRIGGER, EVENT ON `crm`.* TO "), "{printed}");
    let global = format!(
        "SELECT GROUP_CONCAT(PRIVILEGE_TYPE) FROM information_schema.USER_PRIVILEGES \
         WHERE GRANTEE = \"'{}'@'%'\" AND PRIVILEGE_TYPE NOT IN ('USAGE', 'SESSION_VARIABLES_ADMIN', 'REPLICATION_APPLIER')",
        dba.user()
    );
    assert_eq!(dba.cluster.text(&servers().target, &global), "REPLICATION CLIENT");

    let json: Value = serde_json::from_str(&dba.apply_on_target(&["--json"]).unwrap()).unwrap();
    let statements = json["accounts"][0]["grants"].as_array().unwrap().iter();
    let statements: Vec<String> = statements.map(|sql| format!("{};", sql.as_str().unwrap())).collect();
    let lines: Vec<&str> = printed.lines().filter(|line| !line.starts_with("--")).collect();
    assert_eq!(statements, lines);

    // `peer check` does not suggest the grant that `--apply` refuses.
    dba.run(&["grants", "job.toml", "--apply=source"]).unwrap();
    assert!(!dba.run(&["check", "job.toml"]).unwrap().contains("PEER2061"));
    dba.write_job("/{}|.*_eu/", "");
    assert!(dba.run(&["check", "job.toml"]).unwrap_err().contains("PEER2089"));
    for secret in ["src", "dst"] {
        let allow = format!("peer secret allow {secret} --schema '*'");
        dba.cluster.peers.any().run_in_shell(&allow, "");
    }
    let report = dba.run(&["check", "job.toml", "--json"]).unwrap_err();
    assert!(
        report.contains("/shop|crm/") && !report.contains("GRANT SELECT ON *.*"),
        "{report}"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn default_account_on_mariadb_replicates_without_row_events() {
    servers::use_pair("mariadb-11", "mariadb-11");
    let dba = Dba::new("least_maria");
    dba.cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')"]);
    dba.write_job("{}", "");
    dba.run(&["grants", "job.toml", "--apply"]).unwrap();
    assert!(!dba.may_send_row_events());
    dba.run(&["submit", "job.toml", "--wait"]).unwrap();
    dba.cluster.on_source(&[
        "INSERT INTO {}.t VALUES (2, 'b'), (3, 'c')",
        "ALTER TABLE {}.t ADD COLUMN n INT",
        "UPDATE {}.t SET v = 'z' WHERE id = 1",
        "DELETE FROM {}.t WHERE id = 2",
    ]);
    dba.cluster.await_caught_up(&["t"]);

    dba.apply_on_target(&["--row-events"]).unwrap();
    assert!(dba.may_send_row_events());
}

#[test]
#[ignore = "needs MySQL"]
fn grants_do_not_create_an_account_without_a_password() {
    servers::use_pair("mariadb-11", "mariadb-11");
    let dba = Dba::new("other_host");
    dba.write_job("{}", "");
    dba.apply_on_target(&[]).unwrap();
    let user = dba.user();
    dba.cluster.on_target(&[&format!("RENAME USER {user} TO {user}@'127.0.0.1'")]);
    let refusal = dba.apply_on_target(&[]).expect_err("the account for all hosts is missing");
    assert!(refusal.contains("other hosts"), "{refusal}");
    let accounts = format!("SELECT COUNT(*) FROM mysql.user WHERE user = '{user}'");
    assert_eq!(dba.cluster.target_number(&accounts), 1);
}

#[test]
#[ignore = "needs MySQL"]
fn missing_secret_error_names_a_command_that_works_for_a_target() {
    let dba = Dba::new("missing");
    dba.write_job("{}", "");
    dba.run(&["grants", "job.toml", "--apply"]).unwrap();
    let secret = dba.secret_file();
    let password = dba.home.path().join("password");
    fs::write(&password, dba.target_password()).unwrap();
    fs::set_permissions(&password, fs::Permissions::from_mode(0o600)).unwrap();
    fs::remove_file(secret).unwrap();

    let refusal = dba.run(&["check", "job.toml"]).expect_err("the secret is missing");
    let command = format!("secret set dst --for 127.0.0.1:{} --use write", servers().target.port);
    assert!(refusal.split_whitespace().join(" ").contains(&command), "{refusal}");
    let data_dir = dba.cluster.peers.any().data_dir();
    let mut set = peer_command();
    set.args(command.split(' ')).arg("--data-dir").arg(data_dir);
    assert!(set.arg("--password-file").arg(password).status().unwrap().success());
    dba.run(&["submit", "job.toml", "--wait"]).unwrap();
}

#[test]
#[ignore = "needs MySQL"]
fn stored_password_goes_only_to_a_server_that_its_owner_accepted() {
    let dba = Dba::new("accepted");
    let target = servers().target;
    let address = format!("127.0.0.1:{}", target.port);
    let admin = format!("{:.26}_dba", dba.user());
    dba.cluster.on_target(&[
        &format!("CREATE USER {admin} IDENTIFIED BY 'stored'"),
        &format!("GRANT ALL ON *.* TO {admin} WITH GRANT OPTION"),
    ]);
    let options = dba.home.path().join(".my.cnf");
    let store_password = || fs::write(&options, format!("[client]\nuser = {admin}\npassword = stored\n")).unwrap();
    let pinned = format!("certificate = \"sha256:{}\"", target.certificate());
    let settings = ["", &pinned, "tls = \"disabled\""];

    store_password();
    for setting in settings {
        dba.write_job("{}", setting);
        let refusal = dba.apply_on_target(&[]).expect_err(setting);
        assert!(refusal.contains(&format!("--trust-server {address}")), "{refusal}");
    }
    assert!(dba.apply_on_target(&["--trust-server", "127.0.0.1:1"]).is_err());
    assert!(!dba.has_account_on_target());

    // A login without a password does not make the server a known one.
    fs::remove_file(&options).unwrap();
    dba.write_job("{}", "");
    dba.apply_on_target(&[]).unwrap();
    store_password();
    assert!(dba.apply_on_target(&[]).is_err());

    // Nor does a certificate that another command has remembered.
    fs::create_dir_all(dba.known_servers().parent().unwrap()).unwrap();
    fs::write(dba.known_servers(), format!("{address} sha256:{}\n", target.certificate())).unwrap();
    assert!(dba.apply_on_target(&[]).is_err());

    dba.apply_on_target(&["--trust-server", &address]).unwrap();
    dba.apply_on_target(&[]).unwrap();

    fs::write(dba.known_servers(), format!("{address} sha256:{}\n", "0".repeat(64))).unwrap();
    for setting in settings {
        dba.write_job("{}", setting);
        let refusal = dba.apply_on_target(&["--trust-server", &address]).expect_err(setting);
        assert!(refusal.contains("impersonating"), "{refusal}");
    }
    dba.cluster.on_target(&[&format!("DROP USER {admin}")]);
}

#[test]
#[ignore = "needs MySQL"]
fn secrets_reach_the_peer_from_any_directory() {
    let dba = Dba::new("anywhere");
    dba.write_job("{}", "");
    let peer = dba.cluster.peers.any();
    let command = |side: &str| {
        let mut command = peer_command();
        command.args(["grants", "job.toml", side]).current_dir(dba.home.path());
        command.env("HOME", dba.home.path()).env_remove("XDG_CONFIG_HOME");
        command
    };
    let by_port = command("--apply=source")
        .env("PEER_ADDRESS", peer.run_field("http"))
        .output()
        .unwrap();
    assert!(by_port.status.success(), "{by_port:?}");
    let by_data_dir = command("--apply=target")
        .env("PEER_ADDRESS", dba.home.path())
        .env("PEER_DATA_DIR", peer.data_dir())
        .output()
        .unwrap();
    assert!(by_data_dir.status.success(), "{by_data_dir:?}");
    dba.run(&["check", "job.toml"]).unwrap();
}
