//! Accidents with secrets and certificates.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use super::{PrintedFix, filled, orders};
use crate::support::accounts::{self, PASSWORD, SOURCE, TARGET};
use crate::support::cluster::TestCluster;
use crate::support::servers::servers;

fn secret_login(user: &str, secret: &str) -> String {
    format!("user = \"{user}\"\npassword = {{ secret = \"{secret}\" }}\n")
}

/// Submits the job unchecked. It logs in to the target as `user`, with the secret `dst`. Returns the path of its file.
fn submit_with_secret(cluster: &TestCluster, user: &str) -> String {
    let file = cluster.rewritten_file(|text| accounts::with_login(text, TARGET, &secret_login(user, "dst")));
    cluster.cli(&["submit", &file, "--no-check", "--allow-missing"]);
    file
}

/// The fingerprint of a certificate that the server no longer has.
fn former_certificate() -> String {
    "0".repeat(64)
}

#[test]
#[ignore = "needs MySQL"]
fn peer1127_mask_key_is_created() {
    let cluster = filled(orders());
    let rule = "table = \"t\"\nmask = { v = { hash = { secret = \"pii\" } } }\n";
    let file = cluster.edited_file(&[("table = \"t\"\n", rule)]);
    cluster.cli(&["submit", &file, "--no-check", "--allow-missing"]);
    PrintedFix::await_for(&cluster, "PEER1127").recover(&cluster);
    assert_eq!(cluster.target_number("SELECT LENGTH(v) FROM {}.t"), 64);
    cluster.job_command("verify");
}

#[test]
#[ignore = "needs MySQL"]
fn peer1304_changed_password_is_stored() {
    let cluster = filled(orders());
    let user = format!("repl_{}", std::process::id());
    cluster.on_target(&[
        &format!("CREATE USER {user} IDENTIFIED BY 'old'"),
        &format!("GRANT ALL ON *.* TO {user}"),
    ]);
    cluster.peers.any().set_secret("dst", servers().target, "write", "old");
    submit_with_secret(&cluster, &user);
    cluster.await_state("streaming");
    cluster.job_command("pause");
    cluster.await_status("the sink has ended", |status| status["sink"]["peer"].is_null());
    cluster.on_target(&[&format!("ALTER USER {user} IDENTIFIED BY '{}'", PASSWORD.replace('\'', "''"))]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, '2')"]);
    cluster.job_command("resume");
    PrintedFix::await_for(&cluster, "PEER1304")
        .follow("have the current password", || ())
        .run(&cluster);
    cluster.on_target(&[&format!("DROP USER {user}")]);
}

#[test]
#[ignore = "needs MySQL"]
fn peer1310_new_certificate_is_pinned_in_the_job() {
    let cluster = filled(orders());
    let current = servers().target.certificate();
    cluster.cli(&[
        "submit",
        &cluster.edited_file(&[(&current, &former_certificate())]),
        "--no-check",
    ]);
    PrintedFix::await_for(&cluster, "PEER1310")
        .edit(&format!("set certificate = \"sha256:{current}\""), cluster.file())
        .run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer2082_missing_secret_is_stored() {
    let cluster = filled(orders());
    submit_with_secret(&cluster, TARGET);
    PrintedFix::await_for(&cluster, "PEER2082")
        .follow("have the password", || ())
        .run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn two_missing_secrets_are_stored_by_one_fix() {
    let cluster = filled(orders());
    let file = cluster.rewritten_file(|text| {
        let text = accounts::with_login(text, SOURCE, &secret_login(SOURCE, "src"));
        accounts::with_login(&text, TARGET, &secret_login(TARGET, "dst"))
    });
    cluster.cli(&["submit", &file, "--no-check", "--allow-missing"]);
    PrintedFix::await_for(&cluster, "PEER2082")
        .follow("have the password", || ())
        .run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn expired_password_is_replaced() {
    let cluster = filled(orders());
    let user = format!("expired_{}", std::process::id());
    cluster.on_target(&[
        &format!("CREATE USER {user} IDENTIFIED BY 'old' PASSWORD EXPIRE"),
        &format!("GRANT ALL ON *.* TO {user}"),
    ]);
    cluster.peers.any().set_secret("dst", servers().target, "write", "old");
    submit_with_secret(&cluster, &user);
    let replace = format!("ALTER USER {user} IDENTIFIED BY '{}'", PASSWORD.replace('\'', "''"));
    PrintedFix::await_for(&cluster, "PEER1304")
        .follow("a new password with ALTER USER", || cluster.on_target(&[&replace]))
        .run(&cluster);
    cluster.on_target(&[&format!("DROP USER {user}")]);
}

#[test]
#[ignore = "needs MySQL"]
fn secret_is_bound_to_the_new_address() {
    let cluster = filled(orders());
    cluster.peers.any().set_secret("dst", cluster.source, "write", PASSWORD);
    submit_with_secret(&cluster, TARGET);
    // Until the peer has published the secret, the status reports it as missing.
    cluster.await_status("the login is tried", |status| status["retries"][0].is_object());
    PrintedFix::await_for(&cluster, "PEER2082")
        .follow("this address may receive the password", || ())
        .run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer2084_readable_secret_is_made_private() {
    let cluster = filled(orders());
    let peer = cluster.peers.any();
    peer.set_secret("dst", servers().target, "write", PASSWORD);
    fs::set_permissions(peer.data_dir().join("secrets/dst.toml"), Permissions::from_mode(0o644)).unwrap();
    submit_with_secret(&cluster, TARGET);
    PrintedFix::await_for(&cluster, "PEER2084").run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer2085_new_certificate_is_trusted() {
    let cluster = filled(orders());
    let target = servers().target;
    let command = format!(
        "peer secret set dst --for 127.0.0.1:{} --use write --certificate sha256:{}",
        target.port,
        former_certificate()
    );
    cluster.peers.any().run_in_shell(&command, "old");
    // Storing a new password must not trust whichever server answers at that moment.
    cluster.peers.any().set_secret("dst", target, "write", PASSWORD);
    submit_with_secret(&cluster, TARGET);
    PrintedFix::await_for(&cluster, "PEER2085")
        .follow(&format!("check that sha256:{}", target.certificate()), || ())
        .run(&cluster);
}

#[test]
#[ignore = "needs MySQL"]
fn peer2089_read_only_secret_is_refused_for_a_target_until_it_may_write() {
    let cluster = filled(orders());
    cluster.peers.any().set_secret("dst", servers().target, "read", PASSWORD);
    let file = submit_with_secret(&cluster, TARGET);
    let fix = PrintedFix::await_for(&cluster, "PEER2089");
    let refusal = cluster.refusal(&["check", &file]);
    assert!(refusal.contains("peer secret allow dst --use write"), "{refusal}");
    fix.follow("this use is intended", || ()).run(&cluster);
}
