//! Runs the book's alert rules through `promtool`.

use std::{
    fmt::Write as _,
    io::Write as _,
    process::{Command, Stdio},
};

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../book/src/alerts.yml");

/// Checks that exactly these alerts fire at a minute. Each series has one value a minute.
pub(super) fn check_alerts(series: &[(String, String)], minute: u32, alerts: &[&str]) {
    let mut test = format!("rule_files: ['{RULES}']\ntests:\n- interval: 1m\n  input_series:\n");
    for (name, values) in series {
        writeln!(test, "  - {{ series: '{name}', values: '{values}' }}").unwrap();
    }
    let sample = |name| format!(r#"{{ labels: '{{alertname="Mosaik{name}"}}', value: 1 }}"#);
    let samples = Vec::from_iter(alerts.iter().map(sample)).join(", ");
    let firing = r#"max by (alertname) (ALERTS{alertstate="firing"})"#;
    writeln!(test, "  promql_expr_test: [{{ expr: '{firing}', eval_time: {minute}m, exp_samples: [{samples}] }}]").unwrap();
    let mut command = Command::new("promtool");
    command.args(["test", "rules", "/dev/stdin"]);
    let started = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let mut child = started.expect("promtool, from the package `prometheus`");
    child
        .stdin
        .take()
        .unwrap()
        .write_all(test.as_bytes())
        .unwrap();
    let output = child.wait_with_output().unwrap();
    let said = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&said)
    );
}

/// Reads a series in the short form of `rules.txt`.
fn series(line: &str) -> (String, String) {
    let (name, values) = line.trim().split_once(": ").unwrap();
    let mut words = name.split(' ');
    let name = words.next().unwrap();
    let mut labels = super::BTreeMap::from([("job", "j"), ("instance", "a"), ("network", "n")]);
    labels.extend(words.map(|it| it.split_once('=').unwrap()));
    let labels = labels
        .iter()
        .map(|(name, value)| format!("{name}={value:?}"));
    let prefix = if name == "up" { "" } else { "mosaik_" };
    (
        format!("{prefix}{name}{{{}}}", Vec::from_iter(labels).join(",")),
        values.into(),
    )
}

#[test]
#[ignore = "needs promtool"]
fn each_rule_fires_in_one_case_and_not_in_another() {
    let mut tested = Vec::new();
    for case in include_str!("rules.txt").split("\n\n").skip(1) {
        println!("{case}");
        let (inputs, checks): (Vec<_>, Vec<_>) = case.lines().partition(|it| it.starts_with(' '));
        let mut inputs: Vec<_> = inputs.into_iter().map(series).collect();
        if !case.contains("build_info") {
            inputs.push(series("build_info: 1x60"));
        }
        for check in checks.into_iter().filter(|it| !it.starts_with('#')) {
            let (minute, names) = check.split_once(' ').unwrap();
            let firing: Vec<_> = names
                .split(' ')
                .filter_map(|it| it.strip_prefix('+'))
                .collect();
            check_alerts(&inputs, minute.parse().unwrap(), &firing);
            tested.extend(names.split(' '));
        }
    }
    let rules = std::fs::read_to_string(RULES).unwrap();
    for (_, name) in rules
        .lines()
        .filter_map(|it| it.split_once("- alert: Mosaik"))
    {
        for case in [format!("+{name}"), format!("-{name}")] {
            assert!(tested.contains(&&*case), "no case has {case}");
        }
    }
}
