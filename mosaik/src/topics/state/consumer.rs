//! The commands of named consumers and of workers.

use mosaik_base::error_text::{ErrorText, error_text};
use serde::{Deserialize, Serialize};

use super::{
    block::Layout,
    log::{Command, Log, Named},
    position::TopicPosition,
    share::Share,
};
use crate::groups::Ctx;

const MAX_CONSUMERS: usize = 4096;
pub(crate) const MAX_SHARES: usize = 64;
/// The `tries` of a worker that sets none.
pub(crate) const DEFAULT_TRIES: u32 = 5;
/// The longest name of a consumer or a share, in bytes.
const MAX_NAME: usize = 100;

/// Takes a name. A name that the topic knows continues where it is.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(crate) name: String,
    pub(crate) role: Role,
    pub(crate) if_new: IfNew,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Role {
    Consumer { holder: u64 },
    Worker { tries: u32 },
}

/// The start of a name that the topic does not know.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum IfNew {
    Decline,
    Oldest,
    After(TopicPosition),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claimed {
    /// The stored position of a consumer.
    pub(crate) position: TopicPosition,
    /// The layouts that a worker may meet.
    pub(crate) layouts: Vec<Layout>,
}

impl Command for Claim {
    const NAME: &'static str = "topic.claim";
    /// `None` stands for [`IfNew::Decline`].
    type Output = Result<Option<Claimed>, String>;

    fn apply(self, log: &mut Log, ctx: &Ctx) -> Self::Output {
        let Self { name, role, if_new } = self;
        check_name(&name)?;
        log.begin(ctx);
        let (is_new, count, limit) = match role {
            Role::Consumer { .. } => (
                !log.consumers.contains_key(&name),
                log.consumers.len(),
                MAX_CONSUMERS,
            ),
            Role::Worker { .. } => (
                !log.shares.contains_key(&name),
                log.shares.len(),
                MAX_SHARES,
            ),
        };
        let position = match if_new {
            _ if !is_new => log.start,
            IfNew::Decline => return Ok(None),
            _ if count >= limit => {
                // Replicas compare this result, so its words stay as released.
                return Err(format!(
                    "the topic has {limit} such names: remove one with `mosaik topic forget`"
                ));
            }
            IfNew::Oldest => log.start,
            IfNew::After(position) if position.offset <= log.end.offset => position,
            IfNew::After(_) => return Err("the start lies beyond the topic's end".into()),
        };
        let mut claimed = Claimed::default();
        match role {
            Role::Consumer { holder } => {
                let named = log.consumers.entry(name).or_insert(Named {
                    position,
                    holder: None,
                });
                named.holder = Some((holder, ctx.charter_id()));
                claimed.position = named.position;
            }
            Role::Worker { tries } => {
                let share = log
                    .shares
                    .entry(name)
                    .or_insert_with(|| Share::new(ctx.index(), position.offset));
                share.miss(1, log.start.offset);
                for lost in log.segments.iter().filter(|segment| segment.is_lost) {
                    share.miss(lost.id.first, lost.id.end.offset);
                }
                share.tries = tries.max(1);
                share.add_worker(ctx.caller());
                claimed.layouts = log.layouts_where(|_| true);
            }
        }
        Ok(Some(claimed))
    }
}

pub(crate) fn check_name(name: &str) -> Result<(), ErrorText> {
    if !(1..=MAX_NAME).contains(&name.len()) || name.contains(|c: char| c.is_control() || c == '#')
    {
        return Err(error_text!(
            "the name of a consumer or a share has 1 to {MAX_NAME} bytes, without `#` or control characters"
        ));
    }
    Ok(())
}

/// Stores a consumer's position, unless a later position is stored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Commit {
    pub(crate) name: String,
    pub(crate) holder: u64,
    pub(crate) position: TopicPosition,
}

impl Command for Commit {
    const NAME: &'static str = "topic.commit";
    /// Whether the caller holds the name.
    type Output = bool;

    fn apply(self, log: &mut Log, ctx: &Ctx) -> bool {
        let holder = Some((self.holder, ctx.charter_id()));
        let named = log
            .consumers
            .get_mut(&self.name)
            .filter(|consumer| consumer.holder == holder && self.position.offset <= log.end.offset);
        let Some(named) = named else {
            return false;
        };
        if self.position.offset > named.position.offset {
            named.position = self.position;
        }
        true
    }
}

/// Moves a claim from an earlier charter to the present charter, and commits. A seek or a later holder has ended that claim.
///
/// Only a consumer that has outlived a recovery sends it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Renew {
    /// The charter that has each message that the consumer has read.
    pub(crate) charter: [u8; 16],
    pub(crate) commit: Commit,
}

impl Command for Renew {
    const NAME: &'static str = "topic.renew";
    /// Whether the caller holds the name.
    type Output = bool;

    fn apply(self, log: &mut Log, ctx: &Ctx) -> bool {
        if let Some(named) = log.consumers.get_mut(&self.commit.name)
            && let Some((holder, charter)) = &mut named.holder
            && *holder == self.commit.holder
            && self.charter == ctx.charter_id()
        {
            *charter = self.charter;
        }
        self.commit.apply(log, ctx)
    }
}
