//! Starts the tasks of a node that stores a topic.

use std::{
    path::Path,
    sync::{Arc, Weak, atomic::Ordering},
};

use futures::{FutureExt as _, future::BoxFuture};

use crate::{
    groups::{Group, GroupBuilder, Lead},
    id::{GroupKind, topic_folder},
    operator::Reach,
    topics::{
        client::access::Access,
        leader::{feeder, release, retention},
        member::{check::Checker, chores, declared, keeper::Keeper, repair, spill},
        queue_options::QueueOptions,
        state::{limits::Limits, log::Log},
    },
};

/// Starts no task if the member is refused, or has its tasks already.
pub(super) fn join(
    mut builder: GroupBuilder<Log>,
    limits: Limits,
    queues: QueueOptions,
    checker: Checker,
) -> Group<()> {
    builder.options.kind.0 = GroupKind::Topic;
    let Some(data_dir) = builder.groups.data_dir().map(Path::to_path_buf) else {
        // The member is refused, and says why.
        return builder.join().without_state();
    };
    let keeper = Arc::new_cyclic(|keeper: &Weak<Keeper>| {
        let reach = Reach::of(&builder);
        builder.options.responder.0 = Some(keeper.clone());
        let group = builder.join();
        let caller = group.caller();
        let access = Access { reach, caller };
        let dir = data_dir.join(topic_folder(access.topic()));
        Keeper::new(group, access, dir, limits, queues, checker)
    });
    let group = keeper.group.without_state();
    if group.joined().shared.is_answered_by(&*keeper) {
        start(keeper, limits);
    }
    group
}

fn start(keeper: Arc<Keeper>, limits: Limits) {
    let reporter = Arc::downgrade(&keeper);
    let shared = &keeper.group.joined().shared;
    shared.add_reporter(reporter);
    shared.serves_jobs.store(true, Ordering::Relaxed);
    lead(&keeper, "`topic.retention`", move |keeper, lead| {
        async move { retention::run(&keeper, &lead.caller(), limits).await }.boxed()
    });
    lead(&keeper, "`topic.release`", |keeper, lead| {
        async move { release::run(&keeper, &lead.caller()).await }.boxed()
    });
    lead(&keeper, "`topic.shares`", |keeper, lead| {
        async move { feeder::run(&keeper, &lead).await }.boxed()
    });
    let tasks = keeper.group.tasks().child();
    tasks.clone().spawn(async move {
        tokio::select! {
            biased;
            () = keeper.group.when().ended() => return,
            () = chores::find_files(&keeper) => {}
        }
        let all: [fn(&Keeper) -> BoxFuture<'_, ()>; 7] = [
            |keeper| chores::write_sealed(keeper).boxed(),
            |keeper| chores::sweep(keeper).boxed(),
            |keeper| chores::scrub(keeper).boxed(),
            |keeper| spill::run(keeper).boxed(),
            |keeper| declared::keep_recording(keeper).boxed(),
            |keeper| repair::run(keeper).boxed(),
            |keeper| repair::inform_group(keeper).boxed(),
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
