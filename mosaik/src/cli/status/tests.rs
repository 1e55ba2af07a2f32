//! The text of `status`, and the screen of `top` on a test back end.

use ratatui::{
    Terminal,
    backend::TestBackend,
    crossterm::event::{KeyCode, KeyEvent},
};

use super::{once::as_text, top::Screen};
use crate::{
    cli::signal::End,
    insight::{
        Alert, Group, Kind, OutboxStatus, Silence, Subject, Survey,
        samples::{bank, node, producer},
    },
};

const HOSTILE: &str = "a\u{1b}[2J\n\"b\"";

/// A network after `seconds`, in which `fast` has the greater rate and `slow` the greater lag.
fn survey(seconds: u64) -> Survey {
    let first = node(1, |status| {
        status.uptime_ms = seconds * 1000;
        status.producers = vec![
            producer(HOSTILE, 0, 0),
            producer("fast", seconds * 500, 1),
            producer("slow", seconds * 20, 900),
        ];
        status.groups.push(bank(1));
        status
            .health
            .problems
            .push(Subject::new(Kind::Topic, HOSTILE).fault(
                mosaik_base::status::Code::NoCounterpart,
                "nobody reads",
                "start a consumer",
            ));
    });
    let nodes = vec![
        first,
        node(2, |status| status.groups.push(bank(2))),
        node(3, |status| status.groups.push(bank(3))),
    ];
    Survey { nodes }
}

/// The lines of the screen, with single spaces.
fn draw(screen: &mut Screen, (width, height): (u16, u16)) -> Vec<String> {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    terminal.draw(|frame| screen.draw(frame)).unwrap();
    let rows = terminal.backend().buffer().content().chunks(width.into());
    rows.map(|row| words(&row.iter().map(|cell| cell.symbol()).collect::<String>()))
        .collect()
}

fn words(line: &str) -> String {
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn top_sorts_by_urgency_rate_and_lag() {
    let mut screen = Screen::default();
    assert_eq!(draw(&mut screen, (100, 20))[0], "looking for nodes");
    screen.update(survey(1), &[], 0);
    screen.update(survey(3), &[], 0);
    let lines = draw(&mut screen, (100, 20));
    assert_eq!(lines[0], "3 node(s), 3 ready, 1 problem");
    assert_eq!(lines[1], r#"fault topic `a\u{1b}[2J\n"b"`: nobody reads"#);
    assert_eq!(lines[4], "Nodes 3 │ Topics 3 │ Services 0 │ Groups 1");
    assert!(lines[6].ends_with("ready 0.1.2 3s 1 520 yes"), "{lines:#?}");
    for (key, first) in [
        (KeyCode::Tab, r#"a\u{1b}[2J\n"b" fault 1 0 0 0 0 B 0"#),
        (KeyCode::Char('s'), "fast ok 1 0 500 1 0 B 0"),
        (KeyCode::Char('s'), "slow ok 1 0 20 900 0 B 0"),
    ] {
        assert_eq!(screen.press(KeyEvent::from(key)), None);
        assert_eq!(draw(&mut screen, (100, 20))[6], first);
    }
    assert_eq!(
        screen.press(KeyEvent::from(KeyCode::Char('q'))),
        Some(End::Done)
    );
}

#[test]
fn top_shows_whole_problems_at_any_width() {
    let cause = format!("{}{}", "a long cause ".repeat(12), "語".repeat(70));
    let problems = (0..9).map(|n| {
        Subject::new(Kind::Topic, "t").fault(
            mosaik_base::status::Code::NoCounterpart,
            format!("{cause}{n}"),
            "act",
        )
    });
    let nodes = vec![node(1, |status| status.health.problems.extend(problems))];
    let mut screen = Screen::default();
    screen.update(Survey { nodes }, &[], 0);
    let shows = |screen: &mut Screen, width, text: &str| {
        draw(screen, (width, 30))
            .concat()
            .replace(' ', "")
            .contains(&text.replace(' ', ""))
    };
    for width in [40, 80, 130] {
        assert!(shows(
            &mut screen,
            width,
            &format!("{cause}0 on node-1: act")
        ));
        assert!(shows(&mut screen, width, "more; `p` shows them"));
    }
    for key in [KeyCode::Char('p')]
        .into_iter()
        .chain([KeyCode::PageDown; 9])
    {
        screen.press(KeyEvent::from(key));
    }
    assert!(shows(&mut screen, 80, &format!("{cause}8 on node-1: act")));
    screen.update(Survey::default(), &[], 0);
    assert!(shows(&mut screen, 80, "all nodes are gone"));
}

#[test]
fn methods_combine_servers_and_clients() {
    use serde_json::{from_value, json};

    let calls = |outcome: &str, micros: u64| {
        let latency =
            json!({ "counts": [0, 0, 0, 10, 0, 0, 0, 0, 0, 0, 0, 0, 0], "micros": 10 * micros });
        json!({ "method": "buy", "outcomes": { outcome: 10 }, "latency": latency })
    };
    let recent = |server, calls| json!({ "server": node(server, |_| ()).peer.to_string(), "calls": calls, "hung": 0 });
    let shop = |field: &str, items| json!([{ "service": "shop", field: items }]);
    let called = json!([
        recent(2, calls("busy", 48_000)),
        recent(3, calls("timed_out", 2_000_000))
    ]);
    let nodes = vec![
        node(1, |status| {
            status.servers = from_value(shop("methods", json!([calls("cancelled", 900)]))).unwrap()
        }),
        node(2, |status| {
            status.servers =
                from_value(shop("recent", json!([recent(2, calls("busy", 700))]))).unwrap()
        }),
        node(3, |status| {
            status.clients = from_value(shop("recent", called)).unwrap()
        }),
    ];
    let text = as_text(&Survey { nodes }, 9);
    let rows: Vec<_> = text
        .lines()
        .filter_map(|line| line.strip_prefix("shop.buy"))
        .map(words)
        .collect();
    assert_eq!(
        rows,
        [
            "node-3 ok 1m 10 - - 2.0s 10 timed out",
            "node-2 ok 1m 10 700µs ≤1.0ms 48ms 10 busy",
            "node-1 ok all 10 900µs ≤1.0ms - 10 cancelled"
        ]
    );
}

#[test]
fn top_counts_a_vanished_node_but_not_one_that_has_left() {
    let first = |count: u8| Survey {
        nodes: (1..=count).map(|number| node(number, |_| ())).collect(),
    };
    let mut screen = Screen::default();
    screen.update(first(3), &[], 0);
    screen.update(first(1), &[node(3, |_| ()).peer], 1000);
    let lines = draw(&mut screen, (100, 20));
    assert_eq!(lines[0], "2 node(s), 1 ready, 1 problem");
    assert!(lines[1].contains("node-2"), "{lines:#?}");
}

#[test]
fn top_scrolls_to_the_last_node_on_any_screen() {
    let mut screen = Screen::default();
    screen.update(
        Survey {
            nodes: (0..100).map(|number| node(number, |_| ())).collect(),
        },
        &[],
        0,
    );
    for _ in 0..12 {
        screen.press(KeyEvent::from(KeyCode::PageDown));
    }
    assert!(draw(&mut screen, (80, 24))[22].starts_with("node-99 "));
    assert_eq!(draw(&mut screen, (1, 1)).len(), 1);
}

#[test]
fn status_prints_problems_first_and_no_control_character() {
    let text = as_text(&survey(1), 2);
    assert!(!text.contains(|c: char| c.is_control() && c != '\n'));
    let lines: Vec<_> = text.lines().map(words).collect();
    assert!(lines[2].starts_with("fault topic"), "{text}");
    assert_eq!(lines[3], "on node-1: start a consumer [no_counterpart]");
    assert!(
        lines.contains(&"… and 1 more; `--all` prints them".into()),
        "{text}"
    );
    assert_eq!(lines.last().unwrap(), "bank ok node-1 3 of 3 1 - 0 0");
}

#[test]
fn status_lists_node_without_report_as_silent() {
    let mut survey = survey(1);
    survey.nodes[2].status = None;
    survey.nodes[2].silence = Some(Silence::TimedOut);
    let text = as_text(&survey, 3);
    let row = format!("node-3 {} silent", survey.nodes[2].peer.short());
    assert!(
        text.lines().any(|line| words(line).starts_with(&row)),
        "{text}"
    );
    // The quorum of `bank` now needs the other nodes, so they may not stop.
    let other = text
        .lines()
        .map(words)
        .find(|line| line.starts_with("node-2 "));
    assert!(other.unwrap().ends_with(" no"), "{text}");
}

#[test]
fn thousand_keys_fold_into_one_line() {
    let host = |number| {
        node(number, |status| {
            let mut line = Group::line("market");
            for key in 0..1000 {
                let outbox = OutboxStatus {
                    name: "fills".into(),
                    backlog: 2,
                    ..OutboxStatus::default()
                };
                let key = Group {
                    name: format!("market/{key:0128}"),
                    spare: Some(0),
                    outboxes: vec![outbox],
                    ..bank(number)
                };
                let risk = Subject::new(Kind::Group, &key.name).risk(
                    mosaik_base::status::Code::VoterMissing,
                    "weak",
                    "wait",
                );
                status
                    .health
                    .problems
                    .push(risk.raising(Alert::NoVoterToSpare));
                line.add_key(&key);
                status.groups.push(key);
            }
            status.groups.push(Group {
                name: "plain/1".into(),
                ..bank(number)
            });
            status.keyed.push(line);
            assert!(serde_json::to_vec(status).unwrap().len() < mosaik_base::wire::MAX_FRAME / 4);
        })
    };
    let survey = Survey {
        nodes: [1, 2, 3].map(host).into(),
    };
    let lines: Vec<_> = as_text(&survey, usize::MAX).lines().map(words).collect();
    assert!(lines.len() < 20, "{lines:#?}");
    for start in [
        "risk group `market/*`: 1000 keys (",
        "market/* risk 1000 keys 3 of 3 0",
        "plain/1 ok node-1",
        "market/*.fills (effect) ok flowing 0 2000",
    ] {
        assert!(
            lines.iter().any(|line| line.starts_with(start)),
            "{lines:#?}"
        );
    }
    assert_eq!(survey.needed_for(survey.nodes[0].peer).len(), 1);
}

#[test]
fn wrapping_never_breaks_a_command() {
    let text = "or else run `mosaik keyed forget 'a/b c'` now";
    for width in 30..60 {
        let lines = super::top::wrapped(text, width);
        let has = |part| lines.iter().any(|line| line.contains(part));
        assert!(
            has("`mosaik keyed forget 'a/b c'`") || (has("`mosaik status`") && !has("keyed")),
            "{lines:?}"
        );
    }
}

#[test]
fn json_has_causes_without_their_offsets() {
    use mosaik_base::status::{Missing, Obstacle};

    let mut topic = producer("t", 0, 0);
    topic.waits = Some(Missing::new(Obstacle::Absent, "nobody listens"));
    let nodes = vec![node(1, |status| status.producers.push(topic))];
    let json = super::once::as_json(&Survey { nodes }).to_string();
    assert!(json.contains("nobody listens"), "{json}");
    assert!(!json.contains("id_offsets"), "{json}");
}
