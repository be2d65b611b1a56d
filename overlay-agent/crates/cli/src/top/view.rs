//! The user's view settings, and the keys that change them.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct View {
    /// The panel that has the focus.
    pub(super) selected: usize,
    /// Whether it has the whole screen.
    pub(super) is_enlarged: bool,
    pub(super) order: Order,
    pub(super) is_paused: bool,
    /// The first row that is shown of each list.
    pub(super) first: [usize; 5],
    /// Rows that fitted into the selected panel when it was last drawn.
    pub(super) page: usize,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Order {
    /// Unhealthy rows first, then the busiest.
    #[default]
    Rate,
    Name,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum AfterKey {
    Stay,
    Leave,
}

impl View {
    /// Handles a key; unknown keys are ignored.
    #[expect(clippy::wildcard_enum_match_arm, reason = "keyboards have many keys")]
    pub(super) fn press(&mut self, key: KeyEvent) -> AfterKey {
        let lists = self.first.len();
        let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
        let first = &mut self.first[self.selected];
        // Drawing corrects what is beyond the end.
        match key.code {
            KeyCode::Char('c') if is_control => return AfterKey::Leave,
            KeyCode::Char('q') | KeyCode::Esc => return AfterKey::Leave,
            KeyCode::Tab | KeyCode::Right => self.selected = (self.selected + 1) % lists,
            KeyCode::BackTab | KeyCode::Left => {
                self.selected = (self.selected + lists - 1) % lists;
            }
            KeyCode::Down => *first += 1,
            KeyCode::Up => *first = first.saturating_sub(1),
            KeyCode::PageDown => *first += self.page,
            KeyCode::PageUp => *first = first.saturating_sub(self.page),
            KeyCode::Home => *first = 0,
            KeyCode::End => *first = usize::MAX,
            KeyCode::Enter => self.is_enlarged = !self.is_enlarged,
            KeyCode::Char('s') => self.order = self.order.other(),
            KeyCode::Char('p' | ' ') => self.is_paused = !self.is_paused,
            _ => {}
        }
        AfterKey::Stay
    }

    /// The keys, on one line.
    pub(super) fn keys(&self) -> String {
        let enter = if self.is_enlarged {
            "all panels"
        } else {
            "zoom"
        };
        let order = match self.order.other() {
            Order::Rate => "rate",
            Order::Name => "name",
        };
        let (paused, pause) = if self.is_paused {
            ("PAUSED  p resume  ", "")
        } else {
            ("", "  p pause")
        };
        format!(
            "{paused}q quit  Tab next panel  ↑↓ scroll  Enter {enter}  s sort by {order}{pause}"
        )
    }
}

impl Order {
    fn other(self) -> Self {
        match self {
            Self::Rate => Self::Name,
            Self::Name => Self::Rate,
        }
    }
}
