//! Selecting and renaming tables, columns and rows.

mod rows;
mod syntax;
mod tables;
