//! The congestion control algorithms that cluster.toml can choose for a link (docs/algorithms/congestion.md).

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Congestion {
    /// Reacts to queueing delay and heavy loss.
    #[default]
    Adaptive,
    /// Reacts to every loss, as TCP does.
    Cubic,
    /// Sends at this rate, in bytes per second, unless loss is heavy.
    Capped(u64),
}
