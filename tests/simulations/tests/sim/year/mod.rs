//! A year in the life of an application.

mod campaign;
#[path = "../../../../year/mod.rs"]
mod life;
