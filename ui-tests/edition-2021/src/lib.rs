//! Checks that the macro expansions are valid in edition 2021. The declarations are in `tests/`.
