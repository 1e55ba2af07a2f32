//! Starts the tasks of a node that stores a topic.

use std::sync::{Arc, Weak};

use futures::{FutureExt as _, future::BoxFuture};

use crate::{
    groups::{Group, Lead, layer::Responder},
    topics::{
        client::access::Access,
        leader::{feeder, release, retention},
        member::{chores, keeper::Keeper, repair},
        state::{limits::Limits, log::Log},
    },
};

/// The folder in the data directory that has a folder for each topic.
const FOLDER: &str = "topics";

/// Does nothing if the member is refused, or has its tasks already.
pub(super) fn start(group: &Group<Log>, access: Access, limits: Limits) {
    let Some(data_dir) = access
        .reach
        .groups
        .data_dir()
        .filter(|_| access.check_open().is_ok())
    else {
        return;
    };
    let readable = access
        .topic()
        .replace(|it: char| !it.is_ascii_alphanumeric(), "-");
    let id = data_encoding::HEXLOWER.encode(&group.id().as_bytes()[..8]);
    let dir = data_dir.join(FOLDER).join(format!("{readable}-{id}"));
    let keeper = Arc::new(Keeper::new(group.clone(), access, dir, limits));
    let responder: Weak<dyn Responder> = Arc::<Keeper>::downgrade(&keeper);
    if group.joined().shared.responder.set(responder).is_err() {
        return;
    }
    let reporter = Arc::downgrade(&keeper);
    group.joined().shared.add_reporter(reporter);
    lead(&keeper, "`topic.retention`", move |keeper, lead| {
        async move { retention::run(&keeper, &lead.caller(), limits).await }.boxed()
    });
    lead(&keeper, "`topic.release`", |keeper, lead| {
        async move { release::run(&keeper, &lead.caller()).await }.boxed()
    });
    lead(&keeper, "`topic.shares`", |keeper, lead| {
        async move { feeder::run(&keeper, &lead).await }.boxed()
    });
    let tasks = group.tasks().child();
    tasks.clone().spawn(async move {
        tokio::select! {
            biased;
            () = keeper.group.when().ended() => return,
            () = chores::find_files(&keeper) => {}
        }
        let all: [fn(&Keeper) -> BoxFuture<'_, ()>; 5] = [
            |it| chores::write_sealed(it).boxed(),
            |it| chores::sweep(it).boxed(),
            |it| chores::scrub(it).boxed(),
            |it| repair::run(it).boxed(),
            |it| repair::inform_group(it).boxed(),
        ];
        for chore in all {
            let keeper = keeper.clone();
            tasks.spawn(async move { chore(&keeper).await });
        }
        keeper.group.when().ended().await;
        tasks.cancel();
    });
}

fn lead(
    keeper: &Arc<Keeper>,
    name: &str,
    task: impl Fn(Arc<Keeper>, Lead<Log>) -> BoxFuture<'static, anyhow::Result<()>>
    + Send
    + Sync
    + 'static,
) {
    let own = keeper.clone();
    keeper
        .group
        .lead_as(name, move |lead| task(own.clone(), lead))
        .detach();
}
