//! A job between two sites, set up and run from the page. Each peer has only the secret of its own site.

use serde_json::json;

use super::browser::Browser;
use super::url;
use crate::support::standby::{NEW, OLD, Standby};

/// Would select every table if the form took it for a pattern.
const ODD_TABLE: &str = "/.*/";

fn open(standby: &Standby, site: usize, path: &str) -> Browser {
    let mut browser = Browser::start();
    browser.open(&url(&standby.sites.peers.members[site], path));
    browser
}

/// Waits until a row of the job's tables matches a regular expression, in which cells are separated by one space.
fn shows_table(browser: &mut Browser, pattern: &str) {
    let rows = "[...document.querySelectorAll('.tables tr')].map((row) => row.innerText.replace(/\\s+/g, ' '))";
    browser.until(&format!("{rows}.some((row) => new RegExp({}).test(row))", json!(pattern)));
}

fn confirm(browser: &mut Browser, label: &str) {
    browser.fill("[name=confirmation]", "shop");
    browser.press(label);
    browser.until("!document.querySelector('dialog')");
}

#[test]
#[ignore = "needs Chromium"]
fn job_is_created_in_the_form_watched_broken_and_repaired() {
    let standby = Standby::new("form", ["8.4", "8.4"]);
    standby.sites.on_source(&[
        &format!("CREATE TABLE {{}}.`{ODD_TABLE}` (id INT PRIMARY KEY)"),
        "INSERT INTO {}.orders (item) VALUES ('tea'), ('rice')",
        "CREATE DATABASE private",
        "CREATE TABLE private.salaries (id INT PRIMARY KEY)",
    ]);
    let mut browser = open(&standby, OLD, "");
    browser.shows("No jobs yet");
    browser.inspect_layout("first-steps");
    browser.press("New job");
    missing_secret_has_its_command(&standby, &mut browser);
    form_submits_the_job(&standby, &mut browser);
    tables_and_log_follow_the_job(&standby, &mut browser);
    dropped_table_is_repaired_with_the_recommended_button(&standby, &mut browser);
    differing_table_is_repaired_from_its_verification(&standby, &mut browser);
    browser.press("Databases");
    browser.shows(&format!("127.0.0.1:{}", standby.server(NEW).port));
    browser.inspect_layout("databases");
    operator_is_offered_only_the_logins_of_its_jobs(&standby, &mut browser);
}

fn missing_secret_has_its_command(standby: &Standby, browser: &mut Browser) {
    browser.fill("[name=name]", "shop");
    for (site, side, datacenter) in [(OLD, "source", "site0"), (NEW, "target", "site1")] {
        browser.select(&format!("{side}-site"), datacenter);
        browser.fill(
            &format!("[name={side}-server]"),
            &format!("127.0.0.1:{}", standby.server(site).port),
        );
        browser.fill(&format!("[name={side}-secret]"), "absent");
        browser.fill(&format!("[name={side}-user]"), "nobody");
    }
    browser.shows(&format!(
        "peer secret set absent --for 127.0.0.1:{} --use write",
        standby.server(NEW).port
    ));
    browser.press("Test both connections");
    browser.shows("no peer has this secret");
    browser.inspect_layout("form-missing-secret");
}

fn form_submits_the_job(standby: &Standby, browser: &mut Browser) {
    standby.create_accounts("shop", "{}", |text| text, &[]);
    // The account may read the other schema, but its secret does not allow that.
    standby.sites.on_source(&["GRANT SELECT ON private.* TO peer_shop_source"]);
    let data_dir = standby.sites.peers.members[OLD].data_dir();
    let limit = ["secret", "limit", "shop-source", "--to", "shop.toml", "--data-dir"];
    standby.run(OLD, &[&limit[..], &[data_dir.to_str().unwrap()]].concat());
    browser.select("source-login", "shop-source");
    browser.select("target-login", "shop-target");
    browser.press("Test both connections");
    let text = browser.shows("logged in to the target");
    assert!(text.contains("16.0 KiB") && !text.contains("private"), "{text}");
    browser.tick("orders");
    browser.tick(ODD_TABLE);
    let schema = standby.sites.schema.base.replace('_', "\\_");
    standby
        .sites
        .on_site(NEW, &[&format!("REVOKE INSERT ON `{schema}`.* FROM peer_shop_target")]);
    browser.press("Check and plan");
    browser.shows("Grant the missing privileges on the target");
    let script = browser.evaluate("document.querySelector('[aria-live] .command pre').innerText");
    standby.sites.on_site(NEW, &[script.as_str().unwrap()]);
    browser.press("Check and plan");
    browser.shows(" 0 failed.");
    browser.shows("shop is a new job.");
    browser.inspect_layout("form");

    browser.press("Continue in the editor");
    browser.until("document.querySelector('textarea').value.includes('table = \"orders\"')");
    browser.evaluate("history.back()");
    browser.press("Submit");
    browser.shows("Submit shop?");
    browser.press("Submit");
    browser.shows("Streaming, up to date");
    let tables = "SELECT GROUP_CONCAT(TABLE_NAME ORDER BY 1) FROM information_schema.TABLES WHERE TABLE_SCHEMA = '{}'";
    standby.await_text(NEW, tables, &format!("{ODD_TABLE},orders"));
}

fn tables_and_log_follow_the_job(standby: &Standby, browser: &mut Browser) {
    shows_table(browser, "orders streaming mirror 0 0 0 – –");
    standby.sites.on_source(&[
        "INSERT INTO {}.orders (item) VALUES ('a'), ('b'), ('c')",
        "UPDATE {}.orders SET item = UPPER(item) WHERE item IN ('a', 'b')",
        "DELETE FROM {}.orders WHERE item = 'c'",
    ]);
    shows_table(browser, "orders streaming mirror 3 2 1 .* ago");
    browser.shows("source task started");
    browser.shows("sink task started");
    browser.press("Last 24 hours");
    browser.until("document.querySelector('.chart svg').ariaLabel.includes('24 hours')");
    browser.inspect_layout("job");
    browser.fill("[name=tables]", "ORD");
    browser.shows("1 table. Changes are counted since");
}

fn dropped_table_is_repaired_with_the_recommended_button(standby: &Standby, browser: &mut Browser) {
    standby.sites.on_site(NEW, &["DROP TABLE {}.orders"]);
    standby.sites.on_source(&["INSERT INTO {}.orders (item) VALUES ('d')"]);
    shows_table(browser, "orders failed");
    assert!(!browser.shows("Resynchronize").contains("Promote"));
    browser.inspect_layout("job-failed");
    browser.press("Resynchronize");
    browser.shows(&standby.sites.expand("peer resync shop --table {}.orders --yes"));
    browser.inspect_layout("resync");
    assert_eq!(browser.evaluate("document.querySelector('dialog .primary').disabled"), true);
    confirm(browser, "Resynchronize");
    browser.shows("Streaming, up to date");
    standby.await_text(NEW, "SELECT GROUP_CONCAT(item ORDER BY id) FROM {}.orders", "tea,rice,A,B,d");
}

fn differing_table_is_repaired_from_its_verification(standby: &Standby, browser: &mut Browser) {
    let verify = |browser: &mut Browser| {
        browser.press("Verify");
        browser.shows("Verify shop?");
        browser.press("Verify");
        browser.until("!document.querySelector('dialog')");
    };
    standby.sites.on_site(NEW, &["DELETE FROM {}.orders WHERE item = 'tea'"]);
    // The preview of a paused job opens no finding, but nothing has repaired its differences either.
    standby.run(NEW, &["pause", "shop"]);
    assert!(standby.try_run(NEW, &["verify", "shop", "--repair", "dry"]).is_err());
    assert!(!browser.shows("1 row differs").contains("Verify again to confirm"));
    standby.run(NEW, &["resume", "shop"]);
    browser.shows("Streaming, up to date");
    verify(browser);
    shows_table(browser, "orders streaming .* different");
    browser.press("Resynchronize");
    confirm(browser, "Resynchronize");
    standby.await_text(NEW, "SELECT COUNT(*) FROM {}.orders", "5");
    shows_table(browser, "orders streaming .* –$");
    browser.shows("Verify again to confirm");
    verify(browser);
    shows_table(browser, "orders streaming .* equal");
}

fn operator_is_offered_only_the_logins_of_its_jobs(standby: &Standby, browser: &mut Browser) {
    let peer = &standby.sites.peers.members[OLD];
    peer.set_secret("payroll", standby.server(OLD), "read", "unused");
    let token = |name: &str, role: &str, jobs: &str| {
        let output = peer.cli(&["token", "add", name, "--role", role, "--jobs", jobs]);
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    let run_with = |token: &str, args: &[&str]| standby.command(OLD, args).env("PEER_TOKEN", token).output().unwrap();
    let operator = token("lena", "operator", "shop*");
    let stranger = token("omar", "operator", "other");
    assert!(standby.run(OLD, &["cluster", "databases", "--secrets"]).contains("payroll"));
    for (token, args) in [
        (&operator, &["cluster", "databases", "--secrets"][..]),
        (&token("ines", "admin", "shop*"), &["cluster", "databases", "--secrets"]),
        (&token("vera", "viewer", "*"), &["browse", "shop.toml"]),
        (&stranger, &["browse", "shop.toml"]),
        (&stranger, &["logs", "shop"]),
        (&stranger, &["status", "shop", "--tables"]),
    ] {
        let output = run_with(token, args);
        assert!(
            String::from_utf8_lossy(&output.stderr).contains("PEER220"),
            "{args:?}: {output:?}"
        );
    }
    assert!(!String::from_utf8_lossy(&run_with(&stranger, &["cluster", "databases"]).stdout).contains("127.0.0.1"));

    browser.evaluate(&format!("sessionStorage.token = '{operator}'; location.hash = '#/new'"));
    browser.shows("lena");
    browser.fill("[name=name]", "shop-audit");
    browser.select("source-site", "site0");
    browser.select("target-site", "site1");
    browser.press("Test both connections");
    browser.shows("logged in to the target");
    let choices = "[...document.querySelectorAll('[name$=-login] option')].map((option) => option.text.split(' ')[0])";
    assert_eq!(browser.evaluate(choices), json!(["shop-source", "shop-target"]));
    browser.tick("audit");
    browser.press("Check and plan");
    browser.press("Submit");
    browser.shows("Submit shop-audit?");
    browser.press("Submit");
    browser.shows("Streaming, up to date");
}

#[test]
#[ignore = "needs Chromium"]
fn switch_is_offered_only_after_its_check_has_passed() {
    let standby = Standby::new("pageswitch", ["8.4", "8.4"]);
    standby.start_job("", &[]);
    let mut browser = open(&standby, NEW, "#/jobs/shop");
    browser.press("Switch over");
    browser.shows("peer switch shop --prepare=source");
    assert_eq!(browser.evaluate("document.querySelector('dialog .primary') === null"), true);
    browser.press("Cancel");
    browser.until("!document.querySelector('dialog')");

    standby.sites.on_source(&["DROP USER app"]);
    // The first command ends with a check, which fails until both sides are prepared.
    drop(standby.try_run(OLD, &["switch", "shop", "--prepare=source"]));
    standby.run(NEW, &["switch", "shop", "--prepare=target"]);
    browser.press("Switch over");
    browser.shows("Type shop to confirm");
    browser.inspect_layout("switch");
    confirm(&mut browser, "Switch over");
    browser.shows(&format!("127.0.0.1:{} is the primary.", standby.server(NEW).port));
    standby.await_text(OLD, "SELECT @@read_only", "1");
    standby.await_status(NEW, "shop-back", "the failback job runs", |status| {
        status["caught_up"] == true
    });
}

#[test]
#[ignore = "needs Chromium"]
fn promotion_is_checked_and_its_command_works() {
    let standby = Standby::new("pagepromote", ["8.4", "8.4"]);
    standby.start_job("", &[]);
    standby.await_objects("shop", "as of");
    let mut browser = open(&standby, NEW, "#/jobs/shop");
    browser.shows("Streaming, up to date");
    standby.sites.set_cut(true);
    browser.press("Promote");
    browser.until("document.querySelector('dialog .cutover') !== null");
    browser.inspect_layout("promote");
    let command = browser.evaluate("document.querySelector('dialog pre').innerText");
    let args: Vec<&str> = command.as_str().unwrap().split(' ').skip(1).chain(["--yes"]).collect();
    standby.run(NEW, &args);
    browser.press("Cancel");
    browser.shows(&format!("127.0.0.1:{} is the primary.", standby.server(NEW).port));
}
