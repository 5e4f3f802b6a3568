//! An in-memory source, target and sink, in which only the planner and the interpretation of statements are the product's.

mod condition;
mod database;
mod executor;
mod rows;
mod sink;
mod source;
mod world;

pub use executor::Crashes;
pub use world::World;
