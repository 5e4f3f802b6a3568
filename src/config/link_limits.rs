//! The rate limit and congestion control for sending to other datacenters. `[limits]` sets the defaults, and `[link.NAME]`
//! overrides them for one datacenter.
//!
//! Read by `config::cluster`. `actors::tasks::link_rates` looks up the settings by the datacenter of a stream's destination.

use std::collections::BTreeMap;

use peer_replication::link::Congestion;
use peer_replication::text::{LABEL_FORM, RATE_FORM, is_label, parse_rate};

use crate::config::document::Section;
use crate::config::fault_list::{FaultList, Located};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkLimit {
    /// Bytes per second, all jobs together; 0: no limit.
    pub rate_bytes: u64,
    pub congestion: Congestion,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkLimits {
    /// The limit for datacenters that have no `[link.NAME]` section.
    pub others: LinkLimit,
    pub named: BTreeMap<String, LinkLimit>,
}

impl LinkLimits {
    pub fn to(&self, datacenter: &str) -> LinkLimit {
        self.named.get(datacenter).copied().unwrap_or(self.others)
    }

    /// Returns the highest configured link rate, in bytes per second; 0 if no rate is configured.
    pub fn rate_bytes_max(&self) -> u64 {
        let named = self.named.values().map(|link| link.rate_bytes).max();
        self.others.rate_bytes.max(named.unwrap_or(0))
    }

    /// Reads `[limits]` and each `[link.NAME]`.
    /// A section for this peer's own datacenter is allowed but never used, so that all sites can share one file.
    pub(super) fn read(root: &Section<'_, '_>, limits: &Section<'_, '_>, faults: &mut FaultList) -> Self {
        let others = read_one(limits, "link_rate", LinkLimit::default(), faults);
        let mut named = BTreeMap::new();
        for (name, link) in root.named_sections("link", &["rate", "congestion"], faults) {
            check_name(&name, faults);
            named.insert(name.value, read_one(&link, "rate", others, faults));
        }
        Self { others, named }
    }
}

fn check_name(name: &Located<String>, faults: &mut FaultList) {
    if !is_label(&name.value) {
        let found = format!("`{}`", name.value.escape_debug());
        faults.value(
            name,
            &found,
            LABEL_FORM,
            "use the datacenter name that its peers are configured with",
        );
    }
}

/// Reads the limit of one section. Missing values are taken from `inherited`.
fn read_one(section: &Section<'_, '_>, rate_key: &str, inherited: LinkLimit, faults: &mut FaultList) -> LinkLimit {
    let rate = section.unit(rate_key, parse_rate, RATE_FORM, "20 MB/s", faults);
    let congestion = section.word("congestion", &["adaptive", "cubic", "capped"], faults);
    let rate_bytes = rate.as_ref().map_or(inherited.rate_bytes, |found| found.value);
    let limit = LinkLimit {
        rate_bytes,
        congestion: match (congestion.as_ref().map(|found| &*found.value), inherited.congestion) {
            (Some("capped"), _) | (None, Congestion::Capped(_)) => Congestion::Capped(rate_bytes),
            (Some("cubic"), _) => Congestion::Cubic,
            (Some(_), _) => Congestion::Adaptive,
            (None, inherited) => inherited,
        },
    };
    // `capped` needs a rate. Report a missing rate only if this section sets one of the two keys. Otherwise the fault has already
    // been reported for `[limits]`, from which both are inherited.
    let place = congestion
        .as_ref()
        .map(Located::location)
        .or(rate.as_ref().map(Located::location));
    if let Some(place) = place.filter(|_| limit.congestion == Congestion::Capped(0)) {
        faults.value(
            &place,
            &format!("`capped` without a {rate_key}"),
            &format!("`adaptive`, or `capped` together with a {rate_key}"),
            &format!("set {rate_key} to the bandwidth of the link, such as \"20 MB/s\""),
        );
    }
    limit
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::cluster::parse_cluster;
    use crate::config::flags::Overrides;

    const CAPPED_20: LinkLimit = LinkLimit {
        rate_bytes: 20_000_000,
        congestion: Congestion::Capped(20_000_000),
    };

    fn read(text: &str) -> LinkLimits {
        let config = parse_cluster(text, None, &Overrides::default(), "host-1");
        config.unwrap_or_else(|faults| panic!("{faults}")).links
    }

    /// Formats each fault as `key at line and column | found`.
    fn refused(text: &str) -> Vec<String> {
        let faults = parse_cluster(text, None, &Overrides::default(), "host-1").expect_err("is refused");
        faults
            .0
            .iter()
            .map(|fault| format!("{} | {}", fault.object, fault.found))
            .collect()
    }

    #[test]
    fn link_inherits_unset_limits() {
        let links = read(
            "[limits]\nlink_rate = \"20 MB/s\"\ncongestion = \"capped\"\n[link.beijing]\nrate = \"12 MB/s\"\n\
             [link.\"sh.1\"]\ncongestion = \"cubic\"\n[link.tokyo]\n",
        );
        assert_eq!((links.to("anywhere"), links.to("tokyo")), (CAPPED_20, CAPPED_20));
        assert_eq!(links.to("beijing").congestion, Congestion::Capped(12_000_000));
        assert_eq!(
            (links.to("sh.1").rate_bytes, links.to("sh.1").congestion),
            (20_000_000, Congestion::Cubic)
        );
        assert_eq!(links.rate_bytes_max(), 20_000_000);
    }

    #[test]
    fn links_are_capped_independently() {
        let links = read("[link.beijing]\nrate = \"20 MB/s\"\ncongestion = \"capped\"\n");
        assert_eq!((links.to("beijing"), links.to("tokyo")), (CAPPED_20, LinkLimit::default()));
        assert_eq!(links.rate_bytes_max(), 20_000_000);
    }

    #[test]
    fn reports_errors_of_all_links() {
        let text = "[link.beijing]\nrate = \"fast\"\nspeed = 1\n[link.tokyo]\ncongestion = \"capped\"\n[link.\"a b\"]\n\
                    congestion = \"bbr\"\n[link.dc1]\nrate = \"1 MB/s\"\n[link]\nrate = \"1 MB/s\"\n";
        let expected = [
            "`link.beijing.rate` at line 2, column 8 | `fast`",
            "`link.beijing.speed` at line 3, column 1 | unknown key",
            "`link.tokyo.congestion` at line 5, column 14 | `capped` without a rate",
            "`link.a b` at line 6, column 7 | `a b`",
            "`link.a b.congestion` at line 7, column 14 | `bbr`",
            "`link.rate` at line 11, column 8 | a value of type string",
        ];
        assert_eq!(refused(text), expected);
    }

    #[test]
    fn unlimited_link_cannot_inherit_capped_mode() {
        let text = "[limits]\nlink_rate = \"20 MB/s\"\ncongestion = \"capped\"\n[link.beijing]\nrate = \"0\"\n";
        let expected = ["`link.beijing.rate` at line 5, column 8 | `capped` without a rate"];
        assert_eq!(refused(text), expected);
    }
}
