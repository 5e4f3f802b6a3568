//! The responses of a real peer, validated against `docs/reference/openapi.json`.

use std::io::Write;
use std::os::unix::net::UnixStream;

use serde_json::{Value, json};

use crate::support::cluster::TestCluster;
use crate::support::peers::TestPeer;
use crate::support::wait::deadline;

/// Status, method, target and body, in the order in which they are sent. `FILE` stands for the job file.
const REQUESTS: &str = r#"
    200 GET /v1/health
    200 GET /v1/ready
    200 GET /v1/version
    200 GET /v1/members
    200 GET /v1/overview
    200 GET /v1/lags
    200 GET /v1/jobs
    200 GET /v1/jobs/{job}
    200 GET /v1/jobs/{job}/text
    200 GET /v1/jobs/{job}/series
    200 GET /v1/jobs/{job}/tables
    200 GET /v1/jobs/{job}/logs
    200 GET /v1/databases?secrets=true
    200 POST /v1/browse FILE
    200 GET /v1/jobs/{job}/grants
    200 GET /v1/jobs/{job}/conflicts
    200 POST /v1/jobs/{job}/verification
    200 GET /v1/jobs/{job}/verification
    200 POST /v1/check?all=true FILE
    200 POST /v1/jobs/{job}/check
    200 POST /v1/jobs/{job}/plan
    200 POST /v1/jobs/{job}/promotion {"check": true}
    200 POST /v1/jobs FILE
    200 POST /v1/jobs/{job}/pause
    200 POST /v1/jobs/{job}/set link.rate=10 MB/s
    200 POST /v1/plan FILE
    200 POST /v1/jobs/{job}/resync {}
    200 GET /v1/jobs/{job}
    200 GET /v1/jobs/{job}/history
    200 GET /v1/overview
    200 POST /v1/alerts/settings {"subject": "*", "settings": ["lag=1h"]}
    200 GET /v1/alerts
    200 POST /v1/groups/{name} {"members": ["m1=a:1", "m2=b:2"], "primary": "m1"}
    200 POST /v1/tokens {"name": "ci", "role": "viewer"}
    200 GET /v1/log
    200 GET /v1/audit
    200 GET /v1/errors/{code}
    200 POST /v1/snapshot?with_passwords=true
    200 POST /v1/members/{peer}/drain
    400 POST /v1/jobs not a job file
    200 DELETE /v1/jobs/{job}
    404 GET /v1/jobs/{job}
"#;

#[test]
#[ignore = "needs MySQL"]
fn real_responses_match_their_schemas() {
    let cluster = TestCluster::streaming("openapi", &["t"]);
    let (openapi, file) = (openapi(), std::fs::read_to_string(cluster.file()).unwrap());
    let mut problems = Vec::new();
    for line in REQUESTS.trim().lines().map(str::trim) {
        let mut words = line.splitn(4, ' ');
        let [status, method, template, body] = [(); 4].map(|()| words.next().unwrap_or_default());
        let target = template.replace("{job}", &cluster.job.name).replace("{peer}", "one");
        let target = target.replace("{name}", "db").replace("{code}", "PEER1314");
        let (found, answer) = send(cluster.peers.any(), method, &target, &body.replace("FILE", &file));
        assert_eq!(found, status, "{line}: {answer}");
        let responses = &openapi["paths"][template.split('?').next().unwrap()][method.to_lowercase()]["responses"];
        let response = resolved(&openapi, responses.get(status).unwrap_or(&responses["default"]));
        let schema = &response["content"]["application/json"]["schema"];
        problems.extend(validate(&openapi, schema, &answer, line).err());
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn validator_detects_a_schema_mismatch() {
    let openapi = openapi();
    let schema = &openapi["components"]["schemas"]["Liveness"];
    let is_valid = |value: Value| validate(&openapi, schema, &value, "").is_ok();
    assert!(is_valid(json!({"ok": true, "reason": null})));
    assert!(!is_valid(json!({"ok": true})));
    assert!(!is_valid(json!({"ok": 1, "reason": null})));
    assert!(!is_valid(json!({"ok": true, "reason": null, "new": 1})));
}

fn openapi() -> Value {
    serde_json::from_str(include_str!("../../docs/reference/openapi.json")).unwrap()
}

/// Returns the status and the body.
fn send(peer: &TestPeer, method: &str, target: &str, body: &str) -> (String, Value) {
    let mut socket = UnixStream::connect(peer.data_dir().join("peer.sock")).unwrap();
    socket.set_read_timeout(Some(deadline())).unwrap();
    let headers = format!("Host: localhost\r\nConnection: close\r\nContent-Length: {}", body.len());
    let request = format!("{method} {target} HTTP/1.1\r\n{headers}\r\n\r\n{body}");
    socket.write_all(request.as_bytes()).unwrap();
    let response = std::io::read_to_string(socket).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").expect(&response);
    (head[9..12].to_owned(), serde_json::from_str(body).expect(&response))
}

fn resolved<'a>(openapi: &'a Value, node: &'a Value) -> &'a Value {
    match node["$ref"].as_str() {
        Some(reference) => openapi.pointer(&reference[1..]).expect(reference),
        None => node,
    }
}

/// Supports the keywords that the responses use. It is stricter than JSON Schema: the published schemas allow additional
/// fields, so that clients keep working with later versions, but here every field must be described.
fn validate(openapi: &Value, schema: &Value, value: &Value, at: &str) -> Result<(), String> {
    let schema = resolved(openapi, schema);
    if !schema.is_object() {
        return Err(format!("{at} is not described"));
    }
    if let Some(forms) = schema["anyOf"].as_array() {
        let errors: Vec<_> = forms
            .iter()
            .filter_map(|form| validate(openapi, form, value, at).err())
            .collect();
        if errors.len() == forms.len() {
            return Err(errors.join("; "));
        }
        return Ok(());
    }
    let Some(kind) = schema.get("type") else { return Ok(()) };
    let kinds = kind.as_array().map_or(std::slice::from_ref(kind), Vec::as_slice);
    if !kinds.iter().any(|kind| has_type(value, kind.as_str().unwrap())) {
        return Err(format!("{at} is not of type {kind}"));
    }
    if schema["enum"].as_array().is_some_and(|choices| !choices.contains(value)) {
        return Err(format!("{at} is {value}, which is not in {}", schema["enum"]));
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        let item_schema = schema["prefixItems"].get(index).unwrap_or(&schema["items"]);
        validate(openapi, item_schema, item, &format!("{at}[{index}]"))?;
    }
    let Some(fields) = value.as_object() else { return Ok(()) };
    for (name, field) in fields {
        let field_schema = schema["properties"].get(name).unwrap_or(&schema["additionalProperties"]);
        validate(openapi, field_schema, field, &format!("{at}.{name}"))?;
    }
    let mut required = schema["required"].as_array().into_iter().flatten();
    match required.find(|name| !fields.contains_key(name.as_str().unwrap())) {
        Some(name) => Err(format!("{at} lacks {name}")),
        None => Ok(()),
    }
}

fn has_type(value: &Value, kind: &str) -> bool {
    match value {
        Value::Null => kind == "null",
        Value::Bool(_) => kind == "boolean",
        Value::Number(number) => kind == "number" || (kind == "integer" && !number.is_f64()),
        Value::String(_) => kind == "string",
        Value::Array(_) => kind == "array",
        Value::Object(_) => kind == "object",
    }
}
