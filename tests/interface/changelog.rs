//! The deliberate breaks that CHANGELOG.md announces. Each is one item of a list, and names what the failing test printed:
//!
//! ```text
//! - **Breaks** `peer status --lags`, `GET /v1/lags`. **Gain:** One command shows all lags.
//!   **Upgrade:** Use `peer jobs --lags`.
//! ```

use itertools::Itertools;

/// Returns the breaks that no complete entry of `changelog` names.
pub fn unannounced(changelog: &str, mut breaks: Vec<String>) -> Vec<String> {
    let items = changelog.split("\n\n").flat_map(|paragraph| paragraph.split("\n- "));
    let announced: Vec<String> = items.filter_map(names).flatten().collect();
    breaks.retain(|name| !announced.contains(name));
    breaks
}

/// Returns what an item breaks; `None` if it is not an entry, or lacks its gain or its upgrade step.
fn names(item: &str) -> Option<Vec<String>> {
    let item = item.split_whitespace().join(" ");
    let entry = item.trim_start_matches("- ").strip_prefix("**Breaks**")?;
    let (names, rest) = entry.split_once("**Gain:**")?;
    let (gain, upgrade) = rest.split_once("**Upgrade:**")?;
    let is_complete = [gain, upgrade].iter().all(|text| text.contains(char::is_alphabetic));
    is_complete.then(|| names.split('`').skip(1).step_by(2).map(str::to_owned).collect())
}

fn announces_lags(entries: &str) -> bool {
    let changelog = format!("# Changelog\n\n{entries}\n- Another change.\n\nMore text.\n");
    unannounced(&changelog, vec!["peer status --lags".to_owned()]).is_empty()
}

#[test]
fn complete_entry_announces_its_breaks_however_it_is_wrapped() {
    assert!(announces_lags(
        "- **Breaks** `GET /v1/lags`, `peer status\n  --lags`. **Gain:** One command.\n  **Upgrade:** Use `peer jobs`."
    ));
}

#[test]
fn break_without_a_complete_entry_is_not_announced() {
    for entries in [
        "",
        "- `peer status --lags` is gone.",
        "- **Breaks** `peer status --lags`. **Gain:** One command.",
        "- **Breaks** `peer status --lags`. **Upgrade:** Use `peer jobs`.",
        "- **Breaks** `peer status --lags`. **Gain:** … **Upgrade:** Use `peer jobs`.",
        "- **Breaks** `peer status --lags`. **Gain:** One command. **Upgrade:**",
        "- **Breaks** `peer status`. **Gain:** One command. **Upgrade:** Use `peer jobs`.",
        "- **Breaks** `peer lags`. **Gain:** One command. **Upgrade:** Use `peer status --lags`.",
        "- **Breaks** `peer status --lags`.\n- **Breaks** `peer lags`. **Gain:** One command. **Upgrade:** None.",
    ] {
        assert!(!announces_lags(entries), "{entries}");
    }
}
