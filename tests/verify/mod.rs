//! `peer verify`, and the evidence for "up to date".

mod command;
mod evidence;
mod verdict;
