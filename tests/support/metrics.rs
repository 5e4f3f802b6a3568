//! Reads the `/metrics` page of a real peer.

use std::collections::BTreeMap;

use super::peers::TestPeer;

/// Every series of the exposition: name and labels to value.
pub fn scrape(peer: &TestPeer) -> BTreeMap<String, f64> {
    scrape_path(peer, "metrics")
}

pub fn scrape_path(peer: &TestPeer, path: &str) -> BTreeMap<String, f64> {
    let url = format!("http://{}/{path}", peer.run_field("http"));
    let mut response = ureq::get(&url).call().expect("an answer");
    let text = response.body_mut().read_to_string().expect("text");
    let series = text.lines().filter(|line| !line.starts_with('#') && !line.is_empty());
    let pair = |line: &str| {
        let (name, value) = line.rsplit_once(' ').unwrap_or_else(|| panic!("not a series: {line}"));
        (
            name.to_owned(),
            value.parse().unwrap_or_else(|_| panic!("not a number: {line}")),
        )
    };
    series.map(pair).collect()
}
