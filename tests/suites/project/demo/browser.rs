//! The demo in a browser.

use crate::project::demo::fixture::{Demo, proxy};
use crate::support::browser::Browser;
use lb_harness::{http_request, wait};
use serde_json::json;

/// Set `LB_SCREENSHOT=docs/notebook.png` to save a screenshot of the page.
#[test]
#[ignore = "runs with ./tests/run --all"]
fn notes_can_be_created_listed_and_deleted_in_a_browser() {
    let Some(browser) = Browser::start() else { return };
    let demo = Demo::start(&proxy());
    let site = demo.address("SITE");
    browser.command("POST", "/url", &json!({"url": format!("http://{site}/")}));
    let titles = || browser.texts("#notes h2");
    let notes = [
        ("Shopping", "bread, cheese, two lemons"),
        ("<b>Not markup</b>", "what a visitor types is text"),
        ("Release day", "1. tag\n2. changelog\n3. cake"),
    ];

    for (title, body) in notes {
        browser.type_into("#draft [name=title]", title);
        browser.type_into("#draft [name=body]", body);
        browser.click("#draft button");
        // The status line is included so that a failure shows its error.
        wait::for_text(title, || browser.texts("#notes h2, #status").join("\n"));
    }
    assert_eq!(titles(), ["Release day", "<b>Not markup</b>", "Shopping"]);
    let path = browser.texts("#path li");
    assert!(
        path[1].starts_with("lb") && path[2].starts_with("web") && path[3].starts_with("app"),
        "{path:?}"
    );
    if let Some(file) = std::env::var_os("LB_SCREENSHOT") {
        browser.save_screenshot(file);
    }

    // Notes created by other clients appear without a page reload, and do not take the focus away.
    browser.evaluate("document.querySelector('.delete').focus()");
    let body = json!({"title": "From elsewhere"}).to_string();
    assert_eq!(
        http_request(site, "POST /api/notes", &["Content-Type: application/json"], &body).unwrap().status,
        201
    );
    wait::until("the other client's note appears", || {
        titles().first().is_some_and(|title| title == "From elsewhere")
    });
    assert_eq!(browser.evaluate("document.activeElement.className"), "delete");

    browser.type_into("#search", "cheese");
    wait::for_value(["Shopping"], titles);
    browser.click("#notes .delete");
    wait::until("the note disappears", || titles().is_empty());
    assert!(!http_request(site, "GET /api/notes", &[], "").unwrap().text().contains("Shopping"));
    assert_eq!(browser.texts("#status"), [""]);
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn a_note_is_saved_once_and_typed_text_stays_while_the_database_is_down() {
    let Some(browser) = Browser::start() else { return };
    let demo = Demo::start_with(&proxy(), &["--restart-after", "600"]);
    browser.command("POST", "/url", &json!({"url": format!("http://{}/", demo.address("SITE"))}));
    let title = "#draft [name=title]";
    let typed = || browser.evaluate(&format!("document.querySelector('{title}').value"));
    let shows = |expected: &[&str]| wait::until("the list", || browser.texts("#notes h2") == expected);
    // The first response to each write is lost after the write has succeeded.
    browser.evaluate(
        "void (window.fetch = ((real, seen) => async (path, options) => {
            const response = await real(path, options);
            if (!options.method || seen.has(path + options.body)) return response;
            seen.add(path + options.body);
            throw new TypeError('lost');
        })(window.fetch.bind(window), new Set()))",
    );

    demo.control("--kill", "db1");
    browser.type_into(title, "first");
    browser.click("#draft button");
    browser.click("#draft button");
    assert!(browser.texts("#status")[0].starts_with("Saving"));
    browser.type_into(title, " and second");
    demo.start_tier("db1");
    wait::for_value([""], || browser.texts("#status"));
    shows(&["first"]);
    assert_eq!(typed(), "first and second");
    browser.click("#draft button");
    wait::for_value(json!(""), typed);
    shows(&["first and second", "first"]);

    // The second click of a double click deletes nothing.
    browser.click("#notes .delete");
    shows(&["first"]);
    wait::for_value([""], || browser.texts("#status"));
    browser.evaluate("document.querySelector('.delete').dispatchEvent(new MouseEvent('click', {bubbles: true, detail: 2}))");
    assert_eq!(browser.texts("#status"), [""]);

    let long = "x".repeat(201);
    browser.type_into(title, &long);
    browser.click("#draft button");
    wait::for_text("Not saved: title: must be 1 to 200", || browser.texts("#status").concat());
    assert_eq!(typed(), long);
    shows(&["first"]);
}

/// Fills the stats page with large counter values, as after a day of traffic, to test the layout with its
/// widest columns.
#[test]
#[ignore = "runs with ./tests/run --all"]
fn stats_page_fits_a_laptop_and_shows_status_on_a_phone() {
    let Some(browser) = Browser::start() else { return };
    let demo = Demo::start(&proxy());
    browser.command("POST", "/url", &json!({"url": format!("http://{}/stats", demo.address("ADMIN"))}));
    let execute =
        |script: &str| browser.command("POST", "/execute/sync", &json!({"script": script, "args": []}));
    let resize =
        |width: u32| browser.command("POST", "/window/rect", &json!({"width": width, "height": 900}));

    resize(1366);
    assert!(execute("return innerWidth").as_u64().is_some_and(|width| width <= 1366));
    let script = "const row = document.getElementById('pages/web1').parentNode.cells; \
        row[13].innerHTML = row[14].innerHTML = '12<i>345</i><i>678</i><i>901</i>'; \
        row[10].innerHTML = row[11].innerHTML = '23<i>456</i><i>789</i>'; \
        return [row[13].innerText, [...document.querySelectorAll('.wide')].filter(e => e.scrollWidth > e.clientWidth).length]";
    assert_eq!(execute(script), json!(["12345678901", 0]), "copied text and number of overflowing tables");
    // The page may have been loaded before the first check. It reloads itself.
    wait::for_text("L7OK/200 in ", || {
        execute("return document.getElementById('pages/web1').parentNode.innerText").to_string()
    });

    resize(390);
    let beside = "return getComputedStyle(document.getElementById('pages/web1'), '::after').content";
    wait::for_text("UP", || execute(beside).to_string());
}

#[test]
#[ignore = "runs with ./tests/run --all"]
fn control_page_fits_a_phone_and_its_buttons_move_the_vip() {
    let Some(browser) = Browser::start() else { return };
    let mut demo = Demo::start_with(&proxy(), &["--rate", "10", "--restart-after", "600"]);
    browser.command("POST", "/window/rect", &json!({"width": 390, "height": 900}));
    browser.command("POST", "/url", &json!({"url": demo.url("control page")}));
    let text = |selector: &str| browser.texts(selector).into_iter().next();
    let holder = "#lb li:has(.vip:not([hidden])) b";
    let first = wait::for_some("a node holds the VIP", || text(holder));
    browser.click(&format!("[aria-label='Crash {first}']"));
    wait::until("the VIP moves", || text(holder).is_some_and(|name| name != first));
    wait::until("a request fails", || text("#Pages .failures").is_some_and(|count| count != "0"));
    wait::for_value(["served"], || browser.texts("#Pages .state"));
    browser.click(&format!("[aria-label='Start {first}']"));
    wait::for_value(["running"], || browser.texts(&format!("#process-{first} .state")));

    let script = "return [document.documentElement.scrollWidth <= innerWidth, document.links[0].href]";
    let found = browser.command("POST", "/execute/sync", &json!({"script": script, "args": []}));
    assert_eq!(found, json!([true, demo.url("console")]));
    assert!(demo.stop());
    wait::for_text("not responding", || browser.texts("#problem").concat());
}
