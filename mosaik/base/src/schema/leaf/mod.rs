//! The JSON leaf: a string in a postcard value, for types that need a self-describing format.
//!
//! A value means what serde_json makes of it, but no user's type meets serde_json. Any message may fall back to JSON, so
//! each would compile that crate's parser again. Also, serde_json rounds floats, and writes a NaN as `null`.
//!
//! A schema does not see inside a leaf. If a whole message is one leaf, its [`outline`] does.

mod codec;
mod content;
mod exact;
mod guess;
mod log;
mod marked;
mod numbers;
mod outline;
mod renamed;
mod source;
mod strict;
mod text;
mod tree;
mod trials;
mod unknown;
mod writer;

pub(crate) use codec::read;
pub use codec::{is_err, read_message, read_message_with, rewrite, verified, verified_with};
pub use content::Rewrite;
pub(crate) use content::set_content;
pub(super) use content::take_content;
pub(crate) use exact::check_leaf;
pub use exact::{check_exact_message, check_known_message};
pub(crate) use guess::{guess, guessed};
pub(super) use marked::{mark, unmark};
pub(super) use numbers::{MAX_EXACT, whole_number};
pub use outline::Outline;
pub(super) use outline::Owner;
pub use renamed::check_renames_in;
pub(crate) use source::is_in_leaf;
pub use strict::{denying_unknown, strictly};
pub(super) use text::{copy, to_value};
pub(crate) use tree::{Node, PARSED, WRAPPED};
pub use unknown::without_unknown;
pub use writer::{Text, to_text, variant_of};

/// The line of `explain()` for a topic whose messages are one leaf.
pub const EXPLAINED: &str = "the messages travel as JSON, which is slower than postcard";
