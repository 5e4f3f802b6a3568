//! A job follows seeded failovers of either site under writes, without an operator (promise P21).
//!
//! `TOPOLOGY_SEEDS=1-10` chooses the seeds. Each event prints a line `failover`, with the seconds from the new primary to the next row.

use std::time::{Duration, Instant};

use super::drill::{Application, Drill, NEW};
use super::site::{Kind, MARIADB, MYSQL, Site, sql, try_sql};
use crate::support::control_clock::ControlClock;
use crate::support::random::Random;
use crate::support::servers::Server;
use crate::support::wait::{Pending, until};

const FLOW_LIMIT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Source,
    Target,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Hosts,
    Router,
    HaProxy,
}

struct Trial {
    drill: Drill,
    side: Side,
    label: String,
}

impl Trial {
    fn start(kind: Kind, access: Access, side: Side, seed: u64) -> Self {
        let (size, series) = match kind {
            Kind::Replicas(series) => (2, series),
            Kind::Group => (3, MYSQL),
            Kind::Galera => (3, MARIADB),
        };
        let mut site = Site::start(&format!("s{seed}m"), kind, size);
        match access {
            Access::Hosts => {}
            Access::Router if seed.is_multiple_of(2) => site.start_router(["PASSTHROUGH", "AS_CLIENT"], &[]),
            Access::Router => site.start_router(["PREFERRED", "PREFERRED"], &[]),
            Access::HaProxy => site.start_haproxy(),
        }
        let other = Site::single(&format!("s{seed}o"), series);
        let name = format!("failover{seed}");
        Self {
            drill: match side {
                Side::Source => Drill::start(&name, site, other),
                Side::Target => Drill::start(&name, other, site),
            },
            side,
            label: format!("{kind:?} {access:?} {side:?}"),
        }
    }

    fn site(&self) -> &Site {
        match self.side {
            Side::Source => &self.drill.source,
            Side::Target => &self.drill.target,
        }
    }

    fn assert_flows(&self, event: &str) {
        let (clock, began) = (ControlClock::start(), Instant::now());
        self.drill.await_flow();
        println!("failover\t{}\t{event}\t{:.1}", self.label, began.elapsed().as_secs_f64());
        clock.assert_within(FLOW_LIMIT, event);
    }

    fn switch(&self, member: Server) {
        self.site().switch_to(member);
        self.assert_flows("planned change");
    }

    fn leave(&self, member: Server) {
        self.site().leave(member);
        self.assert_flows("member leaves");
        self.site().return_to_site(member);
    }

    fn crash(&self, returns_writable: bool) {
        let site = self.site();
        let is_asynchronous = matches!(site.kind, Kind::Replicas(_));
        site.delay_replicas();
        if is_asynchronous && self.side == Side::Target {
            site.await_caught_up(site.others()[0]);
            sql(site.others()[0], "STOP REPLICA IO_THREAD");
        }
        self.drill.await_flow();
        let old = site.crash();
        if is_asynchronous && self.side == Side::Source && self.has_lost_transactions() {
            println!("failover\t{}\tkill -9 with lost transactions\tpeer resync", self.label);
            self.drill.run(NEW, &["resync", "shop", "--yes"]);
            self.drill.await_flow();
        } else {
            self.assert_flows("kill -9");
        }
        if is_asynchronous && self.side == Side::Target {
            let detail = self.drill.await_problem("PEER2406")["detail"].to_string();
            assert!(detail.contains("reached only the former primary"), "{detail}");
        }

        site.restart(old, returns_writable);
        if is_asynchronous && returns_writable && self.side == Side::Source {
            self.drill.await_status("two servers claim the role", |status| {
                status["problem"]["detail"].to_string().contains("accept writes")
            });
            sql(old, "SET GLOBAL read_only = ON");
        }
        let before = (site.kind != Kind::Galera).then(|| super::site::executed(old));
        if is_asynchronous && self.side == Side::Target {
            self.drill.await_status("the former primary is reported", |status| {
                status["problem"]["detail"].to_string().contains("has transactions that")
            });
        }
        // A new task has to choose too.
        self.drill.run(NEW, &["restart", "shop"]);
        self.assert_flows(if returns_writable {
            "returns writable"
        } else {
            "returns read-only"
        });
        if let Some(before) = before {
            assert_eq!(super::site::executed(old), before, "the old primary is not written to");
        }
        if !is_asynchronous {
            site.join(old);
        }
    }

    /// Whether the job has applied transactions that the source's replica never received.
    fn has_lost_transactions(&self) -> bool {
        let (clock, mark) = (ControlClock::start(), Drill::mark(&self.drill.source));
        let began = Instant::now();
        let is_lost = until("the job continues or says why not", || {
            let status = self.drill.status();
            match try_sql(self.drill.target.primary(), &mark).as_deref() {
                Ok("1") => Ok(false),
                _ if status["problem"]["detail"].to_string().contains("that the job has applied") => Ok(true),
                _ => Err(Pending::job(&status)),
            }
        });
        println!(
            "failover\t{}\tkill -9, first row\t{:.1}",
            self.label,
            began.elapsed().as_secs_f64()
        );
        clock.assert_within(FLOW_LIMIT, "kill -9");
        is_lost
    }
}

fn run_seeds(kind: Kind, access: Access, side: Side) {
    let seeds = std::env::var("TOPOLOGY_SEEDS").unwrap_or_else(|_| "1-1".into());
    let (first, last) = seeds.split_once('-').expect("TOPOLOGY_SEEDS is FIRST-LAST");
    for seed in first.parse::<u64>().unwrap()..=last.parse().unwrap() {
        println!("seed {seed}");
        let mut random = Random(seed);
        let trial = Trial::start(kind, access, side, seed);
        let application = Application::start(&trial.drill.source, seed);
        let is_asynchronous = matches!(kind, Kind::Replicas(_));
        let mut events = vec![0, 1, 2];
        while !events.is_empty() {
            // An asynchronous primary that has crashed cannot rejoin, so that event comes last.
            let choices = events.len() - usize::from(is_asynchronous && events.len() > 1);
            let others = trial.site().others();
            let other = others[random.below(others.len() as u64) as usize];
            match events.remove(random.below(choices as u64) as usize) {
                0 => trial.switch(other),
                1 => trial.leave(other),
                _ => trial.crash(random.below(2) == 0),
            }
        }
        // Rows also flow through a demoted source, and the job's move from there would interrupt the comparison.
        let is_read = "SELECT COUNT(*) > 0 FROM information_schema.PROCESSLIST WHERE USER = 'peer_shop_source' AND COMMAND LIKE 'Binlog Dump%'";
        trial.drill.await_on(&trial.drill.source, is_read, "1");
        application.stop();
        trial.drill.await_flow();
        trial.drill.await_equal();
        if is_asynchronous && side == Side::Target {
            let is_compared = "SELECT COUNT(*) = 0 FROM peer_meta.inherited_rows";
            trial.drill.await_on(&trial.drill.target, is_compared, "1");
        }
        trial.drill.run(NEW, &["verify", "shop"]);
        if !is_asynchronous {
            trial.site().await_whole();
        }
    }
}

macro_rules! failover_tests {
    ($($name:ident: $kind:expr, $access:ident, $side:ident;)+) => {
        $(
            #[test]
            #[ignore = "needs MySQL"]
            fn $name() {
                run_seeds($kind, Access::$access, Side::$side);
            }
        )+
    };
}

failover_tests! {
    p21_group_as_source: Kind::Group, Hosts, Source;
    p21_group_as_target: Kind::Group, Hosts, Target;
    p21_group_behind_router_as_source: Kind::Group, Router, Source;
    p21_group_behind_router_as_target: Kind::Group, Router, Target;
    p21_mysql_replicas_as_source: Kind::Replicas(MYSQL), Hosts, Source;
    p21_mysql_replicas_as_target: Kind::Replicas(MYSQL), Hosts, Target;
    p21_mariadb_replicas_as_source: Kind::Replicas(MARIADB), Hosts, Source;
    p21_mariadb_replicas_as_target: Kind::Replicas(MARIADB), Hosts, Target;
    p21_galera_behind_haproxy_as_target: Kind::Galera, HaProxy, Target;
}
