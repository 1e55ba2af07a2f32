//! A store declared by a user's macro, with field types passed as arguments.

use mosaik::collections::{Map, Vec};

macro_rules! store {
    ($(#[$attribute:meta])* $name:ident { $($field:ident: $ty:ty),* }) => {
        $(#[$attribute])*
        #[mosaik::replicated]
        pub struct $name {
            $(pub $field: $ty,)*
        }
    };
}

store!(
    /// A doc comment passed through the macro.
    Made { orders: Map<u64, String>, trades: Vec<u8> }
);

#[test]
fn runs() {
    let _ = |made: &MadeWriter| (made.orders.get(&1), made.trades.len());
    assert!(here!()[0].name().ends_with("/Made"));
}
