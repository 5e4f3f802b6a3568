//! Rate limits and congestion control for links to other datacenters. All of this peer's jobs that send to the same datacenter
//! share one limit.
//!
//! `incoming` looks up the limit for each subscription by the datacenter of its sink. The settings come from cluster.toml
//! (`config::link_limits`).

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::config::link_limits::{LinkLimit, LinkLimits};
use crate::transport::rate_limit::RateLimit;
use crate::transport::stream::Stream;

/// One rate limit per datacenter, created on first use. Clones share the limits.
#[derive(Clone, Debug)]
pub struct LinkRates {
    links: Arc<LinkLimits>,
    own: String,
    limits: Arc<Mutex<BTreeMap<String, RateLimit>>>,
}

impl LinkRates {
    /// Creates the limits from the configuration. Traffic within this peer's datacenter, `own`, is not limited.
    pub fn new(links: LinkLimits, own: String) -> Self {
        Self {
            links: Arc::new(links),
            own,
            limits: Arc::default(),
        }
    }

    /// Configures the stream's connection with the congestion control for the link to `datacenter`. Returns the rate limit shared
    /// by all of this peer's traffic to that datacenter, if there is one.
    #[must_use]
    pub fn attach(&self, stream: &mut Stream, datacenter: &str) -> Option<RateLimit> {
        let link = self.link(datacenter);
        stream.set_congestion(link.congestion);
        self.shared(datacenter, link.rate_bytes)
    }

    fn link(&self, datacenter: &str) -> LinkLimit {
        if datacenter == self.own {
            return LinkLimit::default();
        }
        self.links.to(datacenter)
    }

    fn shared(&self, datacenter: &str, rate_bytes: u64) -> Option<RateLimit> {
        if rate_bytes == 0 {
            return None;
        }
        let mut limits = self.limits.lock();
        let limit = limits
            .entry(datacenter.to_owned())
            .or_insert_with(|| RateLimit::new(rate_bytes));
        Some(limit.clone())
    }
}

#[cfg(test)]
mod tests {
    use peer_replication::link::Congestion;

    use super::*;

    fn capped(rate_bytes: u64) -> LinkLimit {
        LinkLimit {
            rate_bytes,
            congestion: Congestion::Capped(rate_bytes),
        }
    }

    #[test]
    fn jobs_to_one_datacenter_share_one_limit() {
        let rates = LinkRates::new(LinkLimits::default(), "shanghai".into());
        let first = rates.shared("beijing", 1000).unwrap();
        first.set_rate(7);
        assert_eq!(rates.shared("beijing", 1000).unwrap().rate(), 7);
        assert_eq!(rates.shared("tokyo", 1000).unwrap().rate(), 1000);
        assert!(rates.shared("osaka", 0).is_none());
    }

    #[test]
    fn only_remote_datacenters_get_rate_limits() {
        let links = LinkLimits {
            others: capped(1000),
            named: [("beijing".to_owned(), capped(5))].into(),
        };
        let rates = LinkRates::new(links, "shanghai".into());
        let found = ["beijing", "tokyo", "shanghai"].map(|datacenter| rates.link(datacenter));
        assert_eq!(found, [capped(5), capped(1000), LinkLimit::default()]);
    }
}
