//! Producers, consumers and workers under faults.

mod consumers;
mod delivery;
mod handles;
mod handover;
mod history;
mod issuers;
mod lag;
mod lossless;
mod missed_datums;
mod named_options;
mod peers_of_topics;
mod shares;
