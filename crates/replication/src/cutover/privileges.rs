//! Compares what the definer of a stored program may do on the source and on the target.
//!
//! Whoever may define a program on the source chooses its code, and the copy runs that code with the privileges of the definer on
//! the target. `SQL SECURITY INVOKER` is no exception, because `ALTER PROCEDURE` changes that clause and keeps the definer.

use std::collections::BTreeSet;

use peer_schema::printable::{abbreviated_list, one_line};
use serde::{Deserialize, Serialize};

pub const GLOBAL: &str = "*.*";
/// An account with these global privileges can give itself all others.
const ADMINISTRATOR: [&str; 3] = ["UPDATE", "CREATE USER", "GRANT OPTION"];

/// The privileges of an account and of its roles, with names and objects as `SHOW GRANTS` prints them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountPrivileges {
    granted: BTreeSet<(String, String)>,
    /// The global privileges that are revoked for some schema.
    restricted: BTreeSet<String>,
}

impl AccountPrivileges {
    pub fn grant(&mut self, privilege: &str, object: &str) {
        if privilege != "USAGE" {
            self.granted.insert((privilege.to_owned(), object.to_owned()));
        }
    }

    pub fn restrict(&mut self, privilege: &str) {
        self.restricted.insert(privilege.to_owned());
    }

    /// Lists the privileges that the account on the source is not known to have; `None` if there are none.
    pub fn gained_over(&self, source: &Self) -> Option<String> {
        if ADMINISTRATOR.iter().all(|privilege| source.includes(privilege, GLOBAL)) {
            return None;
        }
        let gained: Vec<String> = self
            .granted
            .iter()
            .filter(|(privilege, object)| !source.includes(privilege, object))
            .map(|(privilege, object)| one_line(&format!("{privilege} ON {object}")).into_owned())
            .collect();
        (!gained.is_empty()).then(|| abbreviated_list(&gained))
    }

    fn includes(&self, privilege: &str, object: &str) -> bool {
        let has = |privilege: &str, object: &str| self.granted.contains(&(privilege.to_owned(), object.to_owned()));
        let is_part_of_all = !matches!(privilege, "GRANT OPTION" | "PROXY");
        let has_on = |object: &str| has(privilege, object) || is_part_of_all && has("ALL PRIVILEGES", object);
        if !self.restricted.contains(privilege) && has_on(GLOBAL) {
            return true;
        }
        // A grant on `my_shop` is a pattern that includes `my\_shop`, which is how a switch copies it.
        object != GLOBAL && (has_on(object) || !object.contains(r"\\") && has_on(&object.replace(r"\_", "_")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account(grants: &[(&str, &str)]) -> AccountPrivileges {
        let mut account = AccountPrivileges::default();
        for (privilege, object) in grants {
            account.grant(privilege, object);
        }
        account
    }

    #[test]
    fn privilege_is_gained_unless_the_source_includes_it() {
        let mut source = account(&[("ALL PRIVILEGES", "`shop`.*"), ("SELECT", GLOBAL)]);
        let gained = |source: &AccountPrivileges, privilege, object| account(&[(privilege, object)]).gained_over(source);
        for (privilege, object) in [("USAGE", GLOBAL), ("DROP", "`shop`.*"), ("SELECT", "`hr`.`pay`")] {
            assert_eq!(gained(&source, privilege, object), None, "{privilege}");
        }
        source.restrict("SELECT");
        for (privilege, object) in [
            ("DROP", "`shop%`.*"),
            ("GRANT OPTION", "`shop`.*"),
            ("FUTURE_ADMIN", GLOBAL),
            ("SELECT", GLOBAL),
            ("SELECT", "`hr`.`pay`"),
        ] {
            assert_eq!(gained(&source, privilege, object), Some(format!("{privilege} ON {object}")));
        }
    }

    #[test]
    fn wildcard_includes_its_escaped_form_but_not_the_reverse() {
        let pattern = account(&[("SELECT", "`my_shop`.*")]);
        let exact = account(&[("SELECT", r"`my\_shop`.*")]);
        assert_eq!(exact.gained_over(&pattern), None);
        assert!(pattern.gained_over(&exact).is_some());
    }

    #[test]
    fn administrator_gains_nothing_from_a_newer_server() {
        let root = account(&[("ALL PRIVILEGES", GLOBAL), ("GRANT OPTION", GLOBAL)]);
        assert_eq!(account(&[("PROXY", "``@``")]).gained_over(&root), None);
    }
}
