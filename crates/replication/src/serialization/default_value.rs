//! Detects default values, which stored specs and reports omit.

pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
