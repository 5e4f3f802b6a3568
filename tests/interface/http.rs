//! The HTTP API: its description in `openapi.json`, and the paths, methods and parameters that a real peer accepts.
//!
//! `cli::openapi` validates real responses against today's description, and `outputs` looks for the released fields in them.

use itertools::Itertools;
use serde_json::{Value, json};

use super::facts::Facts;
use super::json_schema::{Direction, describe, list, resolved};
use super::release::RELEASES;
use crate::support::peers::PeerGroup;

/// A parameter and a path segment that no peer knows.
const UNKNOWN: &str = "zzunknown";

#[test]
fn described_requests_and_responses_are_kept() {
    let current = serde_json::from_str(include_str!("../../docs/reference/openapi.json")).unwrap();
    for release in RELEASES {
        release.assert_kept(&facts_of(&release.json("openapi.json")), &facts_of(&current));
    }
}

/// A route or a parameter exists if the peer responds to it differently than to an unknown one. Each parameter is sent twice, which
/// is an error even if it exists, so that the response is about the parameter and the command does not run.
#[test]
#[ignore = "starts real peers"]
fn peer_knows_the_released_routes_and_parameters() {
    let mut peers = PeerGroup::new("routes");
    let address = peers.add("one", "dc1", &[]).run_field("http");
    for release in RELEASES {
        let openapi = release.json("openapi.json");
        let (mut released, mut known) = (Facts::new(), Facts::new());
        let mut record = |fact: String, is_known: bool| {
            known.extend(is_known.then(|| fact.clone()));
            released.insert(fact);
        };
        for (route, operation) in operations(&openapi) {
            let (method, template) = route.split_once(' ').unwrap();
            let path = template
                .split('/')
                .map(|part| if part.starts_with('{') { "absent" } else { part })
                .join("/");
            let ask = |query: &str, body: &str| send(method, &format!("http://{address}{path}{query}"), body);
            record(route.clone(), is_routed(&ask(&format!("?{UNKNOWN}=1"), "")));
            for parameter in list(&operation["parameters"]).iter().filter(|found| found["in"] == "query") {
                let name = parameter["name"].as_str().unwrap();
                let is_known = is_recognized(name, |name| ask(&format!("?{name}=1&{name}=1"), ""));
                record(format!("{route} query {name}"), is_known);
            }
            let body = resolved(&openapi, &operation["requestBody"]["content"]["application/json"]["schema"]);
            for name in body["properties"].as_object().into_iter().flat_map(|fields| fields.keys()) {
                let is_known = is_recognized(name, |name| ask("", &format!("{{\"{name}\": 1, \"{name}\": 1}}")));
                record(format!("{route} body.{name}"), is_known);
            }
        }
        release.assert_kept(&released, &known);
    }
    for (method, path) in [("GET", "/v1/zz"), ("PUT", "/v1/jobs"), ("POST", "/v1/jobs/absent/zz")] {
        let response = send(method, &format!("http://{address}{path}"), "");
        assert!(!is_routed(&response), "{method} {path} counts as a route: {response}");
    }
    let ask = |name: &str| send("GET", &format!("http://{address}/v1/audit?{name}=1&{name}=1"), "");
    assert!(!is_recognized("invented", ask), "an invented parameter counts as known");
}

fn is_routed(response: &str) -> bool {
    !response.starts_with("405") && !response.contains("PEER1056") && !response.contains("no such action")
}

fn is_recognized(name: &str, ask: impl Fn(&str) -> String) -> bool {
    ask(name) != ask(UNKNOWN).replace(UNKNOWN, name)
}

/// Returns the status, followed by the body if it is an error.
fn send(method: &str, url: &str, body: &str) -> String {
    let agent = ureq::Agent::config_builder().http_status_as_error(false).build().new_agent();
    let request = ureq::http::Request::builder().method(method).uri(url).body(body).unwrap();
    let mut response = agent.run(request).expect(url);
    let text = response.body_mut().read_to_string().unwrap();
    let status = response.status();
    format!("{status} {}", if status.is_success() { "" } else { &text })
}

/// Returns each operation with its route, such as `GET /v1/jobs`.
fn operations(openapi: &Value) -> Vec<(String, &Value)> {
    let mut operations = Vec::new();
    for (path, methods) in openapi["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            operations.push((format!("{} {path}", method.to_uppercase()), operation));
        }
    }
    operations
}

fn facts_of(openapi: &Value) -> Facts {
    let mut facts = Facts::new();
    for (route, operation) in operations(openapi) {
        facts.insert(route.clone());
        if operation["security"] == json!([]) {
            facts.insert(format!("{route}: needs no token"));
        }
        for parameter in list(&operation["parameters"]).iter().map(|node| resolved(openapi, node)) {
            let name = ["in", "name"].map(|key| parameter[key].as_str().unwrap()).join(" ");
            facts.extend(describe(
                openapi,
                &parameter["schema"],
                &format!("{route} {name}"),
                Direction::Input,
            ));
            facts.extend((parameter["required"] == true).then(|| format!("{route}: requires {name}")));
        }
        let body = &operation["requestBody"];
        facts.extend((body["required"] == true).then(|| format!("{route}: requires a body")));
        facts.extend(describe_content(openapi, body, &format!("{route} body"), Direction::Input));
        for (status, response) in operation["responses"].as_object().unwrap() {
            // All operations share the default response.
            let subject = match status.as_str() {
                "default" => "HTTP error".to_owned(),
                _ => format!("{route} {status}"),
            };
            facts.extend(describe_content(
                openapi,
                resolved(openapi, response),
                &subject,
                Direction::Output,
            ));
        }
    }
    facts
}

fn describe_content(openapi: &Value, message: &Value, subject: &str, direction: Direction) -> Facts {
    let mut facts = Facts::new();
    for (media_type, content) in message["content"].as_object().into_iter().flatten() {
        facts.insert(format!("{subject}: {media_type}"));
        facts.extend(describe(openapi, &content["schema"], subject, direction));
    }
    facts
}
