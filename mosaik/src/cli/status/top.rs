//! `mosaik top`: draws the tables on the whole terminal, and keeps them current.

use std::{
    io::{self, IsTerminal as _},
    pin::pin,
    time::Duration,
};

use anyhow::{Context as _, bail};
use futures::{StreamExt as _, stream};
use mosaik_base::{id::PeerId, rt, status::suggestion::commands_in};
use ratatui::{
    Frame,
    crossterm::event::{self, Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers},
    layout::{Constraint, Layout},
    style::{Style, Stylize as _},
    text::Line,
    widgets::{self, Paragraph, TableState, Tabs},
};

use super::{
    once::INTERVAL,
    tables::{self, Order, Table},
};
use crate::{
    cli::{
        admission,
        roster::{Roster, take_goodbyes},
        signal::End,
        watcher,
    },
    insight::{Finding, Severity, Survey},
    network::Network,
};

/// How often the keyboard is read.
const KEY_POLL: Duration = Duration::from_millis(40);
/// The widest column, in characters. A longer name is cut.
const MAX_COLUMN: usize = 40;
/// The rows by which Page Up and Page Down move.
const PAGE: isize = 10;
/// The further lines of a problem begin below its subject.
const INDENT: &str = "       ";

pub(super) async fn run(network: &Network, limit: Duration) -> anyhow::Result<End> {
    if !io::stdout().is_terminal() {
        bail!("`top` needs a terminal; `top --json` and `status` do not");
    }
    let _restore = Restore;
    let mut terminal = ratatui::try_init().context("cannot set up the terminal")?;
    let mut surveys = pin!(stream::repeat(()).then(|()| async {
        rt::sleep(INTERVAL).await;
        watcher::survey(network, limit).await
    }));
    let mut events = network.discovery().events();
    let mut screen = Screen::default();
    let mut has_changed = true;
    loop {
        if std::mem::take(&mut has_changed) {
            terminal
                .draw(|frame| screen.draw(frame))
                .context("cannot draw")?;
        }
        if let Ok(Some(survey)) = rt::timeout(KEY_POLL, surveys.next()).await {
            let goodbyes = take_goodbyes(network, &mut events, &survey);
            screen.update(survey, &goodbyes, rt::unix_millis());
            screen.refusal = admission::refusal(network);
            has_changed = true;
        }
        while event::poll(Duration::ZERO).context("cannot read the keyboard")? {
            has_changed = true;
            if let Event::Key(key) = event::read().context("cannot read the keyboard")?
                && let Some(end) = screen.press(key)
            {
                return Ok(end);
            }
        }
    }
}

/// Gives the terminal back, also if the command is interrupted.
struct Restore;

impl Drop for Restore {
    fn drop(&mut self) {
        ratatui::restore();
    }
}

/// The content of the terminal.
#[derive(Debug, Default)]
pub(super) struct Screen {
    /// The source of the tables, which must agree with `mosaik status` on whether a node may stop.
    now: Survey,
    /// `now` and the vanished nodes, for the headline and the problems.
    complete: Survey,
    roster: Roster,
    /// Why the network refuses this command.
    refusal: Option<String>,
    /// Empty until the first survey.
    tables: Vec<Table>,
    /// The index of the table that is shown.
    tab: usize,
    order: Order,
    rows: TableState,
    /// While the problems fill the screen, the first line that is shown.
    scrolled: Option<usize>,
    has_seen_nodes: bool,
}

impl Screen {
    /// `at` is the time of the survey, in milliseconds since 1970.
    pub(super) fn update(&mut self, survey: Survey, goodbyes: &[PeerId], at: u64) {
        self.complete = self.roster.complete(&survey, goodbyes, at);
        self.tables = tables::all(&survey, Some(&self.now));
        self.tab = self.tab.min(self.tables.len() - 1);
        self.has_seen_nodes |= !survey.nodes.is_empty();
        self.now = survey;
    }

    /// Returns how the command ends, if the key ends it.
    pub(super) fn press(&mut self, key: KeyEvent) -> Option<End> {
        let tabs = self.tables.len().max(1);
        match key.code {
            _ if key.kind == KeyEventKind::Release => {}
            KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => {
                return Some(End::Interrupted);
            }
            KeyCode::Char('q') | KeyCode::Esc => return Some(End::Done),
            KeyCode::Tab | KeyCode::Right => self.show((self.tab + 1) % tabs),
            KeyCode::BackTab | KeyCode::Left => self.show((self.tab + tabs - 1) % tabs),
            KeyCode::Down if self.scrolled.is_none() => self.rows.select_next(),
            KeyCode::Down => self.scroll(1),
            KeyCode::Up => self.scroll(-1),
            KeyCode::PageDown => self.scroll(PAGE),
            KeyCode::PageUp => self.scroll(-PAGE),
            KeyCode::Char('p') => {
                self.scrolled = match self.scrolled {
                    Some(_) => None,
                    None => Some(0),
                };
            }
            KeyCode::Char('s') => {
                self.order = match self.order {
                    Order::Urgency => Order::Rate,
                    Order::Rate => Order::Lag,
                    Order::Lag => Order::Urgency,
                }
            }
            _ => {}
        }
        None
    }

    fn show(&mut self, tab: usize) {
        self.tab = tab;
        self.rows = TableState::new();
        self.scrolled = None;
    }

    fn scroll(&mut self, lines: isize) {
        let position = match &mut self.scrolled {
            Some(line) => line,
            None => self.rows.selected_mut().get_or_insert(0),
        };
        *position = position.saturating_add_signed(lines);
    }

    fn headline(&self) -> Line<'static> {
        if self.now.nodes.is_empty()
            && let Some(refusal) = &self.refusal
        {
            return Line::styled(refusal.clone(), style(Some(Severity::Fault)));
        }
        match (self.now.nodes.is_empty(), self.has_seen_nodes) {
            (true, false) => Line::from("looking for nodes"),
            (true, true) => Line::styled(
                "all nodes are gone, or this machine is cut off",
                style(Some(Severity::Fault)),
            ),
            (false, _) => Line::from(tables::headline(&self.complete)).bold(),
        }
    }

    /// The lines of each problem.
    fn problems(&self, width: usize) -> Vec<Vec<Line<'static>>> {
        let lines = |finding: &Finding| {
            let [cause, remedy] = tables::problem_lines(&self.complete, finding)
                .map(|text| wrapped(&text, width).into_iter());
            let cause = cause.map(|line| Line::styled(line, style(Some(finding.problem.severity))));
            cause.chain(remedy.map(Line::from)).collect()
        };
        self.complete.problems().iter().map(lines).collect()
    }

    pub(super) fn draw(&mut self, frame: &mut Frame<'_>) {
        let problems = self.problems(frame.area().width.into());
        let height = usize::from(frame.area().height);
        let mut lines = vec![self.headline()];
        if let Some(first) = &mut self.scrolled {
            let all = problems.concat();
            let room = height.saturating_sub(2);
            *first = (*first).min(all.len().saturating_sub(room));
            lines.extend(all.into_iter().skip(*first));
            lines.resize(room + 1, Line::default());
            lines.push(Line::from("p: tables   ↑↓: scroll   q: quit").dim());
            return frame.render_widget(Paragraph::new(lines), frame.area());
        }
        // A problem is shown whole or not at all. The tables keep half of the screen.
        for (shown, problem) in problems.iter().enumerate() {
            if lines.len() + problem.len() > height / 2 {
                lines.push(format!("… and {} more; `p` shows them", problems.len() - shown).into());
                break;
            }
            lines.extend_from_slice(problem);
        }
        let heights = [
            Constraint::Length(lines.len() as u16 + 1),
            Constraint::Length(1),
            Constraint::Fill(1),
            Constraint::Length(1),
        ];
        let [top, tabs, body, foot] = Layout::vertical(heights).areas(frame.area());
        frame.render_widget(Paragraph::new(lines), top);

        let titles = self
            .tables
            .iter()
            .map(|table| format!("{} {}", table.title, table.rows.len()));
        frame.render_widget(Tabs::new(titles).select(self.tab), tabs);
        if let Some(table) = self.tables.get_mut(self.tab) {
            table.sort(self.order);
            frame.render_stateful_widget(widget(table), body, &mut self.rows);
        }
        let order = format!("{:?}", self.order).to_lowercase();
        frame.render_widget(
            Line::from(format!(
                "Tab: next table   s: sorted by {order}   p: problems   ↑↓: scroll   q: quit"
            ))
            .dim(),
            foot,
        );
    }
}

/// Breaks a text at spaces. A word that is wider than a line is broken anywhere, but a command never is.
pub(super) fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let mut line = String::new();
    let mut add = |piece: &str| {
        if line.len() > INDENT.len()
            && tables::width(&line) + tables::width(piece.trim_end()) > width
        {
            lines.push(std::mem::replace(&mut line, INDENT.into()));
        }
        line += piece;
    };
    let mut rest = text;
    while let Some(word) = rest.split_inclusive(' ').next() {
        let command = commands_in(rest)
            .next()
            .filter(|command| command.start < word.len());
        let word = command
            .as_ref()
            .map_or(word, |command| &rest[..command.end]);
        rest = &rest[word.len()..];
        match INDENT.len() + tables::width(word) > width {
            true if command.is_some() => add("(see `mosaik status`)"),
            true => word.split_inclusive(|_: char| true).for_each(&mut add),
            false => add(word),
        }
    }
    lines.push(line);
    lines
}

fn widget(table: &Table) -> widgets::Table<'static> {
    let rows = table
        .rows
        .iter()
        .map(|row| widgets::Row::new(row.cells.clone()).style(style(row.worst)));
    let widths = table
        .widths()
        .into_iter()
        .map(|width| width.min(MAX_COLUMN) as u16);
    widgets::Table::new(rows, widths)
        .header(widgets::Row::new(table.headers.clone()).bold())
        .column_spacing(2)
        .row_highlight_style(Style::new().reversed())
}

fn style(severity: Option<Severity>) -> Style {
    match severity {
        Some(Severity::Fault) => Style::new().red().bold(),
        Some(_) => Style::new().yellow(),
        None => Style::new(),
    }
}
