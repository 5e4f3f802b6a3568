//! Nothing gets out: rows on the link without the key (P8), passwords to those they are not for, and nothing gets into the target
//! behind the source's words. Relays and fake servers play the attacker.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use peer_mysql::connector::Connector;
use peer_mysql::protocol::authentication::Identity;
use peer_mysql::session::Session;
use peer_replication::job::database::{DatabaseSpec, Secret, TlsMode};
use support::accounts;
use support::cluster::TestCluster;
use support::fake_server::{FakeServer, RewritingProxy};
use support::peers::{PeerGroup, peer_command, unused_address};
use support::relay::Relay;
use support::servers::servers;

use crate::support;
use crate::support::target::with_connector;

#[test]
#[ignore = "needs MySQL"]
fn p8_packet_capture_contains_no_plaintext_rows() {
    const WORD: &str = "SECRETROWTEXTSECRETROWTEXT";
    let mut cluster = TestCluster::builder("secrecy")
        .tables(&["t"])
        .columns("id INT PRIMARY KEY, v VARCHAR(200)")
        .build();
    let base = &cluster.schema.base;
    let insert = |from: u32| {
        let rows: Vec<String> = (from..from + 500).map(|id| format!("({id}, '{WORD} {id}')")).collect();
        format!("INSERT INTO {base}.t VALUES {}", rows.join(","))
    };
    cluster.on_source(&[&insert(0)]);

    // The source peer is only known by the address of the relay, so all row traffic passes there.
    let peers = &mut cluster.peers;
    let port = unused_address();
    let relay = Relay::start(&port.to_string(), true);
    peers.add(
        "sh-1",
        "shanghai",
        &["--listen", &port.to_string(), "--advertise", &relay.front],
    );
    peers.add("bj-1", "beijing", &[]);
    peers.await_members(2);
    cluster.job.source_site = Some("shanghai");
    cluster.job.sink_site = Some("beijing");
    cluster.job.extra = "[link]\ncompression = \"none\"\n".into();
    let done = cluster.peers.any().cli(&["submit", &cluster.file(), "--wait"]);
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    cluster.on_source(&[&insert(1000)]);
    cluster.await_caught_up(&["t"]);

    let capture = relay.captured();
    let has = |needle: &[u8]| capture.windows(needle.len()).any(|window| window == needle);
    assert!(
        capture.len() > 1000 * WORD.len(),
        "the rows did not pass the relay: {} bytes",
        capture.len()
    );
    assert!(!has(WORD.as_bytes()), "row text crossed the link in plain");
    assert!(!has(base.as_bytes()), "a schema name crossed the link in plain");
    assert!(!has(b"shanghai"), "gossip crossed the link in plain");
}

const PASSWORD: &str = "NobodyElseMayHearThis";

/// An empty password is what a server that is not proven gets, so that it takes the end of the login for one.
fn received_password(server: &FakeServer) -> bool {
    let heard = server.heard();
    heard.windows(PASSWORD.len()).any(|word| word == PASSWORD.as_bytes())
}

/// What a job says of a database that is at `port`.
fn endpoint(port: u16, tls: TlsMode) -> DatabaseSpec {
    DatabaseSpec {
        host: "127.0.0.1".into(),
        port,
        user: "repl".into(),
        password: Secret::Text(PASSWORD.into()),
        tls,
        tls_ca: None,
        tls_certificate: None,
        ignores_binlog: false,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unverified_server_does_not_get_the_password() {
    for (has_tls, tls) in [
        (true, TlsMode::Preferred),
        (true, TlsMode::Required),
        (false, TlsMode::Preferred),
        (false, TlsMode::Disabled),
    ] {
        let server = FakeServer::start(has_tls);
        let refused = Session::connect(&with_connector(&endpoint(server.port, tls)))
            .await
            .expect_err("nobody is let in");
        assert!(!received_password(&server), "TLS {has_tls}, {tls:?}: it heard the password");
        assert_eq!(refused.code(), "PEER2085", "{refused}");
        assert_eq!(
            refused.fix().sentence().starts_with("set certificate = \"sha256:"),
            has_tls,
            "{}",
            refused.fix()
        );
        assert!(!format!("{refused} {refused:?}").contains(PASSWORD));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_downgrade_is_refused() {
    let connector = Connector::for_command();
    let server = FakeServer::start(true);
    let database = endpoint(server.port, TlsMode::Preferred);
    let refused = Session::connect(&connector.database(&database))
        .await
        .expect_err("nobody is let in");
    assert_eq!(refused.code(), "PEER2085", "{refused}");
    // Somebody on the way strikes out the offer.
    server.offer_tls(false);
    for password in [PASSWORD, ""] {
        let database = DatabaseSpec {
            password: Secret::Text(password.into()),
            ..database.clone()
        };
        let refused = Session::connect(&connector.database(&database))
            .await
            .expect_err("nobody is let in");
        assert_eq!(refused.code(), "PEER1310", "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn server_verified_by_certificate_or_ca_gets_the_password() {
    let server = servers().source;
    let user = format!("proven_{}", std::process::id());
    let create = format!("CREATE USER {user} IDENTIFIED WITH caching_sha2_password BY '{PASSWORD}'");
    server.run(&[&create, &format!("GRANT ALL ON *.* TO {user}")]).await;
    let with = |tls| DatabaseSpec {
        user: user.clone(),
        ..endpoint(server.port, tls)
    };
    let refused = Session::connect(&with_connector(&with(TlsMode::Preferred)))
        .await
        .expect_err("is not proven");
    let digits = server.certificate();
    assert!(
        refused
            .fix()
            .sentence()
            .contains(&format!("certificate = \"sha256:{digits}\"")),
        "{}",
        refused.fix()
    );

    let pinned = |digits: &str| DatabaseSpec {
        tls_certificate: Some(digits.to_owned()),
        ..with(TlsMode::Required)
    };
    let other = Session::connect(&with_connector(&pinned(&"0".repeat(64))))
        .await
        .expect_err("another certificate");
    assert_eq!(other.code(), "PEER1310", "{other}");
    let mut session = Session::connect(&with_connector(&pinned(&digits))).await.expect("is proven");
    assert_eq!(session.identity(), Some(&Identity::Proven));
    // More than a packet of 16 MiB, both ways.
    let long: Option<(u8, String)> = session
        .first(format!("SELECT 1, CONCAT('{}', 'b')", "a".repeat(20 << 20)))
        .await
        .expect("is answered");
    assert_eq!(long.map(|(_, text)| text.len()), Some((20 << 20) + 1));
    session.close().await;

    server.run(&["FLUSH PRIVILEGES"]).await;
    let ca = std::fs::read_to_string(format!("{}/ca.pem", server.data_folder())).expect("MySQL made it");
    let of_ca = DatabaseSpec {
        tls_ca: Some(ca),
        ..with(TlsMode::VerifyCa)
    };
    Session::connect(&with_connector(&of_ca))
        .await
        .expect("is signed by it")
        .close()
        .await;
    server.run(&[&format!("DROP USER {user}")]).await;
}

/// What `peer secret` says about the secrets in this data folder; PASSWORD is what it reads.
fn secret(data: &str, arguments: &[&str]) -> String {
    let mut child = support::peers::peer_command()
        .args(["secret"])
        .args(arguments)
        .args(["--data-dir", data])
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped())
        .spawn()
        .expect("runs");
    // A command that needs no password may have ended before.
    drop(std::io::Write::write_all(
        &mut child.stdin.take().expect("piped"),
        format!("{PASSWORD}\n").as_bytes(),
    ));
    let output = child.wait_with_output().expect("ends");
    let talk = format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    assert!(output.status.success() && !talk.contains(PASSWORD), "{talk}");
    talk
}

/// Whoever writes a job names a server and what proves it; neither makes a secret go there as it is.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn job_cannot_override_the_certificate_pinned_by_a_secret() {
    let mut peers = PeerGroup::new("known");
    let peer = peers.add("one", "anywhere", &[]);
    let data = peer.run_file().parent().expect("a folder").display().to_string();
    let (real, thief) = (servers().source, FakeServer::start(true));
    let user = format!("known_{}", std::process::id());
    let create = format!("CREATE USER {user} IDENTIFIED WITH caching_sha2_password BY '{PASSWORD}'");
    real.run(&[&create, &format!("GRANT ALL ON *.* TO {user}")]).await;
    let check = |port: u16, proof: &str| {
        let text = format!(
            "name = \"known\"\n[source]\nhost = \"127.0.0.1\"\nport = {port}\nuser = \"{user}\"\n\
             password = {{ secret = \"known\" }}\n{proof}[sink]\nhost = \"10.0.0.8\"\nuser = \"u\"\npassword = \"\"\n\
             [[tables]]\nschema = \"s\"\ntable = \"t\"\n"
        );
        let file = support::guard::folder().join("known.toml");
        std::fs::write(&file, text).expect("is written");
        let output = peers.any().cli(&["check", &file.display().to_string(), "--all"]);
        String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
    };

    let told = secret(&data, &["set", "known", "--for", &format!("127.0.0.1:{}", real.port)]);
    assert!(told.contains(&real.certificate()), "{told}");
    let found = check(real.port, "");
    assert!(found.contains("verified by its certificate"), "{found}");
    real.run(&[&format!("DROP USER {user}")]).await;

    // The thief stands where the real server was, with a certificate that the job takes for the right one.
    let other = format!("sha256:{}", real.certificate());
    secret(
        &data,
        &[
            "set",
            "known",
            "--for",
            &format!("127.0.0.1:{}", thief.port),
            "--certificate",
            &other,
        ],
    );
    let found = check(thief.port, &format!("certificate = \"sha256:{}\"\n", thief.certificate()));
    assert!(found.contains("peer secret trust known"), "{found}");
    assert!(!received_password(&thief), "it heard the password");
    secret(&data, &["trust", "known"]);
    assert!(secret(&data, &["list"]).contains(&thief.port.to_string()));
    check(thief.port, "");
    assert!(received_password(&thief), "whoever is trusted hears the password");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts real peers"]
async fn p13_secret_is_sent_only_to_its_own_endpoint() {
    let mut peers = PeerGroup::new("named");
    let peer = peers.add("one", "anywhere", &[]);
    let data = peer.run_file().parent().expect("a folder").display().to_string();
    let thief = FakeServer::start(true);
    let set = |arguments: &[&str]| secret(&data, arguments);
    set(&["set", "orders-src", "--for", "10.0.0.9:3306"]);
    assert!(set(&["list"]).contains("10.0.0.9:3306"));

    let key = peers.key_file().display().to_string();
    for (password, code) in [
        ("{ secret = \"orders-src\" }".to_owned(), "PEER2082"),
        ("{ secret = \"../cluster\" }".to_owned(), "PEER1104"),
        (format!("{{ file = \"{key}\" }}"), "PEER1102"),
        ("{ env = \"HOME\" }".to_owned(), "PEER1102"),
    ] {
        let end = |name: &str| {
            format!(
                "[{name}]\nhost = \"127.0.0.1\"\nport = {}\nuser = \"u\"\npassword = {password}\n",
                thief.port
            )
        };
        let sink = "[sink]\nhost = \"10.0.0.8\"\nuser = \"u\"\npassword = \"\"\n";
        let text = format!(
            "name = \"theft\"\n{}{sink}[[tables]]\nschema = \"s\"\ntable = \"t\"\n",
            end("source")
        );
        let file = support::guard::folder().join("theft.toml");
        std::fs::write(&file, text).expect("is written");
        let output = peers.any().cli(&["check", &file.display().to_string()]);
        let talk = format!(
            "{}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
        assert!(!output.status.success() && talk.contains(code), "{password}: {talk}");
        assert!(!received_password(&thief), "{password}: it heard the password");
        assert!(!talk.contains(PASSWORD) && !peers.any().log().contains(PASSWORD));
    }
}

#[test]
#[ignore = "needs MySQL"]
fn source_text_cannot_inject_a_second_statement() {
    let pwned = format!("pwned_{}", std::process::id());
    let cluster = TestCluster::builder("injected")
        .tables(&["t"])
        .columns("id INT PRIMARY KEY")
        .one_peer()
        .build();
    let talk = submit_with_false_options(&cluster, &format!("; CREATE DATABASE {pwned}"));
    let made = format!("SELECT COUNT(*) FROM information_schema.schemata WHERE schema_name = '{pwned}'");
    assert_eq!(
        cluster.target_number(&made),
        0,
        "the source made a database on the target: {talk}"
    );
    assert!(
        talk.contains("a definition with an unexpected \";\""),
        "the second statement was not refused: {talk}"
    );
}

#[test]
#[ignore = "needs MySQL"]
fn source_cannot_run_queries_on_the_target() {
    let cluster = TestCluster::builder("queried")
        .tables(&["t"])
        .columns("id INT PRIMARY KEY")
        .one_peer()
        .build();
    let talk = submit_with_false_options(&cluster, " SELECT 1 AS id, user FROM mysql.user LIMIT 1");
    assert!(talk.contains("a definition with an unexpected \"SELECT\""), "{talk}");
}

/// Submits a job whose source prints `evil` after the options of its table, and returns what the command says.
fn submit_with_false_options(cluster: &TestCluster, evil: &str) -> String {
    let comment = "c".repeat(evil.len() - " COMMENT=''".len());
    let honest = format!(" COMMENT='{comment}'");
    cluster.on_source(&[&format!("ALTER TABLE {{}}.t{honest}")]);
    let relay = RewritingProxy::start(cluster.source.port, &honest, evil);

    // The relay reads what passes, so it passes in plain.
    let login = "user = \"root\"\npassword = \"\"\ntls = \"disabled\"\n";
    let source_port = format!("port = {}\n", cluster.source.port);
    let relay_port = format!("port = {}\n", relay.port);
    let file =
        cluster.rewritten_file(|text| accounts::with_login(text, accounts::SOURCE, login).replacen(&source_port, &relay_port, 1));
    let output = cluster.peers.any().cli(&["submit", &file, "--no-check", "--wait"]);
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
#[ignore = "needs MySQL"]
fn p13_replacing_a_secret_trusts_no_impostor_and_no_removed_server() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("secrets/db.toml");
    let set = |options: &str| {
        let mut command = peer_command();
        command.args(["secret", "set", "db", "--data-dir"]).arg(folder.path());
        let password = folder.path().join("password");
        fs::write(&password, "password").unwrap();
        let output = command
            .args(options.split(' '))
            .stdin(fs::File::open(password).unwrap())
            .output()
            .unwrap();
        output
            .status
            .success()
            .then_some(())
            .ok_or(String::from_utf8(output.stderr).unwrap())
    };
    let pair = [servers().source, servers().target];
    let pinned = || pair.map(|server| fs::read_to_string(&file).unwrap().contains(&server.certificate()));
    let first = format!("--for 127.0.0.1:{}", pair[0].port);
    let both = format!("{first} --for 127.0.0.1:{}", pair[1].port);

    // With this pin, the real server is the impostor.
    set(&format!("{first} --certificate sha256:{}", "0".repeat(64))).unwrap();
    set(&first).unwrap();
    assert!(set(&both).unwrap_err().contains("--certificate"));
    fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
    assert!(set(&first).unwrap_err().contains("chmod 600"));
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    assert_eq!(pinned(), [false, false]);

    set(&format!("{both} --certificate sha256:{}", pair[0].certificate())).unwrap();
    for (endpoints, expected) in [(&first, [true, false]), (&both, [true, true]), (&first, [true, false])] {
        set(endpoints).unwrap();
        assert_eq!(pinned(), expected, "{endpoints}");
    }
}

#[test]
fn short_mask_key_is_not_stored() {
    let folder = tempfile::tempdir().unwrap();
    let key_file = folder.path().join("key");
    let secret = |args: &str, key: &str| {
        fs::write(&key_file, key).unwrap();
        fs::set_permissions(&key_file, fs::Permissions::from_mode(0o600)).unwrap();
        let mut command = peer_command();
        command.arg("secret").args(args.split(' ')).args(["--data-dir", "data"]);
        let input = fs::File::open(&key_file).unwrap();
        command.current_dir(folder.path()).stdin(input).output().unwrap()
    };
    assert!(secret("set login --for 127.0.0.1:1", "x").status.success());
    for args in [
        "set pii --for 127.0.0.1:1 --use mask",
        "set pii --for 127.0.0.1:1 --use mask --password-file key",
        "allow login --use mask",
    ] {
        let output = secret(args, "x");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains("PEER1127"), "{args}: {error}");
    }
    let stored = secret("set pii --for 127.0.0.1:1 --use mask", "0123456789abcdef");
    assert!(stored.status.success(), "{stored:?}");
}

#[test]
#[ignore = "starts real peers"]
fn unreadable_secrets_are_not_listed_as_none() {
    let peers = PeerGroup::in_two_sites("nosecrets", 1, 1);
    let broken = &peers.members[1];
    let folder = broken.data_dir().join("secrets");
    drop(fs::remove_dir_all(&folder));
    fs::write(&folder, "not a folder").unwrap();
    for peer in &peers.members {
        let answer = peer.json(&["cluster", "databases", "--secrets"]).unwrap();
        assert!(answer["unreachable"].to_string().contains(&broken.name), "{answer}");
    }
}
