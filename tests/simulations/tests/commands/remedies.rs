//! Takes commands from the remedies of health, for the tests that follow them.

use mosaik::{Network, insight::Code};
use mosaik_tests::Wait;

/// Waits for a problem whose remedy has a command that begins with `start`. Returns the arguments of that command.
pub(crate) async fn advised(nodes: &[Network], code: Code, start: &str) -> String {
    let find = || {
        let problems = nodes.iter().flat_map(|node| node.health().problems);
        problems.filter(|it| it.code == code).find_map(|problem| {
            let mut commands = problem
                .remedy
                .split('`')
                .filter_map(|part| part.strip_prefix("mosaik "));
            commands
                .find(|line| line.starts_with(start))
                .map(String::from)
        })
    };
    Wait::DEFAULT
        .find(start, || find().ok_or_else(|| healths(nodes)))
        .await
}

/// The charter that a node holds, as `--charter` takes it.
pub(crate) async fn charter_of(node: &Network, group: &str) -> String {
    let report = node.groups().report(group).await.unwrap();
    let own = report
        .answers()
        .find(|member| member.peer == node.local().id());
    let charter = own.and_then(|member| member.charter).unwrap();
    format!("{:032x}", u128::from_be_bytes(charter))
}

/// Waits until the nodes are ready, and have no problems apart from the `lasting` kinds.
pub(crate) async fn until_green(nodes: &[Network], lasting: &[Code]) {
    let is_green = |node: &Network| {
        let health = node.health();
        health.is_ready && health.problems.iter().all(|it| lasting.contains(&it.code))
    };
    let check = || match nodes.iter().all(is_green) {
        true => Ok(()),
        false => Err(healths(nodes)),
    };
    Wait::DEFAULT.find("no problem", check).await;
}

fn healths(nodes: &[Network]) -> String {
    nodes.iter().map(|it| it.health().to_string()).collect()
}
