//! The attribute names that are allowed in `${…}`: the native names and their Nomad aliases.
//!
//! `config` rejects a name that no peer publishes, and `placement::constraint` resolves aliases. Evaluation accepts unknown
//! names, because a newer peer may publish an attribute that this peer does not know.

/// Canonical names of the attributes that a peer publishes.
const KNOWN: [&str; 16] = [
    "node.unique.id",
    "node.unique.name",
    "node.datacenter",
    "node.class",
    "attr.cpu.arch",
    "attr.cpu.numcores",
    "attr.cpu.totalcompute",
    "attr.kernel.arch",
    "attr.kernel.name",
    "attr.kernel.version",
    "attr.memory.totalbytes",
    "attr.os.name",
    "attr.os.version",
    "attr.peer.version",
    "attr.unique.hostname",
    "attr.unique.network.ip-address",
];

/// Aliases, each with its canonical name.
const ALIASES: [(&str, &str); 4] = [
    ("node.id", "node.unique.id"),
    ("node.name", "node.unique.name"),
    ("node.region", "node.datacenter"),
    ("attr.hostname", "attr.unique.hostname"),
];

/// Prefixes of unsupported attribute names, each with a suggested replacement. All but one are Nomad attributes. The exception
/// was planned for `peer`, but no peer publishes it.
const FOREIGN: [(&str, &str); 4] = [
    ("attr.nomad.", "${attr.peer.version}"),
    (
        "attr.rtt.",
        "${node.datacenter}, or ${attr.reach.HOST:PORT} for a peer that reaches a database",
    ),
    ("node.pool", "${node.class}"),
    ("attr.unique.network.", "${attr.unique.network.ip-address}"),
];

/// Lists the valid attribute names, for the `expected` field of a fault.
pub(crate) const EXPECTED: &str = "node.unique.id, node.unique.name, node.datacenter, node.class, attr.cpu.arch, attr.cpu.numcores, \
     attr.cpu.totalcompute, attr.kernel.arch, attr.kernel.name, attr.kernel.version, attr.memory.totalbytes, attr.os.name, attr.os.version, \
     attr.peer.version, attr.unique.hostname, attr.unique.network.ip-address, attr.reach.HOST:PORT or meta.KEY";

/// Resolves an alias to its canonical name. Any other name is returned unchanged.
pub(crate) fn canonical(name: &str) -> &str {
    ALIASES
        .iter()
        .find(|(alias, _)| *alias == name)
        .map_or(name, |(_, known)| *known)
}

/// Checks that a peer could publish this attribute. The error is a suggested replacement.
pub(crate) fn check(name: &str) -> Result<(), &'static str> {
    let rest = |prefix: &str| name.strip_prefix(prefix).filter(|rest| !rest.is_empty());
    let is_known = KNOWN.contains(&canonical(name)) || rest("meta.").is_some() || rest("attr.reach.").is_some_and(is_address);
    if is_known {
        return Ok(());
    }
    let foreign = FOREIGN.iter().find(|(prefix, _)| name.starts_with(prefix));
    let fix = match foreign {
        Some((_, instead)) => instead,
        None if name.starts_with("attr.reach.") => "${attr.reach.10.0.0.9:3306}",
        None if name.starts_with("attr.") || name.starts_with("device.") => {
            "${meta.KEY}, with KEY set under [peer.meta] in the cluster.toml of each peer that has the attribute"
        }
        None => "${node.datacenter}",
    };
    Err(fix)
}

/// Extracts the address from `${attr.reach.<host:port>}`; returns `None` for any other text.
pub(crate) fn reach_address(side: &str) -> Option<&str> {
    side.strip_prefix("${attr.reach.")?.strip_suffix('}')
}

/// Whether the text has the form `host:port`.
fn is_address(text: &str) -> bool {
    text.rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aliases_resolve_to_known_names() {
        for (alias, known) in ALIASES {
            assert!(KNOWN.contains(&known), "{alias} stands for {known}");
            assert_eq!(canonical(alias), known);
            assert_eq!(check(alias), Ok(()));
        }
        for known in KNOWN {
            assert_eq!((canonical(known), check(known)), (known, Ok(())));
            assert!(EXPECTED.contains(known), "{known} is not told");
        }
    }

    #[test]
    fn attribute_prefix_alone_is_rejected() {
        let good = ["meta.rack", "meta.a.b", "attr.reach.10.0.0.1:3306", "attr.reach.[::1]:3306"];
        let bad = [
            "meta.",
            "meta",
            "attr.rtt.",
            "attr.rtt.beijing",
            "attr.reach.",
            "attr.reach.host",
            "attr.reach.:1",
            "attr.reach.h:0",
            "attr.reach.h:x",
        ];
        for name in good {
            assert_eq!(check(name), Ok(()), "{name}");
        }
        for name in bad {
            assert!(check(name).is_err(), "{name}");
        }
    }

    #[test]
    fn unsupported_nomad_attribute_suggests_alternative() {
        assert_eq!(check("attr.nomad.version"), Err("${attr.peer.version}"));
        assert_eq!(check("node.pool"), Err("${node.class}"));
        assert!(check("attr.driver.docker").is_err_and(|fix| fix.contains("meta.KEY")));
        assert_eq!(check("node.planet"), Err("${node.datacenter}"));
    }
}
