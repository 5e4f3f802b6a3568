//! Logins against the real authentication plugins, through Unix sockets, and with renewed certificates.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use itertools::Itertools;
use nix::unistd::{User, geteuid};
use peer_mysql::session::Session;
use peer_replication::job::database::{CommandLineLogin, DatabaseSpec, Secret};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tempfile::TempDir;

use crate::support::cluster::TestCluster;
use crate::support::programs::tool;
use crate::support::servers::{self, Server, servers};
use crate::support::target::with_connector;
use crate::support::{accounts, guard};

/// The owner of a machine with one peer. The source has a table `t` with one row.
struct Owner {
    cluster: TestCluster,
    home: TempDir,
}

impl Owner {
    fn new(name: &str, source: Server) -> Self {
        let cluster = TestCluster::builder(name).source(source).tables(&["t"]).one_peer().build();
        cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'a')"]);
        Self {
            cluster,
            home: TempDir::new().unwrap(),
        }
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.home.path().join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
    }

    /// Runs a command in the home directory; `{}` is the schema. Returns all output on one line, as an error if the command fails.
    fn run(&self, line: &str) -> Result<String, String> {
        let line = self.cluster.expand(line);
        let mut command = self.cluster.peers.any().command(&line.split_whitespace().collect_vec());
        command
            .current_dir(self.home.path())
            .env("HOME", self.home.path())
            .env("PEER_DATA_DIR", self.cluster.peers.any().data_dir())
            .env_remove("XDG_CONFIG_HOME")
            .env_remove("PEER_LOG")
            .stdin(Stdio::null());
        let output = command.output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
            .split_whitespace()
            .join(" ");
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    #[track_caller]
    fn assert_refused(&self, line: &str, reason: &str) {
        let output = self.run(line).expect_err(line);
        assert!(output.contains(reason), "{output}");
    }

    /// Stores the secret `src` for the source.
    fn set_secret(&self, flags: &str) {
        self.run(&format!("secret set src --for {} {flags}", address(self.cluster.source)))
            .unwrap();
    }

    /// Returns the path of a job that logs in to the source as `user`, with the secret `src`.
    fn job_as(&self, user: &str) -> String {
        self.job_with(&format!("user = \"{user}\"\npassword = {{ secret = \"src\" }}\n"))
    }

    fn job_with(&self, login: &str) -> String {
        let file = self
            .cluster
            .rewritten_file(|text| accounts::with_login(text, accounts::SOURCE, login));
        accounts::grant_for_job_file(&[&file]);
        file
    }

    fn await_streamed_row(&self, id: u32) {
        self.cluster.on_source(&[&format!("INSERT INTO {{}}.t VALUES ({id}, 'b')")]);
        self.cluster.await_equal();
    }

    fn create_administrator(&self, server: Server, account: &str, identified: &str) {
        let create = format!("CREATE USER {account} IDENTIFIED {identified}");
        let grant = format!("GRANT ALL ON *.* TO {account} WITH GRANT OPTION");
        self.cluster.run(&server, &[&create, &grant]);
    }

    fn socket(&self, server: Server) -> String {
        self.cluster.text(&server, "SELECT @@socket")
    }

    /// Creates `dba@localhost`, which only this process's user can use, and makes the source's socket the default one.
    fn with_socket_account(name: &str) -> Self {
        let owner = Self::new(name, servers::start_series("mariadb-11", "source", &[]));
        let source = owner.cluster.source;
        owner.create_administrator(source, "dba@localhost", &format!("WITH unix_socket AS '{}'", system_user()));
        owner.write(".my.cnf", &format!("[client]\nsocket = {}\n", owner.socket(source)));
        owner
    }
}

fn address(server: Server) -> String {
    format!("127.0.0.1:{}", server.port)
}

fn system_user() -> String {
    User::from_uid(geteuid()).unwrap().unwrap().name
}

fn mariadb_with_plugins(flags: &[&str]) -> Server {
    let output = Command::new(guard::script("mysql"))
        .args(["--server", "mariadb-11", "plugins"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let directory = format!("--plugin-dir={}", String::from_utf8_lossy(&output.stdout).trim());
    let load = "--plugin-load-add=auth_ed25519;auth_parsec;auth_pam_v1";
    servers::start_series("mariadb-11", "source", &[&[directory.as_str(), load], flags].concat())
}

fn login(server: Server, user: &str, password: &str) -> DatabaseSpec {
    DatabaseSpec {
        password: Secret::Text(password.into()),
        ..accounts::endpoint(server, user)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn sha256_password_is_sent_only_to_a_verified_server() {
    let server = servers().source;
    let user = format!("sha256_{}", std::process::id());
    server
        .run(&[&format!("CREATE USER {user} IDENTIFIED WITH sha256_password BY 'right'")])
        .await;
    Session::connect(&with_connector(&login(server, &user, "right")))
        .await
        .unwrap()
        .close()
        .await;
    let wrong = Session::connect(&with_connector(&login(server, &user, "wrong")))
        .await
        .unwrap_err();
    assert_eq!(wrong.server_code(), Some(1045), "{wrong}");
    let unverified = DatabaseSpec {
        tls_certificate: None,
        ..login(server, &user, "right")
    };
    assert_eq!(
        Session::connect(&with_connector(&unverified)).await.unwrap_err().code(),
        "PEER2085"
    );
    server.run(&[&format!("DROP USER {user}")]).await;
}

#[test]
#[ignore = "needs MySQL"]
fn ed25519_and_parsec_log_in_and_an_unsupported_plugin_is_named() {
    tool(&["pam-service"]);
    let source = mariadb_with_plugins(&[]);
    let owner = Owner::new("signatures", source);
    for (user, plugins) in [
        ("ed", "ed25519"),
        ("par", "parsec"),
        ("either", "pam USING 'peer-test' OR ed25519"),
    ] {
        owner.create_administrator(source, user, &format!("VIA {plugins} USING PASSWORD('right')"));
        let copy = |password| format!("copy mysql://{user}:{password}@{}/{{}}?tls=disabled -", address(source));
        owner.run(&copy("right")).unwrap();
        owner.assert_refused(&copy("wrong"), "Access denied");
    }
    owner.create_administrator(source, "asked", "VIA pam USING 'peer-test'");
    owner.assert_refused(
        &format!("copy mysql://asked:token-1@{}/{{}} -", address(source)),
        "plugin `dialog`",
    );

    owner.write("password", "right");
    owner.set_secret("--password-file password");
    owner.run(&format!("submit {} --wait", owner.job_as("par"))).unwrap();
    owner.await_streamed_row(2);
}

#[test]
#[ignore = "needs MySQL"]
fn p13_clear_text_is_used_only_at_the_request_of_the_machines_owner() {
    tool(&["pam-service"]);
    let source = mariadb_with_plugins(&["--pam-use-cleartext-plugin"]);
    let owner = Owner::new("cleartext", source);
    owner.create_administrator(source, "cloud", "VIA pam USING 'peer-test'");
    // Cloud tokens are longer than the 255 bytes that fit into a handshake response.
    let token = format!("token-{}", "7".repeat(300));

    let url = format!(
        "mysql://cloud:{token}@{}/{{}}?certificate=sha256:{}",
        address(source),
        source.certificate()
    );
    owner.assert_refused(&format!("copy {url} -"), "cleartext=true");
    owner.run(&format!("copy {url}&cleartext=true -")).unwrap();

    let job = owner.job_with(&accounts::login_with(source, "cloud", &token));
    owner.assert_refused(&format!("check {job}"), "`mysql_clear_password`");
    let submit = format!("submit {} --wait", owner.job_as("cloud"));
    owner.write("token", "expired");
    owner.set_secret("--password-file token");
    owner.assert_refused(&submit, "--cleartext");
    owner.set_secret("--password-file token --cleartext");
    owner.assert_refused(&submit, "Access denied");
    owner.write("token", &token);
    owner.run(&submit).unwrap();
    owner.await_streamed_row(2);
}

#[test]
#[ignore = "needs MySQL"]
fn copy_logs_in_through_the_sockets_of_both_servers() {
    let owner = Owner::with_socket_account("sockets");
    let target = servers::start_series("8.0", "target", &["--plugin-load-add=auth_socket.so"]);
    let socket = owner.socket(target);
    owner.create_administrator(target, "dba@localhost", &format!("WITH auth_socket AS '{}'", system_user()));
    let copy = |account: &str| format!("copy mysql://dba@localhost/{{}} mysql://{account}@localhost?socket={socket}");
    for plugin in ["sha256_password", "caching_sha2_password"] {
        owner.create_administrator(target, &format!("{plugin}@localhost"), &format!("WITH {plugin} BY 'right'"));
        owner.run(&(copy(&format!("{plugin}:right")) + " --dry-run")).unwrap();
    }
    owner.assert_refused(&(copy("dba") + ".missing"), "?socket=PATH");
    owner.run(&copy("dba")).unwrap();
    owner.cluster.await_rows(target, "1a");
}

#[test]
#[ignore = "needs MySQL"]
fn grants_use_the_socket_only_for_the_accepted_server_behind_it() {
    let owner = Owner::with_socket_account("socketgrants");
    let source = address(owner.cluster.source);
    let target = address(servers().target);
    let name = format!("socket{}", std::process::id());
    owner
        .run(&format!(
            "init mysql://{source}/{{}} mysql://{target} --name {name} --out job.toml"
        ))
        .unwrap();

    // Like a newly installed server, the source now refuses TCP clients before its greeting.
    owner
        .cluster
        .on_source(&["DELETE FROM mysql.global_priv WHERE host <> 'localhost'", "FLUSH PRIVILEGES"]);
    let apply = "grants job.toml --admin-user dba --apply";
    owner.assert_refused(
        &format!("{apply}=target --trust-server {target}"),
        &format!("PEER1304 database {target}"),
    );
    owner.assert_refused(&format!("{apply}=source"), &format!("--trust-server {source}"));
    owner.run(&format!("{apply}=source --trust-server {source}")).unwrap();
    owner.run("grants job.toml --apply=target").unwrap();
    owner.run("submit job.toml --wait").unwrap();
    owner.cluster.await_rows(servers().target, "1a");
}

#[test]
#[ignore = "needs MySQL"]
fn p13_job_uses_a_socket_only_as_the_account_that_its_secret_names() {
    let owner = Owner::with_socket_account("socketjob");
    let socket = owner.socket(owner.cluster.source);
    let job = owner.job_with(&format!("user = \"dba\"\nsocket = \"{socket}\"\n"));
    owner.assert_refused(&format!("check {job}"), "PEER1102");

    owner.set_secret(&format!("--socket {socket} --socket-user dba --no-password"));
    owner.assert_refused(&format!("check {}", owner.job_as("root")), "only for the account `dba`");
    owner.assert_refused(
        &format!("grants {} --apply=source", owner.job_as("intruder")),
        "has no password",
    );
    owner.run(&format!("submit {} --wait", owner.job_as("dba"))).unwrap();
    owner.await_streamed_row(2);
}

#[test]
fn p13_command_line_login_cannot_travel_between_peers() {
    let login = CommandLineLogin {
        password: String::new(),
        public_keys: Vec::new(),
        socket: Some("/run/a".into()),
        allows_cleartext: true,
    };
    assert!(serde_json::to_string(&Secret::CommandLine(Box::new(login))).is_err());
    for variant in ["command_line", "CommandLine"] {
        let forged = format!(r#"{{ "{variant}": {{ "password": "", "socket": "/run/a", "allows_cleartext": true }} }}"#);
        let error = serde_json::from_str::<Secret>(&forged).unwrap_err();
        assert!(error.to_string().contains("did not match any variant"), "{error}");
    }
}

fn new_ca() -> CertifiedIssuer<'static, KeyPair> {
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.distinguished_name.push(DnType::CommonName, "Test CA");
    CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap()
}

#[test]
#[ignore = "needs MySQL"]
fn secret_bound_to_a_ca_accepts_only_renewals_for_its_host_name() {
    let source = servers::start_series("mariadb-11", "source", &[]);
    let owner = Owner::new("renewal", source);
    let renew = |ca: &CertifiedIssuer<'_, KeyPair>, name: &str| {
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new([name.to_owned()])
            .unwrap()
            .signed_by(&key, ca)
            .unwrap();
        let data = source.data_folder();
        fs::write(format!("{data}/server-cert.pem"), certificate.pem()).unwrap();
        fs::write(format!("{data}/server-key.pem"), key.serialize_pem()).unwrap();
        owner.cluster.on_source(&["FLUSH LOCAL SSL"]);
    };
    let ca = new_ca();
    owner.write("ca.pem", &ca.pem());
    owner.write("password", "right");
    let job = owner.job_as("renewed");
    let check = format!("check {job}");
    let apply = format!("grants {job} --apply=source");

    owner.set_secret("--password-file password");
    renew(&ca, "db.example");
    owner.assert_refused(&check, "peer secret trust src");
    owner.assert_refused("secret trust src --server-ca ca.pem", "--server-name");
    owner
        .run("secret trust src --server-ca ca.pem --server-name db.example")
        .unwrap();
    for (issuer, name) in [(&ca, "other.example"), (&new_ca(), "db.example")] {
        renew(issuer, name);
        // Storing the password again must not pin the impostor's certificate.
        owner.set_secret("--password-file password");
        owner.assert_refused(&check, "no valid certificate for `db.example`");
        owner.assert_refused(&apply, "no valid certificate for `db.example`");
    }

    renew(&ca, "127.0.0.1");
    owner.set_secret("--password-file password --server-ca ca.pem");
    owner.run(&apply).unwrap();
    owner.run(&format!("submit {job} --wait")).unwrap();
    renew(&ca, "127.0.0.1");
    owner.cluster.on_source(&["KILL USER renewed"]);
    owner.await_streamed_row(2);
}

#[test]
#[ignore = "needs MySQL"]
fn server_with_a_newer_version_is_accepted_with_a_warning() {
    let source = servers::start_series("mariadb-11", "source", &["--version=12.3.2-MariaDB"]);
    let owner = Owner::new("newer", source);
    let job = owner.job_with(&accounts::login(source, accounts::SOURCE));
    let output = owner.run(&format!("submit {job} --wait")).unwrap();
    assert!(output.contains("warn PEER1352"), "{output}");
    owner.await_streamed_row(2);
}
