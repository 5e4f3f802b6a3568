//! A regular expression for schema or table names, compiled once no matter how many tables are matched against it.
//!
//! Part of `scope::NamePattern`; clones share the compiled form. A short pattern such as `\w{200}` can compile
//! to hundreds of megabytes, so the compiled size is limited, both for new patterns and for those of stored jobs.

use std::fmt;
use std::sync::{Arc, OnceLock};

use regex::{Regex, RegexBuilder};

use crate::scope::pattern_cost;

/// The maximum size of a compiled regular expression, in bytes. Together with `NAME_PATTERNS_MAX`, it limits a job to about
/// 100 MB and a few seconds of compilation. The value is a guess that still allows realistic patterns: names have at most 64
/// characters, so a large repetition such as `\w{1,64}` can be written as `\w+`.
const COMPILED_BYTES_MAX: usize = 512 << 10;
/// Maximum size of an expression's search cache, in bytes. Names are short, so a small cache has no measurable cost.
const SEARCH_BYTES_MAX: usize = 128 << 10;

/// A regular expression that must match a whole name.
#[derive(Clone)]
pub struct NameRegex {
    text: String,
    compiled: Arc<OnceLock<Result<Regex, String>>>,
}

impl NameRegex {
    /// Creates an expression that is compiled on first use.
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            compiled: Arc::default(),
        }
    }

    /// The expression as written, without slashes.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the compiled expression, anchored at both ends.
    ///
    /// # Errors
    /// The pattern is invalid or too large; the message says which.
    pub fn regex(&self) -> Result<&Regex, &str> {
        let compiled = self.compiled.get_or_init(|| compile(&self.text));
        compiled.as_ref().map_err(String::as_str)
    }
}

fn compile(text: &str) -> Result<Regex, String> {
    pattern_cost::check(text)?;
    let build = |text: &str| {
        RegexBuilder::new(text)
            .size_limit(COMPILED_BYTES_MAX)
            .dfa_size_limit(SEARCH_BYTES_MAX)
            .build()
    };
    // Compile the pattern on its own first to reject unbalanced parentheses. A pattern such as `a)?(.*` would otherwise escape
    // the anchored group that is wrapped around it.
    let is_balanced = if text.contains(')') { build(text).map(drop) } else { Ok(()) };
    let built = is_balanced.and_then(|()| build(&format!("^(?:{text})$")));
    built.map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => {
            "the compiled pattern is too large: use + or * instead of repetition counts such as {64}".to_owned()
        }
        other => other.to_string(),
    })
}

impl PartialEq for NameRegex {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for NameRegex {}

impl fmt::Debug for NameRegex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "/{}/", self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_typical_and_rejects_expensive_patterns() {
        for text in [
            r".*",
            r"\w+_\w+",
            r"orders_\d{1,10}",
            r"(\w+)_(\w+)_(\w+)_\d+",
            r"[a-z_]{1,64}",
            "客户.*",
            "a|b|c",
        ] {
            assert!(NameRegex::new(text).regex().is_ok(), "{text}");
        }
        for text in [r"\w{200}N", r"(((a{30}){30}){30}){30}", r"\pL{1,64}"] {
            let regex = NameRegex::new(text);
            assert!(regex.regex().is_err_and(|reason| reason.contains("too large")), "{text}");
        }
        assert!(NameRegex::new("(").regex().is_err() && NameRegex::new("shop)?(?:.*").regex().is_err());
    }

    #[test]
    fn clones_share_compiled_regex() {
        let one = NameRegex::new("a+");
        let other = one.clone();
        let compiled = one.regex().expect("compiles");
        assert!(std::ptr::eq(compiled, other.regex().expect("compiles")));
    }
}
