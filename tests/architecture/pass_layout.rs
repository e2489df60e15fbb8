//! Checks the pass file's table in docs/internals/passes.md against the layout in the code.

use meshwork_protocol::passes::layout::{FIELDS, FieldWriter};

#[test]
fn pass_file_table_matches_layout() {
    let text = include_str!("../../docs/internals/passes.md");
    let table = text.split("| record | field | offset |").nth(1).expect("the table is there");
    let written: Vec<&str> = table.lines().skip(2).take_while(|line| !line.is_empty()).collect();
    let row = |field: &meshwork_protocol::passes::layout::LayoutField| {
        let writer = match field.writer {
            FieldWriter::Creator => "creator",
            FieldWriter::Worker => "worker",
            FieldWriter::Client => "client",
            FieldWriter::Owner => "owner",
            FieldWriter::Anyone => "anyone",
        };
        let (record, name, when) = (field.record, field.name, field.when);
        format!("| {record} | `{name}` | {} | {} | {writer} | {when} |", field.offset, field.bytes)
    };
    let expected: Vec<String> = FIELDS.iter().map(row).collect();
    assert_eq!(written, expected);
}
