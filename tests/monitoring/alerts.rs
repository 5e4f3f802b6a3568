//! Alerts of real peers, from their cause to local web and mail servers.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use peer::transport::https::HttpsCertificate;
use peer_mysql::server::expiry::login_end_ms;
use regex::Regex;
use rustls::ServerConfig;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::accounts;
use crate::support::cluster::TestCluster;
use crate::support::peers::{PeerGroup, TestPeer};
use crate::support::receivers::TestReceiver;
use crate::support::target::with_connector;
use crate::support::wait::until;

const SECRET: &str = "hush-hush";

/// The folder of a cluster.toml, with a secret and with a certificate for the local servers.
struct ConfigFolder(TempDir);

impl ConfigFolder {
    fn new() -> Self {
        let folder = Self(TempDir::new().unwrap());
        let names = ["127.0.0.1", "0.0.0.0", "hooks.invalid"].map(str::to_owned);
        let made = rcgen::generate_simple_self_signed(names).unwrap();
        folder.write("ca.pem", &made.cert.pem());
        folder.write("key.pem", &made.signing_key.serialize_pem());
        folder.write("secret", &format!("{SECRET}\n"));
        folder
    }

    fn write(&self, name: &str, text: &str) -> String {
        let path = self.0.path().join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        path.display().to_string()
    }

    fn tls(&self) -> Arc<ServerConfig> {
        let certificate = HttpsCertificate::from_files(&self.0.path().join("ca.pem"), &self.0.path().join("key.pem"));
        certificate.unwrap().server_config().unwrap()
    }

    /// Writes a cluster.toml with one webhook.
    fn webhook(&self, web: &TestReceiver, more: &str) -> String {
        self.write(
            "cluster.toml",
            &format!("[receiver.ops]\nurl = 'https://{}'\n{more}", web.address),
        )
    }

    /// Writes a cluster.toml with the documented receivers, which lead to these servers and to the file `output`.
    fn examples(&self, web: &TestReceiver, mail: &TestReceiver, output: &str) -> String {
        let (_, text) = include_str!("../../docs/monitoring/alerts.md").split_once("```toml").unwrap();
        let mut text = text.split_once("```").unwrap().0.to_owned();
        for (pattern, local) in [
            ("https://[^/]+", format!("https://{}", web.address)),
            ("mail.example.com", mail.address.clone()),
            ("secret_file = .*", "secret_file = 'secret'\nca = 'ca.pem'".to_owned()),
            ("command = .*", format!("command = ['sh', '-c', '(env; cat) >> {output}']")),
        ] {
            text = Regex::new(pattern).unwrap().replace_all(&text, local).into_owned();
        }
        self.write("cluster.toml", &text)
    }
}

fn ask(peer: &TestPeer, line: &str) -> Value {
    peer.json(&line.split(' ').collect::<Vec<_>>()).unwrap()
}

fn body(request: &str) -> Value {
    serde_json::from_str(request.split_once("\r\n\r\n").unwrap().1).unwrap()
}

fn await_log(peer: &TestPeer, part: &str) {
    until(&format!("{} logs {part}", peer.name), || {
        peer.log().contains(part).then_some(())
    });
}

fn timed(web: &TestReceiver, title: &str, cause: impl FnOnce()) {
    let start = Instant::now();
    cause();
    web.await_message(title);
    println!("{title}: {:.1} s from cause to delivery", start.elapsed().as_secs_f64());
}

#[test]
#[ignore = "needs MySQL"]
fn alert_is_deduplicated_and_survives_a_killed_sender() {
    let (folder, mut cluster) = (ConfigFolder::new(), TestCluster::builder("alerts").tables(&["t"]).build());
    let web = TestReceiver::https(folder.tls(), Vec::new());
    let config = folder.webhook(&web, "ca = 'ca.pem'");
    for name in ["a", "b"] {
        cluster.peers.add(name, "dc1", &["--config", &config]);
    }
    cluster.peers.await_members(2);
    cluster.on_source(&["INSERT INTO {}.t VALUES (987654321, 'private')"]);
    cluster.start_job();
    ask(cluster.peers.peer("a"), "alerts set * peer_gone=0");
    cluster.on_target(&["DELETE FROM {}.t"]);
    timed(&web, "FIRING: alerts conflict", || {
        cluster.on_source(&["UPDATE {}.t SET v = 'private too'"])
    });
    await_log(cluster.peers.peer("a"), "alert delivered");
    let incidents = ["a", "b"].map(|name| ask(cluster.peers.peer(name), "alerts")["incidents"].take());
    assert_eq!(incidents[0], incidents[1]);

    timed(&web, "FIRING: peer:a peer_gone", || cluster.peers.peer_mut("a").kill());
    timed(&web, "RESOLVED: alerts conflict", || drop(cluster.job_command("stop")));
    let all = web.messages("");
    assert_eq!(all.len(), 3, "each is sent once: {all:#?}");
    assert_eq!(body(&all[0])["since"], body(&all[2])["since"]);
    assert!(
        !all.concat().contains("private") && !all.concat().contains("987654321"),
        "{all:#?}"
    );
}

#[test]
#[ignore = "starts real peers"]
fn documented_receivers_get_alerts_after_retries() {
    let (folder, mut peers) = (ConfigFolder::new(), PeerGroup::new("receivers"));
    let web = TestReceiver::https(folder.tls(), vec![(503, SECRET), (200, r#"{"errcode":45009}"#)]);
    let (mail, output) = (TestReceiver::smtp(folder.tls()), folder.write("output", ""));
    let config = folder.examples(&web, &mail, &output);
    let peer = peers.add_with_env("a", "dc1", &[("PEER_CONFIG", &config), ("PEER_SECRET_DB", SECRET)]);
    ask(peer, "alerts test");

    let says_test = |text: &Value| text.as_str().unwrap().contains("This is a test");
    let posted = |path: &str| body(&web.await_message(&format!("POST {path}{SECRET} ")));
    assert!(says_test(&posted("/services/")["text"]));
    assert!(says_test(&posted("/robot/send?access_token=")["text"]["content"]));
    assert!(says_test(&posted("/cgi-bin/webhook/send?key=")["text"]["content"]));
    assert!(says_test(&posted("/open-apis/bot/v2/hook/")["content"]["text"]));
    for action in ["trigger", "resolve"] {
        let paged = body(&web.await_message(&format!(r#""event_action": "{action}""#)));
        assert_eq!([&paged["routing_key"], &paged["dedup_key"]], [SECRET, "default/*/test"]);
    }

    let login = data_encoding::BASE64.encode(format!("\0peer\0{SECRET}").as_bytes());
    let envelope = format!(
        "AUTH PLAIN {login}\r\nMAIL FROM:<peer@example.com>\r\nRCPT TO:<oncall@example.com>\r\nRCPT TO:<dba@example.com>\r\nDATA\r\n"
    );
    assert!(mail.await_message(&envelope).contains("\r\nSubject: [peer default] "));
    let written = until("the command has run", || {
        fs::read_to_string(&output)
            .ok()
            .filter(|text| text.contains(r#""rule":"test""#))
    });
    await_log(peer, "status 503");
    await_log(peer, "errcode 45009");
    for text in [written, peer.log(), ask(peer, "alerts").to_string()] {
        assert!(!text.contains(SECRET), "{text}");
    }
}

#[test]
#[ignore = "starts real peers"]
fn test_alert_fails_until_every_receiver_confirms_it() {
    let (folder, mut peers) = (ConfigFolder::new(), PeerGroup::new("unconfirmed"));
    let is_repaired = Arc::new(AtomicBool::new(false));
    let is_accepting = Arc::clone(&is_repaired);
    let web = TestReceiver::https_with(folder.tls(), move |request| {
        let is_feishu = request.starts_with("POST /open-apis/");
        let refusal = if is_feishu {
            r#"{"code":19024}"#
        } else {
            "<html>Sign in</html>"
        };
        (!is_accepting.load(Ordering::SeqCst)).then_some((200, refusal))
    });
    let (mail, output) = (TestReceiver::smtp(folder.tls()), folder.write("output", ""));
    let peer = peers.add("a", "dc1", &["--config", &folder.examples(&web, &mail, &output)]);

    let refused = peer.json(&["alerts", "test"]).unwrap_err();
    for name in ["slack", "dingtalk", "wecom", "feishu", "pagerduty"] {
        assert!(refused.contains(&format!("receiver `{name}` on a")), "{refused}");
    }
    assert!(refused.contains("PEER2301") && refused.contains("code 19024"), "{refused}");
    assert!(!refused.contains("`mail`") && !refused.contains("`script`"), "{refused}");

    is_repaired.store(true, Ordering::SeqCst);
    assert_eq!(ask(peer, "alerts test")["is_test_delivered"], true);
}

#[test]
#[ignore = "starts real peers"]
fn test_alert_names_each_failure_of_mail_and_commands() {
    let (folder, mut peers) = (ConfigFolder::new(), PeerGroup::new("failures"));
    let mail = TestReceiver::plain_smtp();
    let url = format!("url = 'smtp://{}'", mail.address);
    folder.write("empty", "\n");
    let receivers = format!(
        "[receiver.recipient]\n{url}\nfrom = 'peer@localhost'\nto = ['gone@localhost', 'dba@localhost']\n\
         [receiver.message]\n{url}\nfrom = 'spam@localhost'\nto = ['dba@localhost']\n\
         [receiver.secret]\n{url}\nfrom = 'peer@localhost'\nto = ['dba@localhost']\nuser = 'peer'\nsecret_file = 'empty'\n\
         [receiver.script]\ncommand = ['false']"
    );
    peers.add("a", "dc1", &["--config", &folder.write("a.toml", &receivers)]);
    let remote = folder.write("b.toml", "[receiver.remote]\ncommand = ['false']");
    peers.add("b", "dc1", &["--config", &remote]);
    peers.await_members(2);
    let refused = peers.peer("a").json(&["alerts", "test"]).unwrap_err();
    for cause in [
        "gone@localhost with code 550",
        "the message with code 554",
        "the content is empty",
        "exit status: 1",
        "receiver `remote` on b",
    ] {
        assert!(refused.contains(cause), "{cause}: {refused}");
    }
}

#[test]
#[ignore = "starts real peers"]
fn refused_alert_is_retried_until_it_is_confirmed() {
    let (folder, mut peers) = (ConfigFolder::new(), PeerGroup::new("refused"));
    let feishu = TestReceiver::https(folder.tls(), vec![(200, r#"{"code":19024}"#)]);
    let mail = TestReceiver::smtps(folder.tls());
    folder.write("marked", &format!("\u{feff}{SECRET}\r\n\n"));
    let ca = fs::read_to_string(folder.0.path().join("ca.pem")).unwrap();
    folder.write("marked.pem", &format!("\u{feff}{ca}"));
    let config = format!(
        "[access]\ncertificate = 'ca.pem'\nkey = 'key.pem'\n\
         [receiver.feishu]\nurl = 'https://{}/open-apis/bot/v2/hook/x'\nca = 'ca.pem'\n\
         [receiver.mail]\nurl = 'smtps://{}'\nca = 'marked.pem'\nuser = 'peer'\nsecret_file = 'marked'\n\
         from = 'peer@localhost'\nto = ['gone@localhost', 'dba@localhost']",
        feishu.address, mail.address
    );
    let peer = peers.add("a", "dc1", &["--config", &folder.write("cluster.toml", &config)]);
    ask(peer, "alerts set peer:a expiry=999999d");
    feishu.await_message("FIRING: peer:a expiry");
    let password = data_encoding::BASE64.encode(SECRET.as_bytes());
    assert!(
        mail.await_message("FIRING: peer:a expiry")
            .contains(&format!("\r\n{password}\r\n"))
    );
    await_log(peer, "gone@localhost with code 550");
}

#[test]
#[ignore = "starts real peers"]
fn webhook_can_name_its_own_success_response() {
    let (folder, mut peers) = (ConfigFolder::new(), PeerGroup::new("own-success"));
    let web = TestReceiver::https_with(folder.tls(), |_| Some((200, r#"{"code":1,"id":7}"#)));
    let config = folder.webhook(
        &web,
        r#"ca = 'ca.pem'
success = '{"code": 1}'"#,
    );
    let peer = peers.add("a", "dc1", &["--config", &config]);
    assert_eq!(ask(peer, "alerts test")["is_test_delivered"], true);
}

#[test]
#[ignore = "starts real peers"]
fn webhook_goes_through_the_proxy_unless_its_host_is_exempt() {
    let (folder, mut peers) = (ConfigFolder::new(), PeerGroup::new("proxy"));
    let [remote, local] = [(); 2].map(|()| TestReceiver::https(folder.tls(), Vec::new()));
    let proxy = TestReceiver::proxy(remote.address.clone());
    // Only the proxy can reach hooks.invalid. 0.0.0.0 leads to this machine, but is not a loopback address.
    let hosts = [
        ("proxied", "hooks.invalid".to_owned()),
        ("exempt", local.address.replace("127.0.0.1", "0.0.0.0")),
        ("loopback", local.address.clone()),
    ];
    let receivers = hosts.map(|(name, host)| format!("[receiver.{name}]\nurl = 'https://{host}/{name}'\nca = 'ca.pem'\n"));
    let config = folder.write("cluster.toml", &receivers.concat());
    let proxy_url = format!("http://peer:{SECRET}@{}", proxy.address);
    let variables = [
        ("PEER_CONFIG", config.as_str()),
        ("HTTPS_PROXY", &proxy_url),
        ("HTTP_PROXY", "http://127.0.0.1:1"),
        ("NO_PROXY", "example.com,0.0.0.0"),
    ];
    let peer = peers.add_with_env("a", "dc1", &variables);
    ask(peer, "alerts test");

    remote.await_message("POST /proxied ");
    local.await_message("POST /exempt ");
    local.await_message("POST /loopback ");
    let login = data_encoding::BASE64.encode(format!("peer:{SECRET}").as_bytes());
    assert!(proxy.await_message("CONNECT hooks.invalid:443 ").contains(&login));
    let log = peer.log();
    assert!(!log.contains(SECRET) && !log.contains(&login), "{log}");
}

#[test]
#[ignore = "starts real peers"]
fn webhook_without_tls_needs_only_connect_from_the_proxy() {
    let (folder, mut peers) = (ConfigFolder::new(), PeerGroup::new("tunnel"));
    let web = TestReceiver::http();
    let proxy = TestReceiver::proxy(web.address.clone());
    let config = folder.write("cluster.toml", "[receiver.plain]\nurl = 'http://hooks.invalid/plain'\n");
    let proxy_url = format!("http://peer:a%40b@{}", proxy.address);
    let peer = peers.add_with_env("a", "dc1", &[("PEER_CONFIG", &config), ("HTTP_PROXY", &proxy_url)]);
    assert_eq!(ask(peer, "alerts test")["is_test_delivered"], true);

    web.await_message("POST /plain ");
    let request = proxy.await_message("hooks.invalid");
    assert!(request.starts_with("CONNECT hooks.invalid:80 "), "{request}");
    assert!(request.contains(&data_encoding::BASE64.encode(b"peer:a@b")), "{request}");
}

#[test]
#[ignore = "starts real peers"]
fn test_alert_fails_without_a_receiver() {
    let (folder, mut peers) = (ConfigFolder::new(), PeerGroup::new("no-receiver"));
    let refused = peers.add("a", "dc1", &[]).cli(&["alerts", "test"]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("PEER1069"));
    assert_eq!(ask(peers.peer("a"), "alerts")["incidents"], json!([]));

    let config = folder.write("cluster.toml", "[receiver.ops]\ncommand = ['true']");
    peers.add("b", "dc1", &["--config", &config]);
    peers.await_members(2);
    ask(peers.peer("a"), "alerts test");
}

#[test]
#[ignore = "starts real peers"]
fn another_peer_takes_over_a_failed_delivery() {
    let (folder, mut peers) = (ConfigFolder::new(), PeerGroup::new("fallback"));
    let web = TestReceiver::https(folder.tls(), Vec::new());
    let without_ca = folder.webhook(&web, "[access]\ncertificate = 'ca.pem'\nkey = 'key.pem'");
    let first = peers.add("a", "dc1", &["--config", &without_ca]);
    ask(first, "alerts set peer:a expiry=999999d");
    await_log(first, "UnknownIssuer");
    let second = peers.add("b", "dc1", &["--config", &folder.webhook(&web, "ca = 'ca.pem'")]);
    web.await_message("FIRING: peer:a has a certificate that expires");
    assert_eq!(
        ask(second, "alerts")["receivers"][0],
        json!({"name": "ops", "peer": "a", "is_failing": true})
    );
}

#[test]
#[ignore = "needs MySQL"]
fn token_sees_and_mutes_only_its_jobs() {
    let (folder, mut cluster) = (ConfigFolder::new(), TestCluster::builder("muted").tables(&["t"]).build());
    let web = TestReceiver::https(folder.tls(), Vec::new());
    cluster
        .peers
        .add("a", "dc1", &["--config", &folder.webhook(&web, "ca = 'ca.pem'")]);
    cluster.job.sink_site = Some("nowhere");
    cluster.submit_unchecked();
    let peer = cluster.peers.any();
    let [own, other] = ["muted", "other"].map(|job| peer.cli(&["token", "add", job, "--role", "operator", "--jobs", job]).stdout);
    let with = |token: &[u8], line: &str| {
        let mut command = peer.command(&line.split(' ').collect::<Vec<_>>());
        let output = command
            .env("PEER_TOKEN", String::from_utf8_lossy(token).trim())
            .output()
            .unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    assert!(with(&own, "alerts mute muted 1h").contains("all muted for"));
    assert!(peer.json(&["alerts", "mute", "token:typo", "1h"]).is_err());
    ask(peer, "alerts mute token:other 1h");
    ask(peer, "alerts set profile:strict unplaced=0");
    ask(peer, "alerts set muted profile=strict");
    await_log(peer, "incident opened");
    ask(peer, "alerts test");
    for line in [
        "alerts mute muted 0",
        "alerts mute * 1h",
        "alerts mute profile:strict 1h",
        "alerts set muted lag=off",
        "alerts test",
    ] {
        assert!(with(&other, line).contains("PEER2203"), "{line}");
    }
    assert_eq!(with(&other, "alerts"), "firing    nothing\n");
    web.await_message("RESOLVED: * test");
    let listed = with(&own, "alerts");
    assert!(listed.starts_with("muted     since") && !listed.contains("test"), "{listed}");
    assert!(web.messages("unplaced").is_empty());
    assert!(with(&own, "status").contains("Open alerts: 1, of which muted: 1."));
    timed(&web, "FIRING: muted unplaced", || drop(with(&own, "alerts mute muted 0")));
}

#[test]
#[ignore = "starts real peers"]
fn terminated_peer_raises_an_alert_until_it_is_forgotten() {
    let (folder, mut peers) = (ConfigFolder::new(), PeerGroup::new("missed"));
    let web = TestReceiver::https(folder.tls(), Vec::new());
    let config = folder.webhook(&web, "ca = 'ca.pem'");
    for name in ["a", "b"] {
        peers.add(name, "dc1", &["--config", &config]);
    }
    peers.await_members(2);
    for line in ["alerts mute * 1h", "alerts test"] {
        ask(peers.peer("a"), line);
    }
    web.await_message("Sent by a.");
    web.await_message("Sent by b.");
    for line in ["alerts mute * 0", "alerts set * peer_gone=0", "node leave b"] {
        ask(peers.peer("a"), line);
    }
    peers.peer_mut("b").await_exit();
    peers.add("c", "dc1", &[]);
    until("a knows c", || ask(peers.peer("a"), "members")["members"].get(2).cloned());
    peers.peer_mut("c").terminate();
    web.await_message("FIRING: peer:c peer_gone");
    ask(peers.peer("a"), "node forget c");
    web.await_message("RESOLVED: peer:c peer_gone");
    assert!(web.messages("peer:b").is_empty());
}

#[test]
#[ignore = "needs MySQL"]
fn verify_difference_raises_an_alert_until_repaired() {
    let mut cluster = TestCluster::builder("verdict").tables(&["t"]).build();
    cluster.peers.add("a", "dc1", &[]);
    cluster.start_job();
    cluster.on_target(&["INSERT INTO {}.t VALUES (1, 'extra')"]);
    let peer = cluster.peers.any();
    peer.cli(&["verify", "verdict"]);
    await_log(peer, "verdict has rows that differ");
    until("the overview counts the job", || {
        (ask(peer, "status")["jobs"][0]["health"] == "watch").then_some(())
    });
    peer.cli(&["verify", "verdict", "--repair", "apply"]);
    await_log(peer, "incident resolved");
}

#[test]
#[ignore = "needs MySQL"]
fn certificate_and_password_expiry_are_detected() {
    let cluster = TestCluster::builder("expiry").build();
    let user = format!("expiry_{}", std::process::id());
    let password = accounts::PASSWORD.replace('\'', "''");
    let days_left = || {
        let end_ms = cluster
            .runtime
            .block_on(login_end_ms(&with_connector(&accounts::endpoint(cluster.source, &user))))
            .unwrap()
            .unwrap();
        (Duration::from_millis(end_ms) - std::time::UNIX_EPOCH.elapsed().unwrap()).as_secs() / 86_400
    };
    let unlogged = |sql: String| cluster.on_source(&["SET sql_log_bin = 0", &sql]);
    unlogged(format!(
        "CREATE USER {user} IDENTIFIED BY '{password}' PASSWORD EXPIRE INTERVAL 3 DAY"
    ));
    let of_certificate = days_left();
    unlogged(format!(
        "GRANT SELECT (User, Host, password_last_changed, password_lifetime) ON mysql.user TO {user}"
    ));
    let of_password = days_left();
    unlogged(format!("DROP USER {user}"));
    assert!(
        (3_000..3_660).contains(&of_certificate),
        "MySQL makes one for ten years: {of_certificate}"
    );
    assert!((2..=3).contains(&of_password), "{of_password}");
}
