//! Types that differ between nodes, or that serialize in unusual ways.

mod changed_types;
mod foreign_types;
mod hidden_changes;
mod json;
mod random_values;
mod saved;
