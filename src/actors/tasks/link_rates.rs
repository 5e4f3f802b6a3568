//! The rate limit and congestion control that all jobs of this peer share when they send to the same datacenter.
//!
//! `incoming` asks for each subscription, with the datacenter of its sink. The figures come from cluster.toml
//! (`config::link_limits`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use crate::config::link_limits::{LinkLimit, LinkLimits};
use crate::transport::rate_limit::RateLimit;
use crate::transport::stream::Stream;

/// One limit per datacenter, made when first asked for. Clones share them.
#[derive(Clone, Debug)]
pub struct LinkRates {
    links: Arc<LinkLimits>,
    own: String,
    limits: Arc<Mutex<BTreeMap<String, RateLimit>>>,
}

impl LinkRates {
    /// Limits as configured; the own datacenter `own` has none.
    pub fn new(links: LinkLimits, own: String) -> Self {
        Self {
            links: Arc::new(links),
            own,
            limits: Arc::default(),
        }
    }

    /// Makes the connection of a stream to `datacenter` keep that link's rate, or leaves it to Cubic. Returns the limit on
    /// everything this peer sends there; `None` if there is none.
    #[must_use]
    pub fn attach(&self, stream: &mut Stream, datacenter: &str) -> Option<RateLimit> {
        let link = self.link(datacenter);
        stream.keep_rate(link.kept_rate());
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
        // A panic while the map was held leaves it whole: it only ever grows by one entry.
        let mut limits = self.limits.lock().unwrap_or_else(PoisonError::into_inner);
        let limit = limits
            .entry(datacenter.to_owned())
            .or_insert_with(|| RateLimit::new(rate_bytes));
        Some(limit.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn capped(rate_bytes: u64) -> LinkLimit {
        LinkLimit {
            rate_bytes,
            is_capped: true,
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
    fn each_link_is_its_own_and_the_own_datacenter_has_none() {
        let links = LinkLimits {
            others: capped(1000),
            named: [("beijing".to_owned(), capped(5))].into(),
        };
        let rates = LinkRates::new(links, "shanghai".into());
        let found = ["beijing", "tokyo", "shanghai"].map(|datacenter| rates.link(datacenter));
        assert_eq!(found, [capped(5), capped(1000), LinkLimit::default()]);
    }
}
