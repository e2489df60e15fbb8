//! Keeps the generated parts of the manual equal to the definitions that they describe.

use std::fs;

use crate::workspace;

/// The prefix of the line that opens a generated part of a page.
pub const GENERATED: &str = "<!-- generated: ";

/// Asserts that the generated part `name` of `page` equals `current`. If `MESHWORK_BLESS` is set,
/// rewrites that part instead.
///
/// The part lies between the lines `<!-- generated: NAME -->` and `<!-- end -->`.
///
/// # Panics
///
/// Panics if the page has no such part, or if the part differs. The message shows the first line
/// that differs.
pub fn assert_generated(page: &str, name: &str, current: &str) {
    let path = workspace().join(page);
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{page}: {error}"));
    let (start, end) = (format!("{GENERATED}{name} -->\n"), "<!-- end -->");
    let (before, rest) = text.split_once(&start).unwrap_or_else(|| panic!("{page} lacks {start}"));
    let (written, after) = rest.split_once(end).unwrap_or_else(|| panic!("{page} lacks {end}"));
    let current = format!("\n{}\n\n", current.trim());
    if std::env::var_os("MESHWORK_BLESS").is_some() {
        fs::write(&path, format!("{before}{start}{current}{end}{after}")).unwrap();
        return;
    }
    let stale = format!("{page} (left) is stale; run this test with MESHWORK_BLESS=1");
    for (written, current) in written.lines().zip(current.lines()) {
        assert_eq!(written, current, "{stale}");
    }
    assert_eq!(written, current, "{stale}");
}
