//! The demo's servers, each alone. `project::demo` tests them together.

mod app;
mod db;
mod demo;
mod postgres;
mod web;
