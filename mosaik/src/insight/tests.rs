//! Conclusions from statuses: problems, metrics, and whether a node may stop.

use mosaik_base::id::Sentence;

use super::{
    Disk, Kind, Silence, Status, Subject, Survey,
    families::{self, MAX_NAMES, Names, Value},
    problems,
    samples::{bank, node, peer, producer},
};

fn status(edit: impl FnOnce(&mut Status)) -> Status {
    node(1, edit).status.unwrap()
}

fn members() -> Survey {
    let member = |number| node(number, |status| status.groups.push(bank(number)));
    Survey {
        nodes: [1, 2, 3].map(member).into(),
    }
}

#[test]
fn node_may_stop_only_if_a_majority_answers_without_it() {
    let mut survey = members();
    assert!(
        survey
            .nodes
            .iter()
            .all(|node| survey.needed_for(node.peer).is_empty())
    );
    // The leader has not noticed yet that node 3 is gone.
    (survey.nodes[2].status, survey.nodes[2].silence) = (None, Some(Silence::TimedOut));
    assert_eq!(
        survey.needed_for(peer(2)),
        ["group `bank` needs this node for its quorum"]
    );
    assert!(!survey.needed_for(peer(3)).is_empty());
    assert_eq!(survey.problems()[0].nodes, [peer(3)]);
}

#[test]
fn shared_problem_appears_once_with_names() {
    let mut survey = members();
    let cause = Sentence::about("voter ", peer(3), " is missing");
    for node in &mut survey.nodes[..2] {
        let problem = Subject::new(Kind::Group, "bank").risk(
            mosaik_base::status::Code::VoterMissing,
            cause.clone(),
            "wait",
        );
        node.status.as_mut().unwrap().health.problems.push(problem);
    }
    let [found] = &survey.problems()[..] else {
        panic!("{:?}", survey.problems())
    };
    assert_eq!(serde_json::json!(found.problem)["code"], "voter_missing");
    assert_eq!(found.problem.cause, "voter node-3 is missing");
    assert_eq!(found.nodes, [peer(1), peer(2)]);
}

#[test]
fn only_the_ids_at_the_offsets_get_names() {
    let cause = Sentence::about("0303030303 fails on ", peer(3), "");
    let problem = Subject::default().risk(mosaik_base::status::Code::CallsFail, cause, "");
    let mut bare = problem.clone();
    bare.id_offsets.0.clear();
    assert!(bare == problem && bare.cmp(&problem).is_eq());
    let own = serde_json::json!(problem);
    assert_eq!(own["cause"], "0303030303 fails on 0303030303");
    assert_eq!(own["id_offsets"], serde_json::json!([20]));
    let mut survey = members();
    let health = &mut survey.nodes[0].status.as_mut().unwrap().health;
    health.problems.push(serde_json::from_value(own).unwrap());
    assert_eq!(
        survey.problems()[0].problem.cause,
        "0303030303 fails on node-3"
    );
}

#[test]
fn status_of_another_version_is_read() {
    let own = status(|status| status.groups.push(bank(1)));
    let mut json = serde_json::to_value(&own).unwrap();
    assert_eq!(json["peer"], peer(1).to_string());
    json["later"] = 1.into();
    json["groups"][0]
        .as_object_mut()
        .unwrap()
        .remove("log_bytes");
    assert_eq!(serde_json::from_value::<Status>(json.clone()).unwrap(), own);
    json["groups"][0]["role"] = "a later role".into();
    serde_json::from_value::<Status>(json).unwrap();
}

#[test]
fn names_beyond_the_cap_fold_and_keep_their_place() {
    let mut names = Names::default();
    let mut check = |topics: &[String], expected: [(&str, Value); 2]| {
        let status = status(|status| {
            status
                .producers
                .extend(topics.iter().map(|name| producer(name, 1, 0)))
        });
        let all = families::of(&status, &mut names);
        let sent = all
            .iter()
            .find(|family| family.name == "mosaik_producer_datums_total")
            .unwrap();
        assert_eq!(sent.series.len(), MAX_NAMES + 1);
        for (topic, value) in expected {
            let found = sent.series.iter().find(|(labels, _)| labels[1].1 == topic);
            assert_eq!(found.map(|(_, value)| value), Some(&value), "{topic}");
        }
    };
    let mut topics: Vec<_> = (0..MAX_NAMES + 5).map(|n| format!("t{n:03}")).collect();
    check(
        &topics,
        [("t199", Value::Counter(1)), ("other", Value::Counter(5))],
    );
    topics.push("a".into());
    check(
        &topics,
        [("t199", Value::Counter(1)), ("other", Value::Counter(6))],
    );
}

#[test]
fn disk_is_nearly_full_by_share_and_by_size() {
    let is_low = |free: u64, total: u64| {
        let disk = Disk {
            free_bytes: free << 30,
            total_bytes: total << 30,
            ..Disk::default()
        };
        problems::of_disk(&Subject::default(), &disk).is_some()
    };
    assert!(is_low(0, 1) && is_low(9, 100) && is_low(9, 10_000));
    assert!(!is_low(1, 2) && !is_low(500, 10_000) && !is_low(0, 0));
}

#[test]
fn voter_without_spare_in_any_view_is_needed() {
    let mut survey = members();
    survey.nodes.push(node(4, |status| {
        let mut own = bank(4);
        own.voters.truncate(1);
        own.voters[0].peer = peer(4);
        status.groups.push(own);
    }));
    assert!(survey.needed_for(peer(2)).is_empty() && !survey.needed_for(peer(4)).is_empty());
    survey.nodes[0].status.as_mut().unwrap().groups[0].spare = Some(0);
    assert!(!survey.needed_for(peer(2)).is_empty());
}

#[test]
fn silent_majority_is_a_fault_before_the_members_notice() {
    let mut survey = members();
    for node in &mut survey.nodes[..2] {
        node.status = None;
        node.silence = Some(Silence::TimedOut);
    }
    assert_eq!(
        survey.problems()[0].problem.cause,
        "no quorum: only 1 of 3 voters answer"
    );
}
