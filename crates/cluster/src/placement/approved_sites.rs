//! Whether a job's tasks are confined to the sites that an admin has approved for another job.
//!
//! Host names and secrets are local to a site or even to a peer, so the same login may lead to a different database elsewhere.

use peer_replication::job::{Constraint, JobSpec, Task};

use crate::membership::member::Member;
use crate::placement::ranking::rank;

/// Returns whether each task of `spec` can run only in sites in which `approved` may run that task, whichever peers join later.
///
/// Each task must keep the rules of `approved`. It may replace those about sites with the name of one site, if a peer of `roster`
/// in that site meets them.
pub fn stays_in_approved_sites(spec: &JobSpec, approved: &JobSpec, roster: &[Member]) -> bool {
    let keeps_datacenters = approved.datacenters.is_empty()
        || (!spec.datacenters.is_empty() && spec.datacenters.iter().all(|site| approved.datacenters.contains(site)));
    [Task::Source, Task::Sink].into_iter().all(|task| {
        let removed: Vec<&Constraint> = constraints(approved, task)
            .filter(|rule| !constraints(spec, task).any(|own| own == *rule))
            .collect();
        (keeps_datacenters && removed.is_empty())
            || (removed.into_iter().all(is_about_site) && requires_approved_site(spec, approved, task, roster))
    })
}

fn is_about_site(rule: &Constraint) -> bool {
    rule.attribute == "${node.datacenter}" && !rule.value.starts_with("${")
}

fn requires_approved_site(spec: &JobSpec, approved: &JobSpec, task: Task, roster: &[Member]) -> bool {
    let requires =
        |site: &str| constraints(spec, task).any(|rule| is_about_site(rule) && rule.operator == "=" && rule.value == site);
    let ranking = rank(approved, task, roster);
    roster
        .iter()
        .any(|member| requires(&member.datacenter) && ranking.meets_rules(&member.id))
}

fn constraints(spec: &JobSpec, task: Task) -> impl Iterator<Item = &Constraint> {
    let own = match task {
        Task::Source => &spec.source.constraints,
        Task::Sink => &spec.sink.constraints,
    };
    spec.constraints.iter().chain(own)
}

#[cfg(test)]
mod tests {
    use peer_replication::fixtures::{constraint, spec};

    use super::*;
    use crate::fixtures::member;

    fn with_source_rule(attribute: &str, value: &str) -> JobSpec {
        let mut job = spec("orders");
        job.source.constraints = vec![constraint(attribute, value)];
        job
    }

    #[test]
    fn rules_may_be_added_but_not_removed() {
        let mut narrower = spec("orders");
        narrower.datacenters = vec!["shanghai".into(), "beijing".into()];
        let mut unconstrained = spec("orders");
        unconstrained.sink.constraints.clear();
        assert!(stays_in_approved_sites(&narrower, &spec("orders"), &[]));
        assert!(!stays_in_approved_sites(&spec("orders"), &narrower, &[]));
        assert!(!stays_in_approved_sites(&unconstrained, &spec("orders"), &[]));
    }

    #[test]
    fn only_rules_about_sites_may_be_replaced_with_an_approved_site() {
        let mut roster = [member("sh-1", "shanghai"), member("pa-1", "paris")];
        roster[1].is_draining = true;
        let approves = |approved: &JobSpec| {
            let in_site = |site| with_source_rule("${node.datacenter}", site);
            ["shanghai", "paris", "unknown"].map(|site| stays_in_approved_sites(&in_site(site), approved, &roster))
        };
        let mut outside_paris = with_source_rule("${node.datacenter}", "paris");
        outside_paris.source.constraints[0].operator = "!=".into();
        assert_eq!(approves(&outside_paris), [true, false, false]);
        assert_eq!(approves(&with_source_rule("${node.unique.name}", "sh-1")), [false; 3]);
    }
}
