//! The web page of a real peer in a real browser. A browser takes long to start, so each test is a story of several steps.

mod browser;
mod two_sites;

use serde_json::json;

use crate::support::accounts;
use crate::support::cluster::TestCluster;
use crate::support::peers::TestPeer;
use crate::support::servers::servers;
use crate::support::wait::until;
use browser::Browser;

/// The page must show this as it is. If it were taken for HTML, its text would be missing.
const MARKUP: &str = "<img src=x onerror=alert(1)>";

fn url(peer: &TestPeer, path: &str) -> String {
    format!("http://{}/{path}", peer.run_field("http"))
}

#[test]
#[ignore = "needs Chromium"]
fn operator_submits_diagnoses_and_repairs_a_job_in_the_browser() {
    let mut cluster = TestCluster::builder("page").tables(&["t"]).one_peer().build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'one')"]);
    let mut browser = Browser::start();
    browser.open(&url(cluster.peers.any(), ""));
    browser.shows("No jobs yet");
    the_page_is_small_and_has_all_its_texts(&mut browser);
    theme_can_be_toggled(&mut browser);
    a_job_is_checked_planned_and_submitted(&cluster, &mut browser);
    a_locked_target_is_the_bottleneck(&cluster, &mut browser);
    a_conflict_is_shown_with_its_row(&cluster, &mut browser);
    every_view_fits_a_phone_in_chinese(&cluster, &mut browser);
    conflict_is_resolved_after_confirmation(&cluster, &mut browser);
    a_verification_shows_the_row_that_differs(&cluster, &mut browser);
    an_edit_does_not_undo_a_concurrent_update(&cluster, &mut browser);
    an_error_page_has_lists_and_links(&cluster, &mut browser);
    a_hidden_tab_counts_an_alert_in_its_title(&cluster, &mut browser);
    stale_dialog_does_not_resume_a_job(&cluster, &mut browser);
    the_peer_accepts_every_action(&cluster, &mut browser);
    cluster.peers.kill_all();
    browser.shows("one does not answer");
}

fn the_page_is_small_and_has_all_its_texts(browser: &mut Browser) {
    let files = "performance.getEntries().filter((entry) => entry.transferSize && !entry.name.includes('/v1/'))";
    let bytes = browser.evaluate(&format!("{files}.reduce((sum, file) => sum + file.transferSize, 0)"));
    assert!((10_000..100_000).contains(&bytes.as_u64().unwrap()), "{bytes} bytes");
    let durations = "–, 350 ms, 1.9 s, 4 min 12 s, 34 min, 1 day 1 h";
    let code = ["peer stop", "ALTER TABLE `a`.`b` ADD KEY (`c`", "DROP `d; \u{fffd}`"];
    assert_eq!(
        browser.evaluate(include_str!("texts.js")),
        json!({"uneven": [], "wordless": [], "durations": durations, "code": code})
    );
}

fn theme_can_be_toggled(browser: &mut Browser) {
    let red = "getComputedStyle(document.body).backgroundColor.match(/[0-9]+/)[0]";
    for brightness in ["< 64", "> 192"] {
        browser.evaluate("document.querySelector('[aria-label=\"Switch between light and dark\"]').click()");
        browser.until(&format!("{red} {brightness}"));
    }
}

fn a_job_is_checked_planned_and_submitted(cluster: &TestCluster, browser: &mut Browser) {
    let file = cluster.file();
    accounts::grant_for_job_file(&[&file]);
    browser.press("Submit a job");
    browser.fill("textarea", &format!("name = \"{MARKUP}\""));
    browser.press("Check and plan");
    browser.shows(MARKUP);
    browser.fill("textarea", &std::fs::read_to_string(file).unwrap());
    browser.press("Check and plan");
    browser.shows(&cluster.expand("{}.t"));
    browser.press("Submit");
    browser.shows("Submit page?");
    assert_eq!(cluster.cli(&["jobs"])["jobs"], json!([]));
    browser.press("Submit");
    browser.shows("Streaming");
}

fn a_locked_target_is_the_bottleneck(cluster: &TestCluster, browser: &mut Browser) {
    let _lock = cluster.lock_on_target("t");
    cluster.on_source(&["INSERT INTO {}.t VALUES (2, 'two')"]);
    browser.shows("write (bottleneck)");
    browser.shows("behind and growing");
    browser.until("document.querySelector('.chart path').getBBox().height > 0");
    until("the wait for the target is counted", || {
        let text = ureq::get(url(cluster.peers.any(), "metrics"))
            .call()
            .ok()?
            .body_mut()
            .read_to_string()
            .ok()?;
        let (_, seconds) = text.split_once("peer_applier_target_wait_seconds_total{task=\"page/sink\"} ")?;
        (!seconds.starts_with('0')).then_some(())
    });
}

fn a_conflict_is_shown_with_its_row(cluster: &TestCluster, browser: &mut Browser) {
    cluster.on_target(&[&format!("INSERT INTO {{}}.t VALUES (3, '{MARKUP}')")]);
    cluster.on_source(&["INSERT INTO {}.t VALUES (3, 'three')"]);
    browser.shows(MARKUP);
    browser.shows("Applied up to");
    for (args, start) in [
        (
            &["status"][..],
            "Jobs that need attention: 1 of 1.\n\npage has been paused since",
        ),
        (&["status", "--lags"], "JOB"),
        (&["status", "--series", "page"], "MINUTES AGO"),
    ] {
        let text = String::from_utf8(cluster.peers.any().cli(args).stdout).unwrap();
        assert!(text.starts_with(start), "{args:?}: {text}");
    }
}

fn every_view_fits_a_phone_in_chinese(cluster: &TestCluster, browser: &mut Browser) {
    browser.resize(390);
    browser.press("中文");
    for (view, text) in [
        ("#/", "1 个任务中有 1 个需要处理"),
        ("#/jobs", "延迟（近一小时）"),
        ("#/peers", "迁出子任务"),
        ("#/databases", "还没有数据库组"),
        ("#/changes", "提交了 page"),
        ("#/submit", "检查并生成计划"),
        ("#/new", "测试两端连接"),
        ("#/jobs/page/edit", "放弃修改"),
        ("#/errors/PEER1314", "Usual causes"),
        ("#/jobs/page", "目标端现值"),
    ] {
        browser.open(&url(cluster.peers.any(), view));
        browser.shows(text);
        assert_eq!(
            browser.evaluate("document.documentElement.scrollWidth <= 390"),
            true,
            "{view} is too wide"
        );
    }
    browser.press("English");
}

fn conflict_is_resolved_after_confirmation(cluster: &TestCluster, browser: &mut Browser) {
    let reason = format!("误写 {MARKUP}");
    browser.press("Let the source win");
    browser.fill("[name=reason]", &reason);
    assert_eq!(browser.evaluate("document.querySelector('dialog .primary').disabled"), true);
    browser.fill("[name=confirmation]", "page");
    browser.press("Let the source win");
    cluster.await_equal();
    browser.press("Overview");
    browser.shows("No job needs attention");
    browser.shows(&reason);
}

fn a_verification_shows_the_row_that_differs(cluster: &TestCluster, browser: &mut Browser) {
    browser.open(&url(cluster.peers.any(), "#/jobs/page"));
    browser.shows("This job has not been verified yet.");
    for (value, result) in [
        ("other", r#"v is "one" on the source and "other" on the target"#),
        ("one", "Identical"),
    ] {
        cluster.on_target(&[&format!("UPDATE {{}}.t SET v = '{value}' WHERE id = 1")]);
        browser.press("Verify");
        browser.shows("Verify page?");
        browser.press("Verify");
        browser.until("!document.querySelector('dialog')");
        browser.shows(result);
        browser.shows("Verification has finished.");
    }
    cluster.cli(&["verify", "page", "--sample", "50%"]);
    browser.shows("Identical in the sample");
}

fn an_edit_does_not_undo_a_concurrent_update(cluster: &TestCluster, browser: &mut Browser) {
    let update = |browser: &mut Browser| {
        browser.press("Check and plan");
        browser.press("Update");
        browser.press("Update");
    };
    let edit_rate = |browser: &mut Browser, from: &str| {
        browser.until(&format!("document.querySelector('textarea').value.includes('{from} MB/s')"));
        let text = browser.evaluate("document.querySelector('textarea').value");
        browser.fill(
            "textarea",
            &text.as_str().unwrap().replace(&format!("{from} MB/s"), "33 MB/s"),
        );
    };
    cluster.cli(&["set", "page", "link.rate=11 MB/s"]);
    browser.press("Edit");
    edit_rate(browser, "11");
    cluster.cli(&["set", "page", "link.rate=22 MB/s"]);
    browser.shows("while you were editing");
    update(browser);
    browser.until("document.querySelector('dialog .faults') !== null");
    browser.press("Cancel");
    browser.until("!document.querySelector('dialog')");

    browser.press("Discard changes");
    edit_rate(browser, "22");
    update(browser);
    browser.until("location.hash === '#/jobs/page'");
    assert!(cluster.job_command("show")["text"].as_str().unwrap().contains("33 MB/s"));
}

fn an_error_page_has_lists_and_links(cluster: &TestCluster, browser: &mut Browser) {
    browser.open(&url(cluster.peers.any(), "#/errors/PEER1362"));
    assert!(!browser.shows("docs/guides/tables.md").contains("]("));
    browser.until("['ul', 'ol'].every((list) => document.querySelector(`article ${list} li`))");
}

fn a_hidden_tab_counts_an_alert_in_its_title(cluster: &TestCluster, browser: &mut Browser) {
    browser.open(&url(cluster.peers.any(), "#/jobs/page"));
    // The page's clock runs fast, so that the test need not wait for the slow poll.
    browser.evaluate("Object.defineProperty(document, 'hidden', {value: true})");
    browser.evaluate("{ const now = performance.now.bind(performance); performance.now = () => now() * 20 }");
    cluster.cli(&["alerts", "set", "page", "paused=0"]);
    cluster.cli(&["alerts", "mute", "page", "1h", "--rule", "lag"]);
    cluster.job_command("pause");
    browser.until("document.title.startsWith('(1) ')");
    browser.evaluate("location.reload()");
    browser.shows("page has been paused for more than");
    browser.shows("The lag alerts of page are muted until");
}

fn stale_dialog_does_not_resume_a_job(cluster: &TestCluster, browser: &mut Browser) {
    browser.open(&url(cluster.peers.any(), "#/jobs/page"));
    browser.press("Resume");
    cluster.job_command("stop");
    browser.press("Resume");
    browser.shows("PEER1704");
    browser.press("Cancel");
    let headline = cluster.status()["headline"].to_string();
    assert!(headline.contains("stopped") && headline.contains(" on one"), "{headline}");
    let restart = ureq::post(url(cluster.peers.any(), "v1/jobs/page/restart?expect_holds=0")).send_empty();
    assert!(matches!(restart, Err(ureq::Error::StatusCode(409))), "{restart:?}");
}

/// The job has no conflict, so `resolve` understands its requests and refuses them.
fn the_peer_accepts_every_action(cluster: &TestCluster, browser: &mut Browser) {
    let text = json!(std::fs::read_to_string(cluster.file()).unwrap());
    assert_eq!(
        browser.evaluate(&format!("({})({text})", include_str!("actions.js"))),
        "pause resume restart consent retry source-wins PEER1732 target-wins PEER1732 skip update drain undrain"
    );
}

#[test]
#[ignore = "needs Chromium"]
fn page_enforces_same_origin_and_token_scope() {
    let mut cluster = TestCluster::builder("pageaccess").tables(&["t"]).one_peer().build();
    cluster.job.sink_site = Some("nowhere");
    for name in ["shop-1", "payroll"] {
        cluster.job.name = name.to_owned();
        cluster.submit_unchecked();
    }
    let peer = cluster.peers.any();
    // To the browser this is another site whose name leads to the peer, as after DNS rebinding.
    let by_name = url(peer, "").replace("127.0.0.1", "rebound.localhost");
    let mut browser = Browser::start();

    browser.open(&format!("{by_name}v1/overview"));
    browser.shows("PEER1057");
    let forged = format!(
        "fetch('{}', {{method: 'POST', mode: 'no-cors'}})",
        url(peer, "v1/jobs/payroll/pause")
    );
    assert_eq!(browser.evaluate(&format!("{forged}.then((answer) => answer.type)")), "opaque");
    assert_eq!(cluster.status()["desired"], "run");
    browser.evaluate(&format!("location = '{}'", url(peer, "")));
    browser.shows("2 of 2 jobs need attention");

    browser.open(&by_name);
    a_viewer_signs_in_and_sees_only_the_shop(peer, &mut browser);
    let page = ureq::get(url(peer, "")).call().unwrap();
    let policy = page.headers()["content-security-policy"].to_str().unwrap();
    for rule in [
        "default-src 'none';",
        "script-src 'self';",
        "frame-ancestors 'none';",
        "require-trusted-types-for",
    ] {
        assert!(policy.contains(rule), "{rule} in {policy}");
    }
}

fn a_viewer_signs_in_and_sees_only_the_shop(peer: &TestPeer, browser: &mut Browser) {
    let made = peer.cli(&["token", "add", "lena", "--role", "viewer", "--jobs", "shop-*"]);
    let token = String::from_utf8(made.stdout).unwrap().trim().to_owned();
    for (typed, shown) in [
        ("peer_wrong", "This token is not accepted"),
        (&token, "1 of 1 job needs attention"),
    ] {
        browser.fill("[name=token]", typed);
        browser.press("Sign in");
        browser.shows(shown);
    }
    browser.press("shop-1");
    browser.shows("excluded by ${node.datacenter} = nowhere");
    assert_eq!(browser.evaluate("document.querySelectorAll('main button').length"), 0);

    let get = |path| {
        ureq::get(url(peer, path))
            .header("authorization", format!("Bearer {token}"))
            .call()
    };
    for path in ["v1/overview", "v1/lags"] {
        let text = get(path).unwrap().body_mut().read_to_string().unwrap();
        assert!(text.contains("shop-1") && !text.contains("payroll"), "{text}");
    }
    assert!(matches!(get("v1/jobs/payroll/series"), Err(ureq::Error::StatusCode(403))));

    peer.cli(&["token", "remove", "lena"]);
    assert!(!browser.shows("This token is not accepted").contains("shop-1"));
}

#[test]
#[ignore = "needs Chromium"]
fn conflict_during_the_copy_shows_the_row_of_the_message() {
    let cluster = TestCluster::builder("pagecopy")
        .tables(&["t"])
        .columns("id INT PRIMARY KEY, v VARCHAR(9) UNIQUE")
        .one_peer()
        .build();
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'one'), (2, 'two')"]);
    cluster.on_target(&[
        "CREATE DATABASE IF NOT EXISTS {}",
        "CREATE TABLE {}.t (id INT PRIMARY KEY, v VARCHAR(9) UNIQUE)",
        "INSERT INTO {}.t VALUES (8, 'one'), (9, 'two')",
    ]);
    let file = cluster.edited_file(&[("[sink]", "[sink]\nexisting_table = \"merge\"")]);
    cluster.cli(&["submit", &file]);
    cluster.await_state("paused");
    let mut browser = Browser::start();
    browser.open(&url(cluster.peers.any(), "#/jobs/pagecopy"));
    browser.shows("The conflicting row");
    let text = browser.shows("row id = 1 of");
    assert!(text.contains("key (1)") && text.contains("1 more conflict"), "{text}");
    for flaw in [", or:", "1 more conflicts", "`"] {
        assert!(!text.contains(flaw), "{flaw}: {text}");
    }

    cluster.on_target(&["DELETE FROM {}.t"]);
    browser.press("Try again");
    browser.press("Try again");
    cluster.await_equal();
}

#[test]
#[ignore = "needs Chromium"]
fn primary_of_a_database_group_is_switched_after_confirmation() {
    let cluster = TestCluster::builder("pagegroup").tables(&["t"]).one_peer().build();
    let port = servers().target.port;
    let members = format!("m1=127.0.0.1:{port},m2=localhost:{port},gone=127.0.0.1:1");
    cluster.cli(&["group", "set", "db", "--members", &members, "--primary", "m1"]);
    accounts::grant_for_job_file(&["submit", &cluster.file()]);
    let file = cluster.edited_file(&[(&format!("\"127.0.0.1\"\nport = {port}"), "\"group:db\"")]);
    cluster.cli(&["submit", &file]);
    cluster.await_state("streaming");
    let primary = || cluster.cli(&["group", "list"])["groups"][0]["primary"].clone();
    let mut browser = Browser::start();
    browser.open(&url(cluster.peers.any(), ""));
    browser.press("Databases");
    browser.shows("pagegroup");

    // The first button belongs to `gone`, which fails the peer's checks.
    browser.press("Make primary");
    browser.shows("Switch db to gone?");
    browser.press("Make primary");
    browser.shows("cannot use gone");
    browser.press("Cancel");
    browser.until("!document.querySelector('dialog')");

    browser.evaluate("[...document.querySelectorAll('main button')].at(-1).click()");
    browser.shows("peer group switch db m2");
    assert_eq!(primary(), "m1");
    browser.press("Make primary");
    browser.until("/m2\\s+\\S+\\s+primary/.test(document.querySelector('main').innerText)");
    assert_eq!(primary(), "m2");
    cluster.on_source(&["INSERT INTO {}.t VALUES (1, 'one')"]);
    cluster.await_equal();
    browser.resize(390);
    assert_eq!(browser.evaluate("document.documentElement.scrollWidth <= 390"), true);
}
