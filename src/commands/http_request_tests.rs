//! The public HTTP API as golden tables. Users' scripts depend on every row: add rows, but do not change them.
//!
//! A request is written as `METHOD TARGET BODY`. `TEXT` stands for the content of a file, and `UUID` for a server's UUID.

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use serde_json::Value;

use crate::commands::Command;
use crate::commands::cluster::elect::Elect;
use crate::commands::cluster::snapshot::SnapshotAction;
use crate::commands::error::CommandError;
use crate::commands::http_request::HttpRequest;

/// Command line | its request | its arguments in the audit, if it is audited.
const SENT: &str = r#"
check f.toml | POST /v1/check TEXT
check - --all | POST /v1/check?all=true TEXT
grants orders | GET /v1/jobs/orders/grants
grants orders --switch | GET /v1/jobs/orders/grants?switch=true
grants f.toml | POST /v1/grants TEXT
grants - --switch | POST /v1/grants?switch=true TEXT
plan f.toml | POST /v1/plan TEXT
submit f.toml --wait --timeout 1m | POST /v1/jobs TEXT |
submit - --update --expect-version 3 --adopt --no-check | POST /v1/jobs?update=true&expect_version=3&check=false&adopt=true TEXT | update=true expect_version=3 check=false adopt=true
set orders link.rate=0 apply.group_transactions=5 | POST /v1/jobs/orders/set link.rate=0\napply.group_transactions=5 | link.rate=0\napply.group_transactions=5
set orders source.password=secret | POST /v1/jobs/orders/set source.password=secret | source.password=…
revert orders 2 | POST /v1/jobs/orders/revert?version=2 | version=2
pause orders | POST /v1/jobs/orders/pause |
stop orders | POST /v1/jobs/orders/stop |
stop orders --fence | POST /v1/jobs/orders/stop?fence=true | fence=true
resume orders | POST /v1/jobs/orders/resume |
restart orders | POST /v1/jobs/orders/restart |
skip orders UUID:7 --reason known | POST /v1/jobs/orders/skip {"gtid":"UUID:7","reason":"known"} | UUID:7, because: known
resync orders --table a.b --table a.c --yes | POST /v1/jobs/orders/resync {"tables":["a.b","a.c"]} | {"tables":["a.b","a.c"]}
move orders --sink bj-2 | POST /v1/jobs/orders/move {"sink":"bj-2"} | {"sink":"bj-2"}
move orders --source sh-2 | POST /v1/jobs/orders/move {"source":"sh-2"} | {"source":"sh-2"}
switch orders --show | GET /v1/jobs/orders/switch
switch orders --check | POST /v1/jobs/orders/switch {"check":true,"dry_run":false,"show":false,"abort":false,"timeout_ms":null,"wait_for_quiet":false,"objects":false,"no_verify":false,"no_way_back":false}
switch orders --dry-run | POST /v1/jobs/orders/switch {"check":false,"dry_run":true,"show":false,"abort":false,"timeout_ms":null,"wait_for_quiet":false,"objects":false,"no_verify":false,"no_way_back":false}
switch orders --abort | POST /v1/jobs/orders/switch {"check":false,"dry_run":false,"show":false,"abort":true,"timeout_ms":null,"wait_for_quiet":false,"objects":false,"no_verify":false,"no_way_back":false} | --abort
switch orders --timeout 5s --wait-for-quiet --objects --no-verify --no-way-back | POST /v1/jobs/orders/switch {"check":false,"dry_run":false,"show":false,"abort":false,"timeout_ms":5000,"wait_for_quiet":true,"objects":true,"no_verify":true,"no_way_back":true} | --wait-for-quiet --objects --no-verify --no-way-back --timeout 5000ms
group list | GET /v1/groups
group set db --members m1=a:1,m2=b:2 --primary m1 | POST /v1/groups/db {"members":["m1=a:1","m2=b:2"],"primary":"m1"} | set db --members m1=a:1,m2=b:2 --primary m1
group switch db m2 | POST /v1/groups/db/switch {"member":"m2","force":false} | switch db m2
group switch db m2 --force | POST /v1/groups/db/switch {"member":"m2","force":true} | switch db m2 --force
group remove db | DELETE /v1/groups/db | remove db
mute orders 2h | POST /v1/alerts/mute {"subject":"orders","time":"2h","rule":null} | 2h
mute * 2h --rule lag | POST /v1/alerts/mute {"subject":"*","time":"2h","rule":"lag"} | * 2h --rule lag
purge orders | DELETE /v1/jobs/orders |
purge orders --yes --target | DELETE /v1/jobs/orders?target=true | target=true
overview | GET /v1/overview
overview --lags | GET /v1/lags
overview --series orders | GET /v1/jobs/orders/series
jobs | GET /v1/jobs
status orders | GET /v1/jobs/orders
alerts | GET /v1/alerts
alerts test | POST /v1/alerts/test | test
alerts set profile:batch lag=1h paused=off | POST /v1/alerts/settings {"subject":"profile:batch","settings":["lag=1h","paused=off"]} | profile:batch set lag=1h paused=off
wait orders --gtid UUID:1-7 | POST /v1/jobs/orders/wait {"gtid":"UUID:1-7","timeout_ms":600000}
wait orders --gtid UUID:1-7 --timeout 2s | POST /v1/jobs/orders/wait {"gtid":"UUID:1-7","timeout_ms":2000}
history orders | GET /v1/jobs/orders/history
verify orders --show | GET /v1/jobs/orders/verification
verify orders --stop | POST /v1/jobs/orders/verification {"tables":[],"one_of":1,"rows_per_s":0,"repair":"no","stop":true}
verify orders --repair apply | POST /v1/jobs/orders/verification {"tables":[],"one_of":1,"rows_per_s":0,"repair":"apply"} | {"tables":[],"one_of":1,"rows_per_s":0,"repair":"apply"}
verify orders --table a.b --sample 5% --rate 9 --repair dry --limit 7 | POST /v1/jobs/orders/verification {"tables":[{"schema":"a","table":"b"}],"one_of":20,"rows_per_s":9,"repair":"dry","limit":7}
conflicts orders | GET /v1/jobs/orders/conflicts
audit | GET /v1/audit?limit=50
audit --job 123 --limit 5 | GET /v1/audit?limit=5&job=123
members | GET /v1/members
explain 1314 | GET /v1/errors/1314
version | GET /v1/version
drain sh-1 | POST /v1/members/sh-1/drain | sh-1
undrain sh-1 | POST /v1/members/sh-1/undrain | sh-1
leave | POST /v1/leave |
leave --restart | POST /v1/leave?restart=true | restart=true
leave sh-1 --restart | POST /v1/members/sh-1/leave?restart=true | sh-1 restart=true
forget sh-1 | POST /v1/members/sh-1/forget | sh-1
revoke sh-1 --force | POST /v1/members/sh-1/revoke?force=true | sh-1 force=true
revoke sh-1 --undo | POST /v1/members/sh-1/revoke?undo=true | sh-1 undo=true
elect billing --observe | POST /v1/elections/billing "observe"
elect billing --value v --ttl 9s --database u@h:1/s --certificate c -- ls | POST /v1/elections/billing "observe"
log | GET /v1/log
log info,peer=debug | POST /v1/log info,peer=debug | info,peer=debug
snapshot save f.snap | POST /v1/snapshot | save
snapshot save f.snap --with-passwords | POST /v1/snapshot?with_passwords=true | save --with-passwords
snapshot restore f.snap | POST /v1/snapshot/restore TEXT | restore
snapshot restore f.snap --tokens | POST /v1/snapshot/restore?tokens=true TEXT | restore --tokens
token list | GET /v1/tokens
token add ci --role admin | POST /v1/tokens {"name":"ci","role":"admin","jobs":""} | add ci --role admin --jobs *
token add ci --role operator --jobs shop-* --ttl 30d | POST /v1/tokens {"name":"ci","role":"operator","jobs":"shop-*","ttl":2592000} | add ci --role operator --jobs shop-* --ttl 30 d
token remove ci | DELETE /v1/tokens/ci | remove ci
"#;

/// A request that only other clients send | the command line that means the same.
const ACCEPTED: &str = r#"
POST /v1/jobs?check=true&update=false TEXT | submit -
POST /v1/jobs/orders/set link.rate=0\n\n | set orders link.rate=0
POST /v1/jobs/orders/skip {"gtid": " UUID:7", "reason": " known "} | skip orders UUID:7 --reason known
POST /v1/jobs/orders/switch {} | switch orders
POST /v1/jobs/orders/switch {"show": true} | switch orders --show
POST /v1/jobs/orders/wait {"gtid": "UUID:1-7"} | wait orders --gtid UUID:1-7 --timeout 0s
POST /v1/jobs/orders/verification | verify orders
POST /v1/jobs/orders/verification {"one_of": 0, "limit": null} | verify orders
POST /v1/jobs/orders/verification {"limit": 10001} | verify orders --limit 10000
POST /v1/jobs/orders/pause {"job": "other"} | pause orders
POST /v1/groups/db/switch {"member": "m2"} | group switch db m2
POST /v1/alerts/mute {"subject": "orders", "time": "2h"} | mute orders 2h
POST /v1/tokens {"name": "ci", "role": "viewer"} | token add ci --role viewer
POST /v1/tokens {"name": "ci", "role": "viewer", "jobs": "*"} | token add ci --role viewer
POST /v1/log debug\n | log debug
GET /v1/audit | audit
GET /v1/audit?job=a%2Db | audit --job a-b
GET /v1/log?filter=debug | log
GET /v1/overview?lags=true | overview
GET /v1/jobs?_=1 | jobs
GET /v1/jobs/orders?job=other | status orders
GET /v1/jobs/orders/verification?stop=true | verify orders --show
"#;

/// Requests that get the status 400.
const REFUSED: &str = r#"
GET /v1/jobs/Orders
POST /v1/members/-x/drain
POST /v1/members/-x/leave
POST /v1/groups/-x {"members": [], "primary": "m1"}
POST /v1/groups/-x/switch {"member": "m2"}
DELETE /v1/groups/-x
DELETE /v1/tokens/-x
POST /v1/elections/Billing "observe"
GET /v1/jobs/Orders/grants
GET /v1/jobs/Orders/series
GET /v1/jobs/orders/series?x=1
GET /v1/jobs/orders/switch?x=1
GET /v1/jobs/orders/grants?x=1
GET /v1/jobs/orders/grants?text=x
GET /v1/audit?limit=many
GET /v1/audit?x=1
POST /v1/grants?job=orders TEXT
POST /v1/check?x=1 TEXT
POST /v1/jobs?wait=true TEXT
POST /v1/jobs?timeout=1 TEXT
POST /v1/jobs?no_check=true TEXT
POST /v1/jobs?file=/etc/passwd TEXT
POST /v1/jobs?update=true&update=false TEXT
POST /v1/jobs/orders/pause?fence=true
POST /v1/jobs/orders/stop?fence=1
POST /v1/jobs/orders/stop?job=other
POST /v1/jobs/orders/resume?x=1
POST /v1/jobs/orders/restart?x=1
POST /v1/jobs/orders/revert
POST /v1/jobs/orders/revert?version=1&x=1
POST /v1/jobs/orders/set \n
POST /v1/jobs/orders/skip {"gtid": "UUID:1-2", "reason": "r"}
POST /v1/jobs/orders/skip {"gtid": "UUID:1", "reason": " "}
POST /v1/jobs/orders/skip {"gtid": "UUID:1", "reason": "r", "x": 1}
POST /v1/jobs/orders/resync {"tables": []}
POST /v1/jobs/orders/resync {"tables": ["items"]}
POST /v1/jobs/orders/resync {"tables": ["a.b"], "yes": true}
POST /v1/jobs/orders/move {"job": "other", "sink": "bj-2"}
POST /v1/jobs/orders/switch
POST /v1/jobs/orders/switch?check=true {}
POST /v1/jobs/orders/switch {"dryrun": true}
POST /v1/jobs/orders/switch {"check": "true"}
POST /v1/jobs/orders/switch {"check": true, "check": false}
POST /v1/jobs/orders/wait {"gtid": ""}
POST /v1/jobs/orders/wait {"gtid": "UUID:1", "timeout": 1}
POST /v1/jobs/orders/verification {"sample": 1}
DELETE /v1/jobs/orders?yes=true
POST /v1/leave?peer=sh-1
POST /v1/members/sh-1/drain?restart=true
POST /v1/members/sh-1/revoke?x=1
POST /v1/alerts/settings {"subject": "Orders", "settings": ["lag=1h"]}
POST /v1/alerts/mute {"subject": "peer:-x", "time": "2h"}
POST /v1/elections/billing {"command": ["ls"]}
POST /v1/elections/billing?database=x "observe"
POST /v1/snapshot?path=/etc/passwd
POST /v1/snapshot/restore?file=/etc/passwd TEXT
POST /v1/snapshot/restore?text=x TEXT
POST /v1/tokens {"name": "-x", "role": "viewer"}
POST /v1/tokens {"name": "ci", "role": "root"}
POST /v1/tokens {"name": "ci", "role": "viewer", "jobs": "Shop"}
"#;

#[derive(Parser)]
#[command(no_binary_name = true)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

fn rows(table: &str) -> impl Iterator<Item = Vec<String>> {
    let expand = |cell: &str| {
        let cell = cell.trim().replace("\\n", "\n");
        cell.replace("UUID", "3e11fa47-71ca-11e1-9e33-c80aa9429562")
    };
    table.trim().lines().map(move |row| row.split('|').map(expand).collect())
}

/// The command as the command line has it after reading its file.
fn typed(line: &str) -> Command {
    let mut command = CommandLine::try_parse_from(line.split(' ')).expect(line).command;
    if let Some(file) = command.job_text() {
        file.text = "TEXT".into();
    }
    if let Command::Snapshot(snapshot) = &mut command
        && let SnapshotAction::Restore(restore) = &mut snapshot.action
    {
        restore.text = "TEXT".into();
    }
    command
}

/// Clears the options that only the command line handles.
fn without_local_options(mut command: Command) -> Command {
    if let Some(file) = command.job_text() {
        file.from.clear();
    }
    match &mut command {
        Command::Submit(submit) => (submit.wait, submit.timeout) = (false, Duration::ZERO),
        Command::Purge(purge) => purge.yes = false,
        Command::Resync(resync) => resync.yes = false,
        Command::Elect(elect) => {
            *elect = Elect {
                name: elect.name.clone(),
                step: elect.step.clone(),
                ..Elect::default()
            }
        }
        Command::Snapshot(snapshot) => match &mut snapshot.action {
            SnapshotAction::Save(save) => save.path = PathBuf::new(),
            SnapshotAction::Restore(restore) => restore.file = PathBuf::new(),
            _ => {}
        },
        _ => {}
    }
    command
}

/// Finds the route of a request, as the listener does, and reads the command.
fn receive(text: &str) -> (HttpRequest, Result<Command, CommandError>) {
    let mut words = text.splitn(3, ' ');
    let [method, target, body] = [(); 3].map(|()| words.next().unwrap_or_default());
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let found = Command::routes().into_iter().find_map(|(route, read)| {
        let name = route
            .path
            .split('/')
            .zip(path.split('/'))
            .find(|(part, _)| part.starts_with('{'));
        let name = name.map_or("", |(_, name)| name);
        let request = HttpRequest {
            route,
            name: name.into(),
            query: query.into(),
            body: body.into(),
        };
        (route.to_string().replace("NAME", name) == format!("{method} {path}")).then_some((request, read))
    });
    let (request, read) = found.expect(text);
    let command = read(&request);
    (request, command)
}

/// Removes what has no meaning: the order of a JSON object's fields, and that of a query's parameters.
fn canonical(text: &str) -> String {
    let mut words: Vec<&str> = text.split(['&', ' ']).collect();
    if words.iter().all(|word| word.contains('=')) {
        words.sort_unstable();
    }
    serde_json::from_str::<Value>(text).map_or_else(|_| words.join(" "), |json| json.to_string())
}

fn parts(request: &HttpRequest) -> [String; 3] {
    let target = request.target();
    let (path, query) = target.split_once('?').unwrap_or((&target, ""));
    let body = String::from_utf8_lossy(&request.body);
    [
        format!("{:?} {path}", request.route.method),
        canonical(query),
        canonical(&body),
    ]
}

#[test]
fn each_command_line_has_its_request_and_its_audit_record() {
    for row in rows(SENT) {
        let (sent, (request, received)) = (typed(&row[0]), receive(&row[1]));
        assert_eq!(parts(&sent.to_request()), parts(&request), "{row:?}");
        let received = received.expect(&row[1]);
        let audited = received.access().is_change().then(|| canonical(&received.arguments()));
        assert_eq!(audited, row.get(2).map(|arguments| canonical(arguments)), "{row:?}");
        assert_eq!(without_local_options(received), without_local_options(sent), "{row:?}");
    }
}

#[test]
fn every_route_is_in_the_table() {
    let covered: Vec<_> = rows(SENT).map(|row| receive(&row[1]).0.route).collect();
    for (route, _) in Command::routes() {
        assert!(covered.contains(&route), "{route}");
    }
}

#[test]
fn other_clients_get_the_defaults_of_the_command_line() {
    for row in rows(ACCEPTED) {
        let received = without_local_options(receive(&row[0]).1.expect(&row[0]));
        assert_eq!(received, without_local_options(typed(&row[1])), "{row:?}");
    }
}

#[test]
fn invalid_unknown_and_local_parameters_are_refused() {
    for row in rows(REFUSED) {
        assert_eq!(receive(&row[0]).1.expect_err(&row[0]).kind.status(), 400, "{row:?}");
    }
}

#[test]
fn the_precondition_of_the_page_reaches_the_command() {
    for action in ["resume", "restart"] {
        let (_, command) = receive(&format!("POST /v1/jobs/orders/{action}?expect_holds=0123"));
        assert!(
            format!("{command:?}").contains(r#"expect_holds: Some("0123")"#),
            "{command:?}"
        );
    }
}
