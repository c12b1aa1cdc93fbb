//! Recorded and random exchanges, compared with HAProxy.

mod conversations;
mod corpus;
mod current_keywords;
mod generated;
mod wire;
