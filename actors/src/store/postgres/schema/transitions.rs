//! Looks up the definitions in `transitions.sql`.

const DEFINITIONS: &str = include_str!("transitions.sql");

/// Splits `NAME(a, b)` or `NAME` into the name and its arguments.
pub(super) fn split_call(call: &str) -> Option<(&str, Vec<&str>)> {
    Some(match call.split_once('(') {
        Some((name, list)) => (name, list.strip_suffix(')')?.split(',').map(str::trim).collect()),
        None => (call, Vec::new()),
    })
}

/// Returns the SQL for `call`, which is the text between the braces. The constants in the result
/// are not yet expanded.
pub(super) fn expand(call: &str) -> Option<String> {
    let (name, arguments) = split_call(call)?;
    let mut lines = DEFINITIONS.lines();
    let (_, parameters) = lines
        .by_ref()
        .filter_map(|line| split_call(line.strip_suffix(':')?))
        .find(|(defined, parameters)| *defined == name && parameters.len() == arguments.len())?;
    let body: Vec<_> = lines.map_while(|line| line.strip_prefix("    ")).collect();
    let mut sql = body.join(" ");
    for (parameter, argument) in parameters.iter().zip(arguments) {
        sql = sql.replace(&format!("{{{parameter}}}"), argument);
    }
    Some(sql)
}
