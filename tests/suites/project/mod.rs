//! The manual, the examples and the layout of the source.

mod demo;
mod docs;
mod examples;
mod layers;
mod manual;
mod style;
mod tables;
mod workspace;
