//! Forms that `#[mosaik::stream]` accepts.

mod agreement;
mod beside_other_crates;
mod enums;
mod from_macro;
mod generics;
mod generics_inside_fn;
mod inside_fn;
mod lookalikes;
mod no_derives;
mod options;
mod own_derives;
mod plain_struct;
mod struct_shapes;
