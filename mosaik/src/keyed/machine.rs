//! Runs the directory as a group.

use mosaik_base::schema::Schema;
use mosaik_net::declare::SchemaSource;
use rand::Rng;
use serde::{Deserialize, Serialize};

use super::proto::{
    directory::{Change, Denial, Directory, Entry, Outcome, Step},
    notes::set_balancing,
};
use crate::groups::{
    Application, AskError, Ctx, Here, Interface, Reply, Unencodable, Unknown, layer::Right, number,
};

pub(super) const CHANGE: &str = "change";
pub(super) const FIND: &str = "find";
pub(super) const LIST: &str = "list";

/// The answer to `FIND`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Found {
    pub(super) epoch: u64,
    pub(super) entry: Option<Entry>,
    pub(super) is_deleted: bool,
    pub(super) is_whole: bool,
    /// Whether the deletion is known only from a backup. The key may have been created again since.
    pub(super) may_return: bool,
}

/// The answer to `LIST`.
pub(super) type Listed = Result<Vec<(String, Entry)>, Denial>;

impl Application for Directory {
    type Operation = Change;
    type Image = Self;

    const IS_BUILT_IN: bool = true;

    const IS_REBUILT: bool = true;

    fn interface() -> Interface {
        let mut interface = Interface::of::<Self>(SchemaSource::Traced(Schema::trace::<Self>));
        interface.command::<(Change,), Outcome>(CHANGE);
        interface.guard(
            CHANGE,
            |arguments| Unknown::all_arguments(arguments).map_or(Right::Operator, right),
            first_action,
        );
        interface.query::<(String,), Found>(FIND);
        interface.query::<(), Listed>(LIST);
        interface
    }

    fn decode(bytes: &[u8]) -> Result<(Change, &[u8]), Unknown> {
        match Unknown::number(bytes)? {
            (method, arguments) if method == number(CHANGE) => Unknown::arguments(arguments),
            (method, _) => Err(Unknown::method(method)),
        }
    }

    fn run(&mut self, ctx: &Ctx, change: Change, reply: &mut Reply) -> Result<(), Unencodable> {
        reply.put(&self.apply(
            change,
            ctx.uptime_millis(),
            u128::from_le_bytes(random(ctx)),
        ))
    }

    fn ask(here: &Here<'_, Self>, query: &[u8], reply: &mut Reply) -> Result<(), AskError> {
        let (method, arguments) = Unknown::number(query)?;
        if method == number(FIND) {
            let key: String = Unknown::all_arguments(arguments)?;
            let found = here.look(|directory| Found {
                epoch: directory.epoch,
                entry: directory.entries.get(&key).cloned(),
                is_deleted: directory.deleted.contains_key(&key),
                is_whole: directory.check_whole().is_ok(),
                may_return: directory.deleted.get(&key) == Some(&true),
            })?;
            Ok(reply.put(&found)?)
        } else if method == number(LIST) {
            let listed: Listed = here.look(|directory| {
                directory
                    .check_whole()
                    .map(|()| directory.entries.clone().into_iter().collect())
            })?;
            Ok(reply.put(&listed)?)
        } else {
            Err(Unknown::method(method).into())
        }
    }

    fn image(&self) -> Self {
        self.clone()
    }

    fn from_image(image: Self) -> Self {
        image
    }

    fn imported(&mut self, _: [u8; 16], index: u64) {
        self.after_import(index);
    }
}

/// Clients create keys, hosts keep them running, and only operators delete or restore them.
fn right(change: Change) -> Right {
    match change {
        Change::Plan(_, plan) if plan.terms.needs_import => Right::Operator,
        Change::Plan(..) | Change::Meet(_) => Right::Client,
        Change::Claim { .. }
        | Change::Rival(..)
        | Change::Step(_, _, Step::Founded | Step::Replace(..) | Step::Left(_) | Step::Thaw(_)) => {
            Right::Member
        }
        Change::Step(_, _, Step::Freeze(_) | Step::Delete(_))
        | Change::Forget(_)
        | Change::Adopt
        | Change::Hold { .. } => Right::Operator,
    }
}

/// Describes the first change of a batch that is an operator's. A deletion begins with a step that only probes.
fn first_action(mut arguments: &[u8]) -> Option<String> {
    loop {
        let (change, rest) = Unknown::arguments::<Change>(arguments).ok()?;
        if let Some(action) = action(change) {
            return Some(action);
        }
        (_, arguments) = Unknown::number(rest).ok()?;
    }
}

/// Describes an operator's change for the log.
fn action(change: Change) -> Option<String> {
    let (verb, key) = match change {
        Change::Plan(key, plan) if plan.terms.needs_import => ("restore", key),
        Change::Step(key, _, Step::Replace(..)) => ("move", key),
        Change::Step(key, _, Step::Freeze(_)) => ("freeze", key),
        Change::Step(key, _, Step::Delete(_)) => ("delete", key),
        Change::Forget(key) => ("forget", key),
        Change::Adopt => return Some("adopt keys".into()),
        _ if change == set_balancing(false) => return Some("pause the balancing".into()),
        _ if change == set_balancing(true) => return Some("resume the balancing".into()),
        _ => return None,
    };
    Some(format!("{verb} the key `{key}`"))
}

fn random(ctx: &Ctx) -> [u8; 16] {
    let mut bytes = [0; 16];
    ctx.rng().fill_bytes(&mut bytes);
    bytes
}
