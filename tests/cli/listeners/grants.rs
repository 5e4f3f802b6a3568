//! `peer grants` at every listener: the accounts of a job, without their passwords.

use peer::api::shell;

use super::command_line::ask;
use super::test_listeners::{TestListeners, peer_with_file};

const JOB: &str = "name = \"crm\"\n[source]\nhost = \"a\"\nuser = \"repl\"\npassword = \"hunter2\"\n[[tables]]\nschema = \"crm\"\n\
                   table = \"people\"\n[sink]\nhost = \"b\"\nuser = \"apply\"\npassword = \"hunter2\"\n";

#[tokio::test]
async fn grants_prints_accounts_without_passwords() {
    let listeners = TestListeners::open().await;
    let (code, of_name, _) = ask(&listeners, &["grants", "orders"]).await;
    assert_eq!(code, 0);
    assert!(of_name.contains("GRANT SELECT ON `shop`.* TO 'repl'@'%';"), "{of_name}");
    let (code, of_file, _) = peer_with_file(&listeners, &["grants"], JOB, &[]).await;
    assert_eq!(code, 0);
    assert!(
        of_file.contains("CREATE USER IF NOT EXISTS 'repl'@'%' ACCOUNT LOCK;"),
        "{of_file}"
    );
    assert!(of_file.contains("GRANT SELECT ON `crm`.`people` TO 'repl'@'%';"), "{of_file}");
    assert_eq!(ask(&listeners, &["grants", "nobody"]).await.0, 1);
    let (status, view) = listeners.json("GET", "/v1/jobs/orders/grants", "").await;
    assert_eq!((status, &view["source"]["account"]), (200, &"'repl'@'%'".into()));
    let (status, view) = listeners.json("POST", "/v1/grants", JOB).await;
    assert_eq!((status, &view["target"]["statements"][0]["need"]), (200, &"always".into()));
    assert_eq!(listeners.json("POST", "/v1/grants", "name = 1").await.0, 400);
    let text = listeners.nc(&format!("grants orders\ngrants <<EOF\n{JOB}EOF\nquit\n")).await;
    let answers: Vec<&str> = text.split(shell::PROMPT).collect();
    assert!(
        answers[1].contains("`shop`.*") && answers[2].contains("`crm`.`people`"),
        "{text}"
    );
    assert!(!format!("{of_name}{of_file}{text}{view}").contains("hunter2"));
    listeners.close().await;
}
