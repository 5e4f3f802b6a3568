//! Reads a source's objects into an `ObjectSet`. An object that cannot be read is listed with the reason.

use std::collections::BTreeSet;

use peer_replication::job::JobSpec;
use peer_replication::objects::{AccountName, ItemKind, ItemName, ObjectSelector, ObjectSet};

use crate::error::Error;
use crate::meta::object_store::ObjectRecords;
use crate::objects::listing::{self, Listing};
use crate::objects::programs::{self, ListedProgram};
use crate::objects::{accounts, programs::Lookup};
use crate::server::grants::Grants;
use crate::session::Session;
use crate::source::tables;

/// Reads these programs of these schemas, and the privileges of their definers.
///
/// # Errors
/// The connection is gone.
pub async fn listed_programs(
    session: &mut Session,
    meta_schema: &str,
    schemas: &[String],
    listed: &[&ListedProgram],
) -> Result<ObjectSet, Error> {
    let mut set = ObjectSet {
        server: session.flavor().server(),
        schemas: tables::schema_collations(session).await?,
        ..ObjectSet::default()
    };
    set.schemas.retain(|schema, _| schemas.contains(schema));
    let records = ObjectRecords::read(session, meta_schema, None).await?;
    for entry in listed {
        match programs::read(session, &entry.object).await? {
            Lookup::Found(mut program) => {
                program.runs_as_definer = entry.runs_as_definer;
                program.is_unsafe_for_binlog = entry.is_unsafe_for_binlog;
                program.copied_from = records.originals(&entry.item(), &program.digest());
                set.programs.push(*program);
            }
            Lookup::Unreadable(reason) => set.unreadable.push((entry.item(), reason)),
            Lookup::Missing => set
                .unreadable
                .push((entry.item(), "it was dropped while it was being read".to_owned())),
        }
    }
    let definers: BTreeSet<AccountName> = set.programs.iter().map(|program| program.definer().clone()).collect();
    for definer in definers {
        if let Some(found) = accounts::definer(session, &definer).await? {
            set.definers.push((definer, found.exists.then_some(found.privileges)));
        }
    }
    Ok(set)
}

/// Adds these accounts with all their privileges.
pub async fn add_accounts(session: &mut Session, names: &[AccountName], set: &mut ObjectSet) -> Result<(), Error> {
    for name in names {
        match accounts::read(session, name).await? {
            Lookup::Found(account) => set.accounts.push(*account),
            Lookup::Unreadable(reason) => set.unreadable.push((ItemName::account(name), reason)),
            Lookup::Missing => {}
        }
    }
    Ok(())
}

/// Reads the objects of the schemas in which a job has tables or would replicate new ones. Accounts are confined to those schemas.
pub(crate) async fn of_job(session: &mut Session, spec: &JobSpec, has_accounts: bool) -> Result<ObjectSet, Error> {
    let selector = ObjectSelector::new(spec);
    let grants = Grants::read(session).await?;
    let mut schemas = listing::user_schemas(session).await?;
    schemas.retain(|schema| selector.has_schema(schema) && session.allowed_schemas().allows(schema));
    let mut listing = Listing::read(session, &grants, &schemas).await?;
    schemas.retain(|schema| {
        let mut tables = listing.tables.iter().map(|table| &table.name);
        selector.has_whole_schema(schema) || tables.any(|table| table.schema == *schema && selector.has_table(table))
    });
    listing.programs.retain(|program| schemas.contains(&program.object.scope));
    let (selected, excluded): (Vec<_>, Vec<_>) = listing.programs.iter().partition(|program| selector.selects(&program.object));
    let mut set = listed_programs(session, spec.sink.meta_schema(), &schemas, &selected).await?;
    set.excluded.extend(excluded.iter().map(|program| program.item()));
    let tables = listing.tables.iter();
    set.counters = tables
        .filter_map(|table| Some((table.name.clone(), table.counter?)))
        .collect();
    for (item, _) in listing.items().into_iter().filter(|(item, _)| schemas.contains(&item.schema)) {
        match item.kind {
            // Views are listed with the same privilege as tables.
            kind if item.is_unlisted() => {
                let kind = if kind == ItemKind::Table { ItemKind::View } else { kind };
                let reason = "the source's account lacks the privilege to list them".to_owned();
                set.unreadable.push((ItemName { kind, ..item }, reason));
            }
            ItemKind::Sequence | ItemKind::Package if selector.has_name(&item.schema, &item.name) => {
                let reason = "a job does not carry this kind of object; create it on the target yourself".to_owned();
                set.unreadable.push((item, reason));
            }
            _ => {}
        }
    }
    if has_accounts && grants.has("SELECT", "mysql") {
        let definers: Vec<&str> = selected.iter().map(|program| program.definer.as_str()).collect();
        let names = accounts::of_applications(session, &schemas, &definers).await?;
        add_accounts(session, &names, &mut set).await?;
        let mut users = accounts::users_of(session, &schemas).await?;
        let all = accounts::all(session).await?;
        users.retain(|user| all.contains(user));
        set.users = Some(users.iter().map(ItemName::account).collect());
    } else if has_accounts {
        let reason = "the source's account lacks SELECT on `mysql`.*".to_owned();
        set.unreadable.push((ItemName::unlisted_accounts(), reason));
    }
    set.confine(&selector);
    Ok(set)
}
