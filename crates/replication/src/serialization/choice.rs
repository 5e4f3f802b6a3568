//! Job options whose value is one of a few keywords.

/// Defines an enum option whose keywords are the same in job.toml and in the stored job.
macro_rules! choice {
    ($(#[$doc:meta])* $name:ident { $($(#[$meta:meta])* $variant:ident = $word:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        pub enum $name {
            $($(#[$meta])* #[serde(rename = $word)] $variant,)*
        }

        impl $name {
            /// All variants with their keywords, the default first.
            pub const ALL: &[(&str, Self)] = &[$(($word, Self::$variant)),*];

            /// Returns the keyword used in job.toml.
            pub fn as_str(self) -> &'static str {
                Self::ALL[self as usize].0
            }
        }
    };
}

pub(crate) use choice;
