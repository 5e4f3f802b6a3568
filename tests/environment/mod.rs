//! Ordinary servers as operators have them: with their own global settings, with legacy values, and with outages.

mod legacy_values;
mod outages;
mod session_settings;
