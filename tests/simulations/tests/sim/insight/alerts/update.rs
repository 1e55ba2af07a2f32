//! Runs the book's update script against a stand-in for `kubectl`.

use std::process::Command;

const PAGE: &str = include_str!("../../../../../../book/src/kubernetes.md");

/// Prints the deleted pods. The command in pod `b` exits with `code` for the first `times` times.
const KUBECTL: &str = r#"
sleep() { :; }
kubectl() {
  case "$1 $2" in
    "get pods") echo a b c ;;
    "delete pod") printf %s "$3" ;;
    "exec b") [ $((times -= 1)) -lt 0 ] || return "$code" ;;
  esac
}
"#;

#[test]
fn update_waits_for_a_pod_but_not_for_ever() {
    let script = PAGE
        .split("```")
        .find_map(|it| it.strip_prefix("sh\n"))
        .unwrap();
    for (setting, deleted) in [
        ("code=1 times=5", "abc"),
        ("code=1 times=1000", "a"),
        ("code=2 times=1", "a"),
        ("code=2 times=1 ASK=a", "abc"),
        ("set -- c a", "ca"),
    ] {
        let text = format!("{setting}{KUBECTL}{script}");
        let output = Command::new("sh").args(["-c", &text]).output().unwrap();
        assert_eq!(output.stdout, deleted.as_bytes(), "{setting}");
        let gives_up = deleted == "a";
        assert_eq!(output.status.success(), !gives_up, "{setting}");
        assert_eq!(
            String::from_utf8_lossy(&output.stderr).contains("before b"),
            gives_up
        );
    }
}
