//! The list of problems as it is shown. No I/O.

use super::Settings;
use lb_proxy::base::problems::{Problem, State};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fmt;

#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    pub state: State,
    /// The critical ones first.
    pub problems: Vec<Problem>,
    /// These do not affect the state.
    pub silenced: Vec<Problem>,
    /// Phrases such as "2 frontends".
    #[serde(default)]
    pub checked: Vec<String>,
}

impl Report {
    pub fn new(all: Vec<Problem>, settings: Option<&Settings>) -> Self {
        let (silenced, mut problems): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|problem| settings.is_some_and(|settings| settings.silences(problem)));
        problems.sort_by_key(|problem| std::cmp::Reverse(problem.severity));
        Self {
            state: problems.first().map_or(State::Ok, |problem| problem.severity),
            problems,
            silenced,
            checked: Vec::new(),
        }
    }
}

/// Joins the lists of the named nodes. A problem of the same object on several nodes is one entry, with the worst cause.
pub fn merge(lists: impl IntoIterator<Item = (String, Vec<Problem>)>) -> Vec<Problem> {
    let mut all = Vec::<Problem>::new();
    let mut indexes = HashMap::new();
    for (node, problems) in lists {
        for problem in problems {
            let index = *indexes.entry((problem.code.clone(), problem.object.clone())).or_insert(all.len());
            let Some(known) = all.get_mut(index) else {
                all.push(Problem { nodes: vec![node.clone()], ..problem });
                continue;
            };

            if known.nodes.last() != Some(&node) {
                known.nodes.push(node.clone());
            }
            if let Some(since) = problem.since
                && known.since.is_none_or(|earliest| since < earliest)
            {
                known.since = Some(since);
            }
            // Each text begins with its time, so the latest change is the greatest.
            known.last_change = problem.last_change.max(known.last_change.take());
            if problem.severity > known.severity {
                known.severity = problem.severity;
                known.text = problem.text;
                known.last_error = problem.last_error;
            }
        }
    }
    all
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = match self.problems.len() {
            0 => "no problem".to_owned(),
            1 => "1 problem".to_owned(),
            count => format!("{count} problems"),
        };
        writeln!(f, "{}: {count}", self.state.word())?;
        if self.problems.is_empty() && !self.checked.is_empty() {
            writeln!(f, "Checked: {}.", self.checked.join(", "))?;
        }

        for problem in &self.problems {
            let Problem { severity, text, code, object, since, remedy, nodes, last_error, last_change } =
                problem;
            let start = since.and_then(|time| jiff::Timestamp::from_second(time.cast_signed()).ok());
            let start = start.map(|time| format!(", since {time}")).unwrap_or_default();
            let nodes = if nodes.is_empty() { String::new() } else { format!(", on {}", nodes.join(", ")) };
            writeln!(f, "\n{} {}{nodes}{start}", severity.word(), format!("{code} {object}").trim_end())?;
            writeln!(f, "    {text}")?;
            if let Some(error) = last_error {
                writeln!(f, "    Last error: {error}")?;
            }
            if let Some(change) = last_change {
                writeln!(f, "    Last change: {change}")?;
            }
            writeln!(f, "    {remedy}")?;
        }

        if !self.silenced.is_empty() {
            writeln!(f, "\nSilenced:")?;
        }
        for problem in &self.silenced {
            writeln!(f, "    {}", problem.text)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lb_proxy::base::problems::codes::SERVER_ERRORS;

    #[test]
    fn one_object_has_one_entry_with_its_worst_cause_and_earliest_start() {
        let lists = [
            ("a".to_owned(), vec![Problem::warning(SERVER_ERRORS, "app/1", "some").since(5)]),
            ("b".to_owned(), vec![Problem::critical(SERVER_ERRORS, "app/1", "all").since(9)]),
        ];
        let nodes = vec!["a".to_owned(), "b".to_owned()];
        assert_eq!(
            merge(lists),
            [Problem { nodes, ..Problem::critical(SERVER_ERRORS, "app/1", "all").since(5) }]
        );
    }
}
