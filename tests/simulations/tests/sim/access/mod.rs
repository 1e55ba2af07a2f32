//! The credentials of clients, members and operators.

mod drains;
mod members;
mod site;
mod table;
