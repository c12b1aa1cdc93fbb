//! Generates the manual's table of problem codes.

use lb_harness::manual::{check_or_update, row, table_page};
use lb_proxy::base::problems::codes::{OF_CLUSTER, OF_NODE};

#[test]
fn page_is_up_to_date() {
    let rows: Vec<_> = OF_NODE.iter().chain(OF_CLUSTER).map(|code| row(code.name, &[code.remedy])).collect();
    let introduction = "[`lb status`](troubleshooting.md#list-the-problems) reports these problems.";
    let page = table_page("Problem codes", introduction, &["Code", "Remedy"], &rows);
    check_or_update("docs/problem-codes.md", &page);
}
