//! The places of a flow's boxes and labels, from the layered layout of `dagre`.
//!
//! All boxes have one width, and so have all labels. Columns of boxes and of labels therefore alternate, and the page
//! bends an edge only between two columns. No size depends on a rate or a state, so the picture stays still.

use dagre::{
    EdgeLabel, LayoutOptions, NodeLabel, RankDir,
    graph::{Graph, GraphOptions},
    layout::types::LabelPos,
};
use mosaik_base::status::{Kind, text::escaped};
use serde::Serialize;

use super::flow::Flow;

/// The most boxes and edges together that get a layout. A larger picture is unreadable, and its layout takes seconds.
const MAX_PARTS: usize = 600;
/// The most characters in one line of a box's name.
const LINE: usize = 16;
/// The most characters of a name that a box shows. No topic has a longer name.
const MAX_NAME: usize = 256;

// Sizes in CSS pixels.
const BOX_WIDTH: f64 = 138.0;
const PROGRAM_HEIGHT: f64 = 68.0;
const HUB_HEIGHT: f64 = 48.0;
const LINE_HEIGHT: f64 = 16.0;
const LABEL_WIDTH: f64 = 56.0;
const LABEL_HEIGHT: f64 = 34.0;

/// The layout of a flow, in the order of its boxes and edges.
#[derive(Debug, Default, Serialize)]
pub(super) struct Layout {
    boxes: Vec<Place>,
    edges: Vec<Route>,
    #[serde(skip)]
    outline: Outline,
}

/// The centre and size of a box, and the lines of its name.
#[derive(Debug, Serialize)]
struct Place {
    x: f64,
    y: f64,
    width: f64,
    height: f64,
    lines: Vec<String>,
}

#[derive(Debug, PartialEq, Serialize)]
struct Route {
    /// The point at which the edge passes each column between its ends.
    via: Vec<[f64; 2]>,
    /// The centre of the label.
    label: [f64; 2],
}

/// The input of a layout: the height of each box, and the ends of each edge.
#[derive(Debug, Default, PartialEq)]
struct Outline {
    heights: Vec<f64>,
    ends: Vec<(usize, usize)>,
}

impl Layout {
    /// Fits the layout to a flow. Returns `None` if the flow is too large.
    pub(super) fn update(&mut self, flow: &Flow) -> Option<&Self> {
        if flow.boxes.len() + flow.edges.len() > MAX_PARTS {
            return None;
        }
        let names: Vec<_> = flow.boxes.iter().map(|block| wrap(&block.name)).collect();
        let heights = flow.boxes.iter().zip(&names).map(|(block, lines)| {
            let more = LINE_HEIGHT * lines.len().saturating_sub(1) as f64;
            more + if block.kind == Kind::Node {
                PROGRAM_HEIGHT
            } else {
                HUB_HEIGHT
            }
        });
        let outline = Outline {
            heights: heights.collect(),
            ends: flow.edges.iter().map(|edge| (edge.from, edge.to)).collect(),
        };
        if outline != self.outline {
            *self = Self::new(outline)?;
        }
        for (place, lines) in self.boxes.iter_mut().zip(names) {
            place.lines = lines;
        }
        Some(self)
    }

    fn new(outline: Outline) -> Option<Self> {
        let graph = outline.arranged();
        let place = |(index, &height): (usize, &f64)| {
            let node = graph.node(&key(index))?;
            Some(Place {
                x: node.x?,
                y: node.y?,
                width: BOX_WIDTH,
                height,
                lines: Vec::new(),
            })
        };
        let route = |(index, &(from, to)): (usize, &(usize, usize))| {
            let edge = graph.edge(&key(from), &key(to), Some(&key(index)))?;
            // The first and the last point lie on the boxes.
            let via = edge.points.get(1..edge.points.len().checked_sub(1)?)?;
            Some(Route {
                via: via.iter().map(|point| [point.x, point.y]).collect(),
                label: [edge.x?, edge.y?],
            })
        };
        Some(Self {
            boxes: (outline.heights.iter().enumerate().map(place)).collect::<Option<_>>()?,
            edges: (outline.ends.iter().enumerate().map(route)).collect::<Option<_>>()?,
            outline,
        })
    }
}

impl Outline {
    fn arranged(&self) -> Graph<NodeLabel, EdgeLabel> {
        let mut graph = Graph::with_options(GraphOptions {
            directed: true,
            multigraph: true,
            compound: false,
        });
        for (index, &height) in self.heights.iter().enumerate() {
            let node = NodeLabel {
                width: BOX_WIDTH,
                height,
                ..NodeLabel::default()
            };
            graph.set_node(key(index), Some(node));
        }
        for (index, &(from, to)) in self.ends.iter().enumerate() {
            let label = EdgeLabel {
                width: LABEL_WIDTH,
                height: LABEL_HEIGHT,
                labelpos: LabelPos::Center,
                ..EdgeLabel::default()
            };
            graph.set_edge(key(from), key(to), Some(label), Some(&key(index)));
        }
        let options = LayoutOptions {
            rankdir: RankDir::LR,
            nodesep: 26.0,
            edgesep: 18.0,
            ranksep: 54.0,
            acyclicer: Some(dagre::Acyclicer::Greedy),
            ..LayoutOptions::default()
        };
        if !self.heights.is_empty() {
            dagre::layout(&mut graph, Some(options));
        }
        graph
    }
}

fn key(index: usize) -> String {
    format!("n{index:04}")
}

/// Breaks a name into lines, after punctuation where possible.
fn wrap(name: &str) -> Vec<String> {
    let name: Vec<_> = escaped(name).chars().take(MAX_NAME).collect();
    let mut lines = Vec::new();
    let mut rest = &name[..];
    // From this character on, most scripts are twice as wide.
    let is_wide = name.iter().any(|c| *c >= '\u{2e80}');
    let most = if is_wide { LINE / 2 } else { LINE };
    while rest.len() > most {
        let sign = rest[..most].iter().rposition(|c| !c.is_alphanumeric());
        let end = sign.filter(|at| *at >= most / 3).map_or(most, |at| at + 1);
        lines.push(rest[..end].iter().collect());
        rest = &rest[end..];
    }
    lines.push(rest.iter().collect());
    lines
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    /// Edges join even and odd boxes, as they join programs and topics. Cycles and parallel edges occur.
    fn random_outline(seed: u64) -> Outline {
        let mut rng = StdRng::seed_from_u64(seed);
        let pairs = rng.random_range(1..7);
        let heights = (0..2 * pairs)
            .map(|_| rng.random_range(48.0..100.0))
            .collect();
        let ends = (0..rng.random_range(0..16)).map(|_| {
            let even = 2 * rng.random_range(0..pairs);
            let odd = 2 * rng.random_range(0..pairs) + 1;
            if rng.random() {
                (even, odd)
            } else {
                (odd, even)
            }
        });
        Outline {
            heights,
            ends: ends.collect(),
        }
    }

    #[test]
    fn random_flow_has_no_overlap_and_one_layout() {
        for seed in 0..40 {
            let layout = Layout::new(random_outline(seed)).expect("a layout");
            let again = Layout::new(random_outline(seed)).expect("a layout");
            assert_eq!(layout.edges, again.edges, "seed {seed}");
            let points = layout.edges.iter().flat_map(|route| &route.via);
            let points = points.map(|&[x, y]| (x, y, 0.0));
            let boxes = layout
                .boxes
                .iter()
                .map(|block| (block.x, block.y, block.height));
            let parts: Vec<_> = boxes.chain(points).collect();
            for (index, place) in layout.boxes.iter().enumerate() {
                for (x, y, height) in &parts[index + 1..] {
                    let is_beside = (place.x - x).abs() > (BOX_WIDTH + LABEL_WIDTH) / 2.0;
                    let is_above_or_below = (place.y - y).abs() > (place.height + height) / 2.0;
                    assert!(is_beside || is_above_or_below, "seed {seed}");
                }
            }
        }
    }

    #[test]
    fn long_name_breaks_after_punctuation() {
        assert_eq!(
            wrap("exchange.orders.accepted"),
            ["exchange.orders.", "accepted"]
        );
        assert_eq!(wrap(&"ä".repeat(LINE + 1)), ["ä".repeat(LINE), "ä".into()]);
    }
}
