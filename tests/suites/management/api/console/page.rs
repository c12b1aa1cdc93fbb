//! The console's page, as a user operates it.

use crate::support::TIMEOUT;
use crate::support::browser::Browser;
use lb_harness::{eventually, wait};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::time::Duration;

const VIEWS: [&str; 7] = ["map", "timeline", "servers", "certificates", "requests", "changes", "overview"];
/// WebDriver's code for the key.
pub(super) const ENTER: &str = "\u{e007}";

pub(super) struct Console(pub(super) Browser);

impl Console {
    pub(super) fn open(&self, address: SocketAddr, user: &str) {
        self.0.command("POST", "/url", &json!({"url": format!("http://{user}:SECRET@{address}/console/")}));
        self.shows("#user", &format!("({user})"));
    }

    pub(super) fn go(&self, view: &str) {
        self.0.type_into(&format!("nav a[href='#{view}']"), ENTER);
        self.shows(&format!("nav a[href='#{view}'][aria-current]"), "");
        wait::until(view, || !self.0.texts("main").concat().contains("Loading…"));
    }

    #[track_caller]
    pub(super) fn shows(&self, selector: &str, text: &str) {
        let is_shown = || self.0.texts(selector).iter().any(|shown| shown.contains(text));
        assert!(
            eventually(TIMEOUT, is_shown),
            "no '{text}' in {selector}: {:?} {}",
            self.0.texts("body"),
            self.log()
        );
    }

    /// Waits until the Overview has a current rate of requests above zero.
    #[track_caller]
    pub(super) fn shows_traffic(&self) {
        wait::until("traffic in the chart", || {
            let figures = self.0.texts(".chart b");
            let rate = figures.first().and_then(|figure| figure.trim_end_matches("/s").parse::<f64>().ok());
            rate.is_some_and(|rate| rate > 0.0)
        });
    }

    /// Presses a button with the keyboard.
    #[track_caller]
    pub(super) fn press(&self, label: &str) {
        let selector = format!("button[aria-label='{label}']");
        self.shows(&selector, "");
        self.0.evaluate("void (window.confirm = () => true)");
        self.0.type_into(&selector, ENTER);
    }

    /// Calls a function that one of the console's modules exports.
    pub(super) fn call(&self, module: &str, function: &str, arguments: &Value) -> Value {
        self.0.evaluate(&format!(
            "import('/console/{module}.js').then((all) => all.{function}(...{arguments}))"
        ))
    }

    pub(super) fn log(&self) -> Value {
        self.0.command("POST", "/se/log", &json!({"type": "browser"}))
    }

    /// Visits every view at the widths of a phone and a desktop.
    pub(super) fn tour(&self, situation: &str) {
        for (width, height) in [(390, 1100), (1280, 800)] {
            let size = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
            self.0.command(
                "POST",
                "/goog/cdp/execute",
                &json!({"cmd": "Emulation.setDeviceMetricsOverride", "params": size}),
            );
            for view in VIEWS {
                self.go(view);
                assert_eq!(
                    self.0.evaluate("document.documentElement.scrollWidth <= innerWidth"),
                    true,
                    "{view} at {width}"
                );
                self.picture(&format!("{situation}-{width}-{view}"));
            }
        }
    }

    pub(super) fn picture(&self, name: &str) {
        if let Ok(directory) = std::env::var("LB_SCREENSHOTS") {
            self.0.evaluate("document.activeElement.blur()");
            std::thread::sleep(Duration::from_millis(1500));
            self.0.save_screenshot(format!("{directory}/{name}.png"));
        }
    }
}
