//! A flow as DOT or Mermaid. Boxes are numbered, so a name appears only in an escaped label.

use mosaik_base::status::{Kind, text::escaped};

use super::flow::{Flow, State};

const RISK_COLOUR: &str = "#b45309";
const FAULT_COLOUR: &str = "#dc2626";

pub(super) fn dot(flow: &Flow) -> String {
    let mut lines = vec![
        "digraph mosaik {".to_owned(),
        "  rankdir=LR;".to_owned(),
        "  node [fontname=Helvetica];".to_owned(),
        "  edge [fontname=Helvetica, fontsize=10];".to_owned(),
    ];
    let paint = |state| {
        colour(state).map_or(String::new(), |colour| {
            format!(", color=\"{colour}\", penwidth=2")
        })
    };
    for (index, block) in flow.boxes.iter().enumerate() {
        let shape = match block.kind {
            Kind::Topic => "ellipse",
            Kind::Service => "hexagon",
            Kind::Group => "cylinder",
            _ => "box",
        };
        let label = dot_label([&block.name, &block.detail]);
        let paint = paint(block.state);
        lines.push(format!("  n{index} [label={label}, shape={shape}{paint}];"));
    }
    for edge in &flow.edges {
        let style = edge.missing.as_ref().map_or("", |_| ", style=dashed");
        let label = dot_label(&edge.label);
        let paint = paint(edge.state);
        lines.push(format!(
            "  n{} -> n{} [label={label}{style}{paint}];",
            edge.from, edge.to
        ));
    }
    lines.join("\n") + "\n}"
}

pub(super) fn mermaid(flow: &Flow) -> String {
    let mut lines = vec!["flowchart LR".to_owned()];
    for (index, block) in flow.boxes.iter().enumerate() {
        let (open, close) = match block.kind {
            Kind::Topic => ("([", "])"),
            Kind::Service => ("{{", "}}"),
            Kind::Group => ("[(", ")]"),
            _ => ("[", "]"),
        };
        let label = mermaid_label([&block.name, &block.detail]);
        lines.push(format!("  n{index}{open}{label}{close}"));
        lines.extend(
            colour(block.state)
                .map(|colour| format!("  style n{index} stroke:{colour},stroke-width:3px")),
        );
    }
    for edge in &flow.edges {
        let arrow = edge.missing.as_ref().map_or("-->", |_| "-.->");
        let label = match edge.label.is_empty() {
            true => String::new(),
            false => format!("|{}|", mermaid_label(&edge.label)),
        };
        lines.push(format!("  n{} {arrow}{label} n{}", edge.from, edge.to));
    }
    lines.join("\n")
}

fn colour(state: State) -> Option<&'static str> {
    match state {
        State::Ok => None,
        State::Risk => Some(RISK_COLOUR),
        State::Fault | State::Silent => Some(FAULT_COLOUR),
    }
}

/// Graphviz expands backslash sequences and HTML entities in a quoted label.
fn dot_label<'a>(lines: impl IntoIterator<Item = &'a String>) -> String {
    let quoted = |line: &String| {
        let line = escaped(line).replace('\\', "\\\\");
        line.replace('"', "\\\"").replace('&', "&amp;")
    };
    let lines: Vec<_> = lines.into_iter().map(quoted).collect();
    format!("\"{}\"", lines.join("\\n"))
}

/// Mermaid reads HTML, Markdown and directives in a quoted label, so all but a few signs become entity codes.
fn mermaid_label<'a>(lines: impl IntoIterator<Item = &'a String>) -> String {
    let code = |c: char| match c.is_alphanumeric() || " ,/-".contains(c) {
        true => c.to_string(),
        false => format!("#{};", u32::from(c)),
    };
    // A line with `direction LR` is a statement, and a leading dash begins a list.
    let quoted = |line: &String| {
        let line: String = escaped(line).chars().map(code).collect();
        line.replace("direction ", "direction#32;")
            .replace("- ", "-#32;")
    };
    let lines: Vec<String> = lines.into_iter().map(quoted).collect();
    format!("\"{}\"", lines.join("<br>"))
}
