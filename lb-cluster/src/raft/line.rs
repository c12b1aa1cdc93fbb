//! Client for requests to a peer that bypass the Raft log: health, tables, secrets, handovers and
//! configuration pushes.

use super::Error;
use super::departure::Word;
use super::network::{Answer, Request, ask};
use crate::files::{Ask, Told};
use crate::health::Frame;
use crate::mirror::Letter;
use crate::shares::Tally;
use crate::state::NodeId;
use crate::transport::{self, Link};
use std::time::Duration;

/// Client for non-Raft requests to one peer.
pub struct Line {
    to: NodeId,
    link: Link,
    /// Whether the peer predates acknowledged table updates, or `None` if not determined yet.
    is_old: Option<bool>,
}

impl Line {
    pub(super) fn new(to: NodeId, link: Link) -> Self {
        Self { to, link, is_old: None }
    }

    /// Returns the peer's ID.
    pub fn to(&self) -> NodeId {
        self.to
    }

    /// Sends a shared health frame and returns the peer's response.
    ///
    /// # Errors
    /// Fails if no response arrives within `limit`.
    pub async fn confer(&mut self, frame: Frame, limit: Duration) -> Result<Frame, Error> {
        let answer = self.ask(Request::Health(frame), limit).await;
        fitting(answer, |answer| if let Answer::Health(frame) = answer { Some(frame) } else { None })
    }

    /// Sends stick table updates. Returns true if the peer requests a full sync.
    ///
    /// # Errors
    /// Fails if no response arrives within `limit`.
    pub(crate) async fn share(&mut self, tally: Tally, limit: Duration) -> Result<bool, Error> {
        let unsure = self.is_old.is_none().then(|| tally.parcel.clone());
        let old = match self.is_old {
            Some(true) => Request::Share(tally.parcel),
            _ => match (self.ask(Request::Tally(tally), limit).await, unsure) {
                // Retry in the old format; a peer that accepts only that format predates
                // acknowledgements.
                (Err(transport::Error::Refused(_)), Some(parcel)) => Request::Share(parcel),
                (answer, _) => {
                    self.is_old = answer.is_ok().then_some(false);
                    return wanted(answer);
                }
            },
        };
        let answer = self.ask(old, limit).await;
        self.is_old = answer.is_ok().then_some(true);
        wanted(answer)
    }

    /// Sends a handover message. Returns true if the peer relays packets to this node.
    ///
    /// # Errors
    /// Fails if no response arrives within `limit` or the peer does not support relaying.
    pub(crate) async fn depart(&mut self, word: Word, limit: Duration) -> Result<bool, Error> {
        let answer = self.ask(Request::Depart(word), limit).await;
        fitting(answer, |answer| if let Answer::Departed(relays) = answer { Some(relays) } else { None })
    }

    /// Exchanges secret replication sync messages with the peer.
    ///
    /// # Errors
    /// Fails if no response arrives within `limit`.
    pub(crate) async fn compare(&mut self, letter: Letter, limit: Duration) -> Result<Letter, Error> {
        let answer = self.ask(Request::Compare(letter), limit).await;
        fitting(answer, |answer| if let Answer::Compared(letter) = answer { Some(letter) } else { None })
    }

    /// Returns whether the peer responds and still has the expected node ID.
    pub(crate) async fn answers(&mut self, limit: Duration) -> bool {
        matches!(self.ask(Request::Members, limit).await, Ok(Answer::Members(_)))
    }

    async fn ask(&mut self, request: Request, limit: Duration) -> Result<Answer, transport::Error> {
        ask(&mut self.link, Some(self.to), request, limit).await
    }

    /// Sends a configuration push request.
    ///
    /// # Errors
    /// Fails if no response arrives within `limit` or the peer does not support pushes.
    pub(crate) async fn file(&mut self, asked: Ask, limit: Duration) -> Result<Told, transport::Error> {
        match ask(&mut self.link, Some(self.to), Request::File(asked), limit).await? {
            Answer::File(told) => Ok(told),
            _ => Err(transport::Error::Malformed("an answer to another request")),
        }
    }
}

fn wanted(answer: Result<Answer, transport::Error>) -> Result<bool, Error> {
    fitting(answer, |answer| if let Answer::Shared(wanted) = answer { Some(wanted) } else { None })
}

/// Extracts the payload of a response, failing if its type does not match the request.
fn fitting<T>(
    answer: Result<Answer, transport::Error>,
    content: impl FnOnce(Answer) -> Option<T>,
) -> Result<T, Error> {
    let answer = answer.map_err(|error| Error::NotCommitted(error.to_string()))?;
    content(answer).ok_or_else(|| Error::NotCommitted("an answer to another request".to_owned()))
}
