//! A client that saves notes, and then checks that the site has each confirmed note exactly once. No I/O.
//!
//! It saves a note, looks up the previous one, and deletes that. A crash can thus come between any confirmation and its
//! check. A request that fails is repeated.

use serde_json::{Value, json};

/// The body of every note of this client, by which it finds them.
const MARKER: &str = "written-by-the-control-page";

/// A request to the notebook's API.
#[derive(Debug)]
pub struct Request {
    /// The method and the path.
    pub line: String,
    pub body: String,
    /// The statuses that mean success.
    pub expected: &'static [u16],
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Damage {
    pub lost: u64,
    pub doubled: u64,
}

#[derive(Debug, Default)]
enum Step {
    #[default]
    Save,
    Check,
    /// Deletes the notes with these IDs.
    Delete(Vec<String>),
}

#[derive(Debug)]
pub struct Writer {
    step: Step,
    /// The number of the next note.
    number: u64,
    /// The confirmed notes that have not been checked, oldest first.
    unchecked: Vec<u64>,
    /// Whether the running round has saved a note, which then stays until the next round.
    has_saved: bool,
}

impl Writer {
    /// `first_number` must differ from the numbers of an earlier run, whose last notes may remain.
    pub fn new(first_number: u64) -> Self {
        Self { step: Step::Save, number: first_number, unchecked: Vec::new(), has_saved: false }
    }

    /// Returns the next request. Unless `is_active`, the writer only removes its notes, and then returns `None`.
    pub fn next_request(&mut self, is_active: bool) -> Option<Request> {
        if matches!(self.step, Step::Save) && !is_active {
            if self.unchecked.is_empty() {
                return None;
            }
            self.step = Step::Check;
            self.has_saved = false;
        }

        Some(match &self.step {
            Step::Save => {
                // Such a low ID puts the note at the end of the list, where it moves no other.
                let id = format!("{:032x}", self.number);
                let body = json!({"id": id, "title": title(self.number), "body": MARKER}).to_string();
                Request { line: "POST /api/notes".to_owned(), body, expected: &[201] }
            }
            Step::Check => Request {
                line: format!("GET /api/notes?limit=100&q={MARKER}"),
                body: String::new(),
                expected: &[200],
            },
            // After a failure, the note may be gone already.
            Step::Delete(ids) => Request {
                line: format!("DELETE /api/notes/{}", ids.last()?),
                body: String::new(),
                expected: &[204, 404],
            },
        })
    }

    /// Handles the `body` of a successful response, and returns what it shows to be lost or doubled.
    ///
    /// # Errors
    /// Fails if the response is incomplete. The request is then repeated.
    pub fn handle_response(&mut self, body: &str) -> Result<Damage, String> {
        let mut damage = Damage::default();
        match &mut self.step {
            Step::Save => {
                self.unchecked.push(self.number);
                self.number += 1;
                self.has_saved = true;
                self.step = Step::Check;
            }
            Step::Check => {
                let page: Value = serde_json::from_str(body).unwrap_or_default();
                damage = self.check(page["notes"].as_array().ok_or("incomplete response")?);
            }
            Step::Delete(ids) => {
                ids.pop();
            }
        }
        if matches!(&self.step, Step::Delete(ids) if ids.is_empty()) {
            self.step = Step::Save;
        }
        Ok(damage)
    }

    /// Counts the copies of the earlier notes among `notes`, and plans their deletion.
    fn check(&mut self, notes: &[Value]) -> Damage {
        let latest = if self.has_saved { self.unchecked.pop() } else { None };
        let mut damage = Damage::default();
        for number in std::mem::replace(&mut self.unchecked, Vec::from_iter(latest)) {
            match notes.iter().filter(|note| note["title"] == title(number)).count() {
                0 => damage.lost += 1,
                1 => {}
                _ => damage.doubled += 1,
            }
        }

        let is_latest = |note: &Value| latest.is_some_and(|number| note["title"] == title(number));
        let checked = notes.iter().filter(|note| note["body"] == MARKER && !is_latest(note));
        self.step = Step::Delete(checked.filter_map(|note| Some(note["id"].as_str()?.to_owned())).collect());
        damage
    }
}

fn title(number: u64) -> String {
    format!("Test note {number}")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Runs a writer for 30 requests, and then until it stops. The notebook stores `copies(number)` of each note. Returns
    /// the damage, and the notes that remain.
    fn run(copies: impl Fn(u64) -> usize) -> (Damage, Vec<Value>) {
        let mut notes = vec![json!({"id": "f", "title": "A user's", "body": format!("about {MARKER}")})];
        let mut writer = Writer::new(1);
        let mut total = Damage::default();
        for turn in 0.. {
            let Some(request) = writer.next_request(turn < 30) else { break };
            if let Some(id) = request.line.strip_prefix("DELETE /api/notes/") {
                notes.retain(|note| note["id"] != id);
            } else if let Ok(note) = serde_json::from_str::<Value>(&request.body) {
                notes.extend(vec![note; copies(writer.number)]);
            } else {
                assert!(writer.handle_response(r#"{"notes": ["#).is_err());
            }
            let damage = writer.handle_response(&json!({"notes": notes}).to_string()).unwrap();
            total.lost += damage.lost;
            total.doubled += damage.doubled;
        }
        (total, notes)
    }

    #[test]
    fn lost_and_doubled_notes_are_counted_and_only_the_writers_own_are_deleted() {
        let (damage, notes) = run(|number| match number {
            2 => 0,
            4 | 5 => 2,
            _ => 1,
        });
        assert_eq!(damage, Damage { lost: 1, doubled: 2 });
        assert_eq!(Vec::from_iter(notes.iter().map(|note| &note["id"])), ["f"]);
    }
}
