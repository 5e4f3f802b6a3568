//! A regular expression over names of schemas or tables, compiled once however many tables are held against it.
//!
//! Part of `core::scope::selection::NamePattern`; clones share what was compiled. A few letters can ask for a machine of hundreds of megabytes
//! (`\w{200}` does), so its size is bounded, for texts that arrive now and for those of jobs that are stored.

use std::fmt;
use std::sync::{Arc, OnceLock};

use regex::{Regex, RegexBuilder};

/// Largest compiled expression, in bytes. Names have 64 characters at most, so counts like `\w{1,64}` say nothing that `\w+` does not. With
/// `NAME_PATTERNS_MAX` it bounds a job to about 100 MB and to some seconds of compiling; a guess between that and what people write.
const COMPILED_BYTES_MAX: usize = 512 << 10;
/// What a search may keep beside it, in bytes. Names are short: less memory costs nothing that can be measured.
const SEARCH_BYTES_MAX: usize = 128 << 10;

/// Longest text of a pattern. The size limit applies only after parsing, which takes up to 7 KB for each class such as `\w`.
pub(crate) const PATTERN_BYTES_MAX: usize = 4096;

/// An expression that fits whole names.
#[derive(Clone)]
pub struct NameRegex {
    text: String,
    compiled: Arc<OnceLock<Result<Regex, String>>>,
}

impl NameRegex {
    /// An expression that is compiled when it is first asked for.
    pub fn new(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            compiled: Arc::default(),
        }
    }

    /// The expression as written, without slashes.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The expression, anchored at both ends.
    ///
    /// # Errors
    /// The text is no regular expression, or one that is too large; the text says which.
    pub fn regex(&self) -> Result<&Regex, &str> {
        let compiled = self.compiled.get_or_init(|| compile(&self.text));
        compiled.as_ref().map_err(String::as_str)
    }
}

fn compile(text: &str) -> Result<Regex, String> {
    if text.len() > PATTERN_BYTES_MAX {
        return Err(format!("it is longer than {PATTERN_BYTES_MAX} bytes"));
    }
    let build = |text: &str| {
        RegexBuilder::new(text)
            .size_limit(COMPILED_BYTES_MAX)
            .dfa_size_limit(SEARCH_BYTES_MAX)
            .build()
    };
    // A text such as `a)?(.*` would break out of the anchors.
    let is_balanced = if text.contains(')') { build(text).map(drop) } else { Ok(()) };
    let built = is_balanced.and_then(|()| build(&format!("^(?:{text})$")));
    built.map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => "it is too large when compiled: write + or * instead of counts like {64}".to_owned(),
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
    fn what_people_write_fits_and_what_would_freeze_a_peer_does_not() {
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
    fn clones_share_what_was_compiled() {
        let one = NameRegex::new("a+");
        let other = one.clone();
        let compiled = one.regex().expect("compiles");
        assert!(std::ptr::eq(compiled, other.regex().expect("compiles")));
    }
}
