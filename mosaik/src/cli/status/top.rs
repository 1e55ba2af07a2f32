//! `mosaik top`: draws the tables on the whole terminal, and keeps them current.

use std::{
    io::{self, IsTerminal as _},
    pin::pin,
    time::Duration,
};

use anyhow::{Context as _, bail};
use futures::{StreamExt as _, stream};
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
    cli::{signal::End, watcher},
    insight::{Severity, Survey},
    network::Network,
    rt,
};

/// How often the keyboard is read.
const KEY_POLL: Duration = Duration::from_millis(40);
/// The widest column, in characters. A longer name is cut.
const MAX_COLUMN: usize = 40;
/// The rows by which Page Up and Page Down move.
const PAGE: usize = 10;

pub(super) async fn run(network: &Network) -> anyhow::Result<End> {
    if !io::stdout().is_terminal() {
        bail!("`top` needs a terminal; `top --json` and `status` do not");
    }
    let _restore = Restore;
    let mut terminal = ratatui::try_init().context("cannot set up the terminal")?;
    let mut surveys = pin!(stream::repeat(()).then(|()| async {
        rt::sleep(INTERVAL).await;
        watcher::survey(network).await
    }));
    let (mut screen, mut has_changed) = (Screen::default(), true);
    loop {
        if std::mem::take(&mut has_changed) {
            terminal
                .draw(|frame| screen.draw(frame))
                .context("cannot draw")?;
        }
        if let Ok(Some(survey)) = rt::timeout(KEY_POLL, surveys.next()).await {
            screen.update(survey);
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
    now: Survey,
    /// Empty until the first survey.
    tables: Vec<Table>,
    /// The index of the table that is shown.
    tab: usize,
    order: Order,
    rows: TableState,
}

impl Screen {
    pub(super) fn update(&mut self, survey: Survey) {
        self.tables = tables::all(&survey, Some(&self.now)).into();
        self.now = survey;
    }

    /// Returns how the command ends, if the key ends it.
    pub(super) fn press(&mut self, key: KeyEvent) -> Option<End> {
        let row = self.rows.selected().unwrap_or(0);
        match key.code {
            _ if key.kind == KeyEventKind::Release => {}
            KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => {
                return Some(End::Interrupted);
            }
            KeyCode::Char('q') | KeyCode::Esc => return Some(End::Done),
            KeyCode::Tab | KeyCode::Right => {
                (self.tab, self.rows) = ((self.tab + 1) % 4, TableState::new())
            }
            KeyCode::BackTab | KeyCode::Left => {
                (self.tab, self.rows) = ((self.tab + 3) % 4, TableState::new())
            }
            KeyCode::Down => self.rows.select_next(),
            KeyCode::Up => self.rows.select(Some(row.saturating_sub(1))),
            KeyCode::PageDown => self.rows.select(Some(row + PAGE)),
            KeyCode::PageUp => self.rows.select(Some(row.saturating_sub(PAGE))),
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

    pub(super) fn draw(&mut self, frame: &mut Frame<'_>) {
        let mut lines = vec![match self.now.nodes.is_empty() {
            true => Line::from("looking for nodes"),
            false => Line::from(tables::headline(&self.now)).bold(),
        }];
        // The problems take at most a third of the screen. The headline counts them all.
        let shown = usize::from(frame.area().height / 6);
        for finding in self.now.problems().iter().take(shown) {
            let [cause, remedy] = tables::problem_lines(&self.now, finding);
            lines.extend([
                Line::styled(cause, style(Some(finding.problem.severity))),
                Line::from(remedy),
            ]);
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
                "Tab: next table   s: sorted by {order}   ↑↓: scroll   q: quit"
            ))
            .dim(),
            foot,
        );
    }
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
