//! Types of real crates, in streams, services, commands, states, stores and durable topics.

mod carriers;
mod durable;
mod fields;
mod released;
mod shapes;
mod table;
mod types;
mod values;
