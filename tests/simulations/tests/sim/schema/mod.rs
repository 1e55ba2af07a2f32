//! Types that differ between nodes, or that serialize in unusual ways.

mod accepted_values;
mod changed_types;
mod checked_types;
mod confirmations;
mod foreign_types;
mod hidden_changes;
mod json;
mod omitted_fields;
mod outlines;
mod random_values;
mod renamed_fields;
mod saved;
mod wide_numbers;
