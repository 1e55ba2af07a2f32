//! A node that hosts keys. Each key has a task, which carries out its [duties](super::proto::duty).
//!
//! # The life of a key
//!
//! Paths are below `keyed`, unless they start with `groups`.
//!
//! 1. `Keyed::create` reaches `try_found` in `operator.rs`. `access.rs` asks the live hosts, which respond in
//!    `host/shared.rs`, and then commits a plan to the key directory (`proto/directory.rs`).
//! 2. On each planned host, `host/supervisor.rs` starts a `host/reconciler.rs`. That task stores a record, opens the
//!    member, and lets it found the group by setting the gate `MayFound` (`groups/common/assignment.rs`).
//! 3. The first leader's reconciler commits `Founded`. Each host then opens its member's gate, and announces the
//!    charter. Until then, `groups/member/driver/restore.rs` holds all calls back.
//! 4. `host/mover.rs` replaces absent hosts, and retires a host that must leave. On the key directory's leader,
//!    `host/balancer.rs` starts the moves that `proto/balance.rs` chooses.
//! 5. `deletion.rs` freezes the key, commits its tombstone, and records the final positions of its links.
//!    `host/cleaner.rs` removes the key's export later.

mod balancer;
mod cleaner;
mod mover;
mod reconciler;
mod records;
mod shared;
mod supervisor;

pub(super) use shared::Kind;
pub(super) use supervisor::start;
