//! Overrides of cluster.toml from flags and PEER_* variables.
//!
//! The command line builds one `Overrides` from its flags, and `from_env` builds another from the environment. `with_fallback` merges
//! them, and flags take precedence. `config::cluster` validates the values like those from the file.

/// Values that override the file; `None` keeps the file's value. Lists are appended to the file's lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overrides {
    pub name: Option<Override>,
    pub datacenter: Option<Override>,
    pub class: Option<Override>,
    /// Tags from `--meta k=v`, which may be repeated, or from the comma-separated `PEER_META`. They override the file's tags.
    pub meta: Vec<Override>,
    pub data_dir: Option<Override>,
    pub listen: Option<Override>,
    pub advertise: Option<Override>,
    pub admin: Option<Override>,
    pub http: Option<Override>,
    pub nomad: Option<Override>,
    pub key_file: Option<Override>,
    /// `--seed`, repeatable; PEER_SEED separates them by commas.
    pub seeds: Vec<Override>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Override {
    /// The flag or variable that supplied the value, such as `--name` or `PEER_NAME`, for error messages.
    pub origin: String,
    pub text: String,
}

impl Override {
    /// Creates an override from a flag such as `--name`.
    pub fn flag(name: &str, text: impl Into<String>) -> Self {
        Self {
            origin: format!("--{name}"),
            text: text.into(),
        }
    }
}

impl Overrides {
    /// Reads PEER_* through `lookup`, so that a test needs no process environment.
    pub fn from_env(lookup: impl Fn(&str) -> Option<String>) -> Self {
        let one = |name: &str| {
            let text = lookup(name).filter(|text| !text.is_empty())?;
            Some(Override {
                origin: name.to_owned(),
                text,
            })
        };
        let list = |name: &str| -> Vec<Override> {
            let Some(whole) = one(name) else { return Vec::new() };
            let parts = whole.text.split(',').map(str::trim).filter(|part| !part.is_empty());
            parts
                .map(|part| Override {
                    origin: name.to_owned(),
                    text: part.to_owned(),
                })
                .collect()
        };
        Self {
            name: one("PEER_NAME"),
            datacenter: one("PEER_DATACENTER"),
            class: one("PEER_CLASS"),
            meta: list("PEER_META"),
            data_dir: one("PEER_DATA_DIR"),
            listen: one("PEER_LISTEN"),
            advertise: one("PEER_ADVERTISE"),
            admin: one("PEER_ADMIN"),
            http: one("PEER_HTTP"),
            nomad: one("PEER_NOMAD"),
            key_file: one("PEER_KEY_FILE"),
            seeds: list("PEER_SEED"),
        }
    }

    /// Merges two sets of overrides. Values in `self` take precedence, and lists are concatenated with `lower` first.
    #[must_use]
    pub fn with_fallback(self, lower: Self) -> Self {
        Self {
            name: self.name.or(lower.name),
            datacenter: self.datacenter.or(lower.datacenter),
            class: self.class.or(lower.class),
            meta: lower.meta.into_iter().chain(self.meta).collect(),
            data_dir: self.data_dir.or(lower.data_dir),
            listen: self.listen.or(lower.listen),
            advertise: self.advertise.or(lower.advertise),
            admin: self.admin.or(lower.admin),
            http: self.http.or(lower.http),
            nomad: self.nomad.or(lower.nomad),
            key_file: self.key_file.or(lower.key_file),
            seeds: lower.seeds.into_iter().chain(self.seeds).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_override_environment_and_lists_merge() {
        let env = Overrides::from_env(|name| match name {
            "PEER_NAME" => Some("from-env".into()),
            "PEER_CLASS" => Some("big".into()),
            "PEER_SEED" => Some("a:1, b:2".into()),
            "PEER_HTTP" => Some(String::new()),
            _ => None,
        });
        let flags = Overrides {
            name: Some(Override::flag("name", "from-flag")),
            seeds: vec![Override::flag("seed", "c:3")],
            ..Overrides::default()
        };
        let both = flags.with_fallback(env);
        assert_eq!(
            both.name.map(|o| (o.origin, o.text)),
            Some(("--name".into(), "from-flag".into()))
        );
        assert_eq!(both.class.map(|o| o.origin), Some("PEER_CLASS".into()));
        assert_eq!(both.http, None, "an empty variable is as good as none");
        let seeds: Vec<_> = both.seeds.iter().map(|seed| seed.text.as_str()).collect();
        assert_eq!(seeds, ["a:1", "b:2", "c:3"]);
    }
}
