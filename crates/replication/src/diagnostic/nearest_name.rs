//! Suggests the known name that is closest to a misspelled name.
//!
//! Used wherever a name is rejected: keys in cluster.toml and job.toml, commands, jobs, peers and tables. Pure.

/// Maximum number of characters that are compared. The cost of a comparison is the product of the two lengths.
const CHARS_MAX: usize = 64;

/// Returns the known name closest to `word`, if it is a plausible match: one typo in a short word, or two in a longer word.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_lowercase();
    let length = word.chars().count();
    if length > CHARS_MAX {
        return None;
    }
    let slips_max = if length < 3 { 0 } else { 1 + usize::from(length > 5) };
    let is_like = |name: &&str| name.chars().count().abs_diff(length) <= slips_max;
    let distances = known
        .into_iter()
        .filter(is_like)
        .map(|name| (distance(&word, &name.to_lowercase()), name));
    distances.min().filter(|(far, _)| *far <= slips_max).map(|(_, name)| name)
}

/// Returns the edit distance: the number of substitutions, deletions, insertions and transpositions of adjacent characters.
fn distance(a: &str, b: &str) -> usize {
    let (a, b): (Vec<char>, Vec<char>) = (a.chars().collect(), b.chars().collect());
    let mut before: Vec<usize> = Vec::new();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for i in 0..a.len() {
        let mut next = vec![i + 1];
        for j in 0..b.len() {
            let replaced = row[j] + usize::from(a[i] != b[j]);
            let is_exchanged = i > 0 && j > 0 && a[i] == b[j - 1] && a[i - 1] == b[j];
            let exchanged = if is_exchanged { before[j - 1] + 1 } else { usize::MAX };
            next.push(replaced.min(next[j] + 1).min(row[j + 1] + 1).min(exchanged));
        }
        before = std::mem::replace(&mut row, next);
    }
    row[b.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_only_close_matches() {
        let known = ["orders", "items", "start", "tls"];
        let meant = |word| nearest(word, known);
        assert_eq!(meant("order"), Some("orders"));
        assert_eq!(meant("strat"), Some("start"));
        assert_eq!(nearest("hots", ["host"]), Some("host"));
        assert_eq!(meant("Orders"), Some("orders"));
        assert_eq!(meant("ssl"), None);
        assert_eq!(meant("payments"), None);
        assert_eq!(nearest("a", ["b"]), None, "everything is near a word of one letter");
    }
}
