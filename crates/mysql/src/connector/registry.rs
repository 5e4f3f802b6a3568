//! Lets the jobs of a peer share what they have in common, such as the connections to one server.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// Values by key. A value exists for as long as some job holds it. Clones refer to the same values.
pub(crate) struct Registry<K, V>(Arc<Mutex<Entries<K, V>>>);

type Entries<K, V> = Vec<(K, Weak<V>)>;

impl<K: PartialEq, V> Registry<K, V> {
    /// Returns the value for `key`. Creates it if there is none for which `is_usable` is true.
    pub(crate) fn get_or_create(&self, key: K, is_usable: impl Fn(&V) -> bool, create: impl FnOnce() -> V) -> Arc<V> {
        let mut entries = self.0.lock();
        entries.retain(|(_, value)| value.strong_count() > 0);
        let same_key = entries.iter().filter(|(known, _)| *known == key);
        if let Some(value) = same_key
            .filter_map(|(_, value)| value.upgrade())
            .find(|value| is_usable(value))
        {
            return value;
        }
        let value = Arc::new(create());
        entries.push((key, Arc::downgrade(&value)));
        value
    }
}

impl<K, V> Clone for Registry<K, V> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<K, V> Default for Registry<K, V> {
    fn default() -> Self {
        Self(Arc::default())
    }
}
