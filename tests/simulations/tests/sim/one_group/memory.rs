//! Writers that are neither voters nor learners, and lose all members.

use mosaik::groups::Export;
use mosaik_tests::machines::Counter;

use super::{Writers, simulate};

/// Counts to 1000 on eight writers. Returns the three outside the membership, and the five members.
async fn crowd(it: &mut Writers) -> ([usize; 3], [usize; 5]) {
    it.options = |group| group.voters(3);
    let leader = it.found(8).await;
    it.until(10, || it.group(leader).members().len() == 5).await;
    it.group(leader).execute(1000).await.unwrap();
    for group in it.groups() {
        assert_eq!(group.query(()).await.unwrap(), 1000);
    }
    let (spares, members): (Vec<_>, Vec<_>) =
        (0..8).partition(|at| it.place(leader, *at).is_none());
    (spares.try_into().unwrap(), members.try_into().unwrap())
}

/// The values in the export files of a host.
fn exports(it: &Writers, at: usize) -> Vec<u64> {
    let disk = it.hosts[at].disk();
    let files = disk
        .files()
        .into_iter()
        .filter(|file| file.extension().is_some_and(|it| it == "export"));
    files
        .map(|file| {
            Export::read(&disk.read(file).unwrap()[..])
                .unwrap()
                .decode::<Counter>()
                .unwrap()
                .value()
        })
        .collect()
}

#[test]
#[ignore = "long"]
fn spare_writers_that_are_cut_off_keep_their_state_and_wait() {
    for is_durable in [true, false] {
        simulate(0, 8, async |it: &mut Writers| {
            if !is_durable {
                it.node = |node| node;
            }
            let (spares, _) = crowd(it).await;
            it.cut_off(&spares);
            it.until(10, || spares.iter().all(|at| !it.group(*at).is_online()))
                .await;
            it.stay_offline(&spares, 100).await;
            assert_eq!(it.group(spares[0]).local(Counter::value), Some(1000));
            assert!(it.says(spares[0], "mosaik group end"), "{}", it.explain());
            it.world.heal_all();
            it.online(60).await;
            it.count_on(1000).await;
        });
    }
}

#[test]
fn spare_writers_that_restart_first_wait() {
    simulate(1, 8, async |it: &mut Writers| {
        let (spares, members) = crowd(it).await;
        for _ in 0..2 {
            it.kill(0..8).await;
            it.start(spares).await;
            it.stay_offline(&spares, 25).await;
        }
        it.start(members).await;
        it.online(10).await;
        it.count_on(1000).await;
        assert!(exports(it, spares[0]).is_empty());
    });
}

#[test]
#[ignore = "long"]
fn recovery_on_a_spare_writer_continues_from_the_latest_log() {
    for restarts in [false, true] {
        simulate(2, 8, async |it: &mut Writers| {
            let (spares, members) = crowd(it).await;
            it.cut_off(&spares[..1]);
            it.group(spares[1]).execute(1).await.unwrap();
            it.kill(members).await;
            it.world.heal_all();
            if restarts {
                it.kill(spares).await;
                it.start(spares).await;
            }
            it.until(20, || it.says(spares[0], "mosaik group recover"))
                .await;
            it.group(spares[0]).recover().await.unwrap();
            it.online(10).await;
            it.count_on(1001).await;
            assert!(!it.explain().contains("rebuilt"), "{}", it.explain());
            it.kill(spares).await;
            it.start(spares).await;
            it.online(10).await;
            it.count_on(1004).await;
        });
    }
}

#[test]
#[ignore = "long"]
fn one_memory_stops_new_writers_until_the_charter_is_ended() {
    simulate(3, 8, async |it: &mut Writers| {
        let ([spare, ..], members) = crowd(it).await;
        it.kill(0..8).await;
        members.iter().for_each(|at| it.hosts[*at].disk().wipe());
        it.start(members.into_iter().chain([spare])).await;
        it.stay_offline(&members, 90).await;
        // The memory also counts while its writer restarts.
        it.network(spare).clone().shutdown().await;
        it.kill([spare]).await;
        it.stay_offline(&members, 30).await;
        it.start([spare]).await;
        it.stay_offline(&members, 2).await;
        let groups = it.network(members[0]).groups();
        let charter = groups
            .report("g")
            .await
            .unwrap()
            .charters()
            .pop_first()
            .unwrap();
        groups.end_charter("g", charter, None).await.unwrap();
        it.online(30).await;
        it.count_on(0).await;
        assert_eq!(exports(it, spare), [1000]);
    });
}

#[test]
#[ignore = "long"]
fn spare_writer_saves_its_state_before_it_joins_another_charter() {
    simulate(4, 8, async |it: &mut Writers| {
        let (spares, members) = crowd(it).await;
        it.cut_off(&spares);
        it.kill(members.into_iter().chain([spares[0]])).await;
        members.iter().for_each(|at| it.hosts[*at].disk().wipe());
        it.start(members.into_iter().chain([spares[0]])).await;
        it.group(members[0]).execute(5).await.unwrap();
        it.world.heal_all();
        it.stay_offline(&spares, 40).await;
        it.online(30).await;
        it.count_on(5).await;
        assert_eq!(spares.map(|at| exports(it, at)), [[1000]; 3]);
    });
}

#[test]
#[ignore = "long"]
fn volatile_spare_writers_stop_a_founding_only_during_their_pin() {
    simulate(5, 8, async |it: &mut Writers| {
        it.node = |node| node;
        let (_, members) = crowd(it).await;
        it.kill(members).await;
        it.start(members).await;
        it.stay_offline(&members, 50).await;
        it.online(45).await;
        it.count_on(0).await;
    });
}
