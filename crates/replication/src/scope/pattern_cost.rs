//! Estimates the time that regular expressions take to compile, so that expensive ones are refused before they are compiled.
//!
//! The `regex` crate limits only the size of its result. Before that, it expands each character class, and folds the case of
//! every character in the class if the pattern is case-insensitive. That takes milliseconds for a class such as `\p{Any}`.

use crate::diagnostic::Diagnostic;
use crate::diagnostic::error_code::ErrorCode;

/// Maximum total cost of a job's patterns. It allows 2,048 character classes, or 64 in case-insensitive patterns.
pub const COST_MAX: usize = 2048;
const CASE_INSENSITIVE_FACTOR: usize = 32;
/// The maximum length of a pattern's text, in bytes.
const PATTERN_BYTES_MAX: usize = 4096;

/// Returns an upper estimate: every bracket, set operator and escaped letter counts as a class.
pub fn cost(pattern: &str) -> usize {
    let is_class = |pair: &&[u8]| match pair {
        [b'[', _] | [b'&', b'&'] | [b'-', b'-'] | [b'~', b'~'] => true,
        [b'\\', escaped] => escaped.is_ascii_alphabetic(),
        _ => false,
    };
    let classes = pattern.as_bytes().windows(2).filter(is_class).count();
    // Any flag counts, because `x` allows other spellings of `(?i)`.
    let has_no_flags = |group: &str| match group.strip_prefix('?') {
        Some(rest) => rest.starts_with([':', '<', 'P']),
        None => true,
    };
    if pattern.split('(').skip(1).all(has_no_flags) {
        classes
    } else {
        classes * CASE_INSENSITIVE_FACTOR
    }
}

/// Checks one pattern, which may be part of a job that no command of this peer has validated.
///
/// # Errors
/// Why the pattern must not be compiled.
pub fn check(pattern: &str) -> Result<(), String> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(format!("the pattern is longer than {PATTERN_BYTES_MAX} bytes"));
    }
    if cost(pattern) > COST_MAX {
        return Err("the pattern has too many character classes".to_owned());
    }
    Ok(())
}

pub fn too_expensive() -> Diagnostic {
    Diagnostic::new(
        ErrorCode::TooManyPatterns,
        "the job's patterns",
        "too many character classes, such as \\w or [a-z]",
        format!(
            "at most {COST_MAX} in one job; in a pattern with flags such as (?i), each counts {CASE_INSENSITIVE_FACTOR} times"
        ),
        "remove (?i), use fewer patterns, or split the job",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_cost_more_in_a_pattern_with_flags() {
        for (pattern, expected) in [
            ("orders|items", 0),
            (r"(?:shop|crm)_(\d+)\.[a-z]", 2),
            (r"(?i)shop_\d+", 32),
            (r"a(?xi:[\pL&&\w])", 4 * 32),
        ] {
            assert_eq!(cost(pattern), expected, "{pattern}");
        }
    }
}
