//! Partitioning, and the clauses of ALTER TABLE that maintain partitions.

use std::iter::once;

use itertools::Itertools;

use crate::definition::cursor::Cursor;
use crate::definition::expression::{Expression, Term};
use crate::definition::intent::ChangeIntent;
use crate::definition::options::Options;
use crate::definition::{Result, Unsupported, unsupported};
use crate::sql::name::{has_name, is_same_name, quoted};

/// No server allows more partitions.
const PARTITIONS_MAX: usize = 8192;

const METHODS: [&str; 8] = [
    "RANGE COLUMNS",
    "RANGE",
    "LIST COLUMNS",
    "LIST",
    "LINEAR HASH",
    "HASH",
    "LINEAR KEY",
    "KEY",
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partitioning {
    pub(crate) method: Method,
    pub(crate) submethod: Option<Method>,
    pub(crate) partitions: Vec<Partition>,
}

/// How rows are assigned to partitions or subpartitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Method {
    /// One of `METHODS`.
    pub kind: &'static str,
    /// The `ALGORITHM` of `KEY`.
    pub algorithm: Option<u32>,
    /// The expression or the list of columns.
    pub expression: Expression,
    /// The number after `PARTITIONS` or `SUBPARTITIONS`. `None` if they are listed instead.
    pub count: Option<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Partition {
    pub name: String,
    /// `VALUES LESS THAN` or `VALUES IN` and its values, or MariaDB's `DEFAULT` without any.
    pub bound: Option<(&'static str, Option<Expression>)>,
    options: Options,
    subpartitions: Vec<Partition>,
}

impl Method {
    fn parse(cursor: &mut Cursor<'_>, count_keyword: &str) -> Result<Self> {
        let kind = METHODS
            .into_iter()
            .find(|method| cursor.eat(method))
            .ok_or_else(|| cursor.unexpected())?;
        let algorithm = cursor.eat("algorithm =").then(|| cursor.integer()).transpose()?;
        Ok(Self {
            kind,
            algorithm: algorithm.filter(|algorithm| *algorithm == 1),
            expression: Expression::parse(cursor)?,
            count: cursor.eat(count_keyword).then(|| parse_count(cursor)).transpose()?,
        })
    }

    fn sql(&self, count_keyword: &str) -> String {
        let algorithm = self
            .algorithm
            .map(|number| format!(" ALGORITHM = {number}"))
            .unwrap_or_default();
        let count = self
            .count
            .map(|count| format!("\n{count_keyword} {count}"))
            .unwrap_or_default();
        format!("{}{algorithm} ({}){count}", self.kind, self.expression)
    }
}

fn parse_count(cursor: &mut Cursor<'_>) -> Result<usize> {
    let count = cursor.integer()?;
    if count > PARTITIONS_MAX {
        unsupported("too many partitions")
    } else {
        Ok(count)
    }
}

impl Partition {
    /// Returns the partition that the server creates if it is given only a count.
    fn numbered(number: usize) -> Self {
        Self::named(format!("p{number}"))
    }

    fn named(name: String) -> Self {
        Self {
            name,
            bound: None,
            options: Options::default(),
            subpartitions: Vec::new(),
        }
    }

    fn parse(cursor: &mut Cursor<'_>) -> Result<Self> {
        // MariaDB lets the keyword be omitted.
        cursor.eat("partition");
        let mut partition = Self::parse_subpartition(cursor)?;
        if cursor.is_at("(") {
            partition.subpartitions = cursor.list(Self::parse_subpartition)?;
        }
        Ok(partition)
    }

    fn parse_subpartition(cursor: &mut Cursor<'_>) -> Result<Self> {
        cursor.eat("subpartition");
        let mut partition = Self::named(cursor.value()?);
        if cursor.eat("default") || cursor.eat("values in ( default )") {
            partition.bound = Some(("DEFAULT", None));
        } else if let Some(keywords) = ["VALUES LESS THAN", "VALUES IN"].into_iter().find(|words| cursor.eat(words)) {
            let is_unbounded = cursor.eat("maxvalue");
            let mut values = if is_unbounded {
                Expression(vec![Term::Word("maxvalue".into())])
            } else {
                Expression::parse(cursor)?
            };
            values.bind(&[]);
            values.resolve_unix_time(cursor.session)?;
            partition.bound = Some((keywords, Some(values)));
        }
        loop {
            // Every partition has the table's engine, but a statement may name that only here.
            if cursor.eat("storage engine") || cursor.eat("engine") {
                if !cursor.value()?.eq_ignore_ascii_case("innodb") && !cursor.is_printed {
                    return unsupported("a partition of another engine than InnoDB");
                }
            } else if !partition.options.parse(cursor)? {
                partition.options = partition.options.effective();
                return Ok(partition);
            }
        }
    }

    fn sql(&self, keyword: &str) -> String {
        let bound = match &self.bound {
            Some((keywords, Some(values))) => format!(" {keywords} ({values})"),
            Some((keyword, None)) => format!(" {keyword}"),
            None => String::new(),
        };
        let subpartitions = if self.subpartitions.is_empty() {
            String::new()
        } else {
            format!(
                "\n ({})",
                self.subpartitions.iter().map(|own| own.sql("SUBPARTITION")).join(",\n  ")
            )
        };
        format!(
            "{keyword} {}{bound}{}{subpartitions}",
            quoted(&self.name),
            self.options.sql('=')
        )
    }
}

fn list_sql(partitions: &[Partition]) -> String {
    format!(
        "({})",
        partitions.iter().map(|partition| partition.sql("PARTITION")).join(",\n ")
    )
}

impl Partitioning {
    /// Parses the text after `PARTITION BY`.
    pub(crate) fn parse(cursor: &mut Cursor<'_>) -> Result<Self> {
        let mut method = Method::parse(cursor, "partitions")?;
        let mut submethod = cursor
            .eat("subpartition by")
            .then(|| Method::parse(cursor, "subpartitions"))
            .transpose()?;
        let partitions = if cursor.is_at("(") {
            method.count = None;
            cursor.list(Partition::parse)?
        } else {
            (0..method.count.unwrap_or(1)).map(Partition::numbered).collect()
        };
        if let Some(submethod) = submethod
            .as_mut()
            .filter(|_| partitions.iter().any(|own| !own.subpartitions.is_empty()))
        {
            submethod.count = None;
        }
        Ok(Self {
            method,
            submethod,
            partitions,
        })
    }

    /// Parses and applies a clause such as `DROP PARTITION p0`. `verb` is its first word in lower case, and the cursor is after
    /// `PARTITION`.
    pub(crate) fn alter(&mut self, verb: &str, cursor: &mut Cursor<'_>, intent: &mut ChangeIntent) -> Result<()> {
        let is_optional = cursor.eat("if exists") || cursor.eat("if not exists");
        cursor.eat("no_write_to_binlog|local");
        let count = self.partitions.len();
        match verb {
            "add" if cursor.eat("partitions") => self
                .partitions
                .extend((count..count + parse_count(cursor)?).map(Partition::numbered)),
            "add" => {
                let mut added = cursor.list(Partition::parse)?;
                added.retain(|new| !self.partitions.iter().any(|old| is_same_name(&old.name, &new.name)));
                self.partitions.extend(added);
                self.method.count = None;
            }
            "coalesce" => self.partitions.truncate(count.saturating_sub(parse_count(cursor)?)),
            "truncate" => intent.truncated_partitions = self.parse_names(cursor)?,
            "drop" => {
                let mut names = self.parse_names(cursor)?;
                names.retain(|name| !is_optional || self.partitions.iter().any(|own| is_same_name(&own.name, name)));
                self.partitions.retain(|partition| !has_name(&names, &partition.name));
                intent.dropped_partitions = names;
            }
            "reorganize" => {
                let names = self.parse_names(cursor)?;
                cursor.expect("into")?;
                let first = self.partitions.iter().position(|partition| has_name(&names, &partition.name));
                let first = first.ok_or_else(|| Unsupported("an unknown partition".into()))?;
                self.partitions.retain(|partition| !has_name(&names, &partition.name));
                self.partitions.splice(first..first, cursor.list(Partition::parse)?);
                self.method.count = None;
            }
            // REBUILD, OPTIMIZE and the like change neither the definition nor the rows.
            _ => std::iter::from_fn(|| (!cursor.is_at_end()).then(|| cursor.skip())).for_each(drop),
        }
        if self.partitions.len() != count && self.has_default_names() {
            self.method.count = Some(self.partitions.len());
        }
        Ok(())
    }

    /// Whether both partition by `LIST`, and `other` lacks one of this list's values. `REORGANIZE PARTITION` silently deletes the rows
    /// with such a value.
    pub fn lists_more_than(&self, other: &Self) -> bool {
        let listed = other.listed_values();
        !listed.is_empty() && self.listed_values().iter().any(|value| !listed.contains(value))
    }

    fn listed_values(&self) -> Vec<Vec<Term>> {
        let bounds = self
            .partitions
            .iter()
            .filter_map(|partition| partition.bound.clone())
            .filter(|_| self.method.kind.starts_with("LIST"));
        let lists: Vec<Expression> = bounds.map(|(_, values)| values.unwrap_or_default()).collect();
        let values = lists.iter().flat_map(|list| list.0.split(|term| *term == Term::Symbol(",")));
        values.map(|value| Expression(value.to_vec()).normal_form()).collect()
    }

    /// Whether this is the result of `ADD PARTITION` on `other`.
    pub fn extends(&self, other: &Self) -> bool {
        self.method == other.method && self.partitions.starts_with(&other.partitions)
    }

    fn has_default_names(&self) -> bool {
        self.partitions
            .iter()
            .enumerate()
            .all(|(at, partition)| *partition == Partition::numbered(at))
    }

    fn parse_names(&self, cursor: &mut Cursor<'_>) -> Result<Vec<String>> {
        if cursor.eat("all") {
            return Ok(self.partitions.iter().map(|partition| partition.name.clone()).collect());
        }
        cursor.separated(Cursor::name)
    }

    pub fn expressions(&self) -> impl Iterator<Item = &Expression> {
        once(&self.method).chain(&self.submethod).map(|method| &method.expression)
    }

    pub(crate) fn expressions_mut(&mut self) -> impl Iterator<Item = &mut Expression> {
        let methods = once(&mut self.method).chain(&mut self.submethod);
        methods.map(|method| &mut method.expression)
    }

    pub(crate) fn options_mut(&mut self) -> impl Iterator<Item = &mut Options> {
        self.partitions.iter_mut().flat_map(|partition| {
            let subpartitions = partition.subpartitions.iter_mut().map(|own| &mut own.options);
            [&mut partition.options].into_iter().chain(subpartitions)
        })
    }

    /// Whether both tables assign rows by the same method, whatever their partitions are.
    pub(crate) fn has_method_of(&self, other: &Self) -> bool {
        let meaning = |method: &Method| (method.kind, method.algorithm, method.expression.normal_form());
        meaning(&self.method) == meaning(&other.method)
            && self.submethod.as_ref().map(meaning) == other.submethod.as_ref().map(meaning)
    }

    /// Returns the clause that turns the partitions of `before` into these without losing a row, and rebuilds as few partitions as
    /// possible. The two must differ by one maintenance clause. Returns `None` if the whole table must be repartitioned.
    pub(crate) fn maintenance_sql(&self, before: &Self) -> Option<String> {
        if !self.has_method_of(before) || self.submethod != before.submethod {
            return None;
        }
        let head = self
            .partitions
            .iter()
            .zip(&before.partitions)
            .take_while(|(new, old)| new == old)
            .count();
        let (new, old) = (&self.partitions[head..], &before.partitions[head..]);
        let tail = new
            .iter()
            .rev()
            .zip(old.iter().rev())
            .take_while(|(new, old)| new == old)
            .count();
        // Splitting or merging partitions may leave the last one with the name and bound that it had.
        let tail = if tail == new.len().min(old.len()) {
            tail.saturating_sub(1)
        } else {
            tail
        };
        let is_hashed = self.partitions.iter().all(|partition| partition.bound.is_none());
        let (new, old) = (&new[..new.len() - tail], &old[..old.len() - tail]);
        match (new.len(), old.len()) {
            (count @ 1.., 0) if tail == 0 && self.method.count.is_some() => Some(format!("ADD PARTITION PARTITIONS {count}")),
            (1.., 0) if tail == 0 => Some(format!("ADD PARTITION {}", list_sql(new))),
            (0, count @ 1..) if tail == 0 && is_hashed => Some(format!("COALESCE PARTITION {count}")),
            (1.., 1..) if !is_hashed || new.len() == old.len() => {
                let names = old.iter().map(|partition| quoted(&partition.name)).join(", ");
                Some(format!("REORGANIZE PARTITION {names} INTO {}", list_sql(new)))
            }
            _ => None,
        }
    }

    pub(crate) fn sql(&self) -> String {
        let submethod = self
            .submethod
            .as_ref()
            .map(|method| format!("\nSUBPARTITION BY {}", method.sql("SUBPARTITIONS")));
        let is_listed = self.method.count.is_none() && self.partitions != [Partition::numbered(0)];
        let list = if is_listed {
            format!("\n{}", list_sql(&self.partitions))
        } else {
            String::new()
        };
        format!(
            "PARTITION BY {}{}{list}",
            self.method.sql("PARTITIONS"),
            submethod.unwrap_or_default()
        )
    }
}
