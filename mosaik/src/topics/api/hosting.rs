//! Starts the tasks of a node that stores a topic.

use std::{
    path::Path,
    sync::{Arc, Weak, atomic::Ordering},
};

use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::id::{GroupKind, topic_folder};

use crate::{
    groups::{Group, GroupBuilder, Lead, turns::InPause},
    operator::Reach,
    topics::{
        client::access::Access,
        leader::{due, feeder, release, retention},
        member::{check::Checker, maintenance, repair, replica::TopicReplica, spill},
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
    let replica = Arc::new_cyclic(|replica: &Weak<TopicReplica>| {
        let reach = Reach::of(&builder);
        builder.options.responder.0 = Some(replica.clone());
        let group = builder.join();
        let caller = group.caller();
        let access = Access { reach, caller };
        let dir = data_dir.join(topic_folder(access.topic()));
        TopicReplica::new(group, access, dir, limits, queues, checker)
    });
    let group = replica.group.without_state();
    if group.joined().shared.is_answered_by(&*replica) {
        start(replica, limits);
    }
    group
}

fn start(replica: Arc<TopicReplica>, limits: Limits) {
    let reporter = Arc::downgrade(&replica);
    let shared = &replica.group.joined().shared;
    shared.add_reporter(reporter);
    shared.task_state.serves_jobs.store(true, Ordering::Relaxed);
    // A topic takes no message before it has limits, and its first producer may come during a pause.
    lead(
        &replica,
        "`topic.limits`",
        InPause::Runs,
        move |replica, lead| {
            async move { retention::declare(&replica, &lead.caller(), limits).await }.boxed()
        },
    );
    lead(
        &replica,
        "`topic.retention`",
        InPause::Waits,
        |replica, lead| {
            async move { retention::keep_ticking(&replica, &lead.caller()).await }.boxed()
        },
    );
    // Without releases, the tail would fill up, and a paused topic would take no more messages.
    lead(
        &replica,
        "`topic.release`",
        InPause::Runs,
        |replica, lead| async move { release::run(&replica, &lead.caller()).await }.boxed(),
    );
    lead(
        &replica,
        "`topic.shares`",
        InPause::Waits,
        |replica, lead| async move { feeder::run(&replica, &lead).await }.boxed(),
    );
    lead(
        &replica,
        "`topic.delayed`",
        InPause::Waits,
        |replica, lead| async move { due::run(&replica, &lead.caller()).await }.boxed(),
    );
    let tasks = replica.group.tasks().child();
    let watched = replica.clone();
    tasks.spawn(async move { match watched.wake_chores().await {} });
    tasks.clone().spawn(async move {
        tokio::select! {
            biased;
            () = replica.group.when().ended() => return tasks.cancel(),
            () = maintenance::find_files(&replica) => {}
        }
        let all: [fn(&TopicReplica) -> BoxFuture<'_, ()>; 6] = [
            |replica| maintenance::write_sealed(replica).boxed(),
            |replica| maintenance::sweep(replica).boxed(),
            |replica| maintenance::scrub(replica).boxed(),
            |replica| spill::run(replica).boxed(),
            |replica| repair::run(replica).boxed(),
            |replica| repair::inform_group(replica).boxed(),
        ];
        for task in all {
            let replica = replica.clone();
            tasks.spawn(async move { task(&replica).await });
        }
        replica.group.when().ended().await;
        tasks.cancel();
    });
}

fn lead(
    replica: &Arc<TopicReplica>,
    name: &str,
    in_pause: InPause,
    task: impl Fn(Arc<TopicReplica>, Lead<Log>) -> BoxFuture<'static, anyhow::Result<()>>
    + Send
    + Sync
    + 'static,
) {
    let own = replica.clone();
    replica
        .group
        .lead_as(name, in_pause, move |lead| task(own.clone(), lead))
        .detach();
}
