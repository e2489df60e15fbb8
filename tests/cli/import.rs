//! Tests the formats and the dependency rules of `meshwork enqueue --from`.

use std::assert_matches;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::Stdio;

use meshwork_test_support::cli::import::{id, import_dependencies, job, to_lines};
use meshwork_test_support::cli::jobs::{database, decode_output, ids, meshwork, run, run_ok};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

/// How the error for rows that look like totals or units ends.
const REMEDY: &str = "pass --suspect-rows skip to leave such rows out, or --suspect-rows take to \
                      import them as jobs; nothing was stored";

/// A database into which files are imported.
struct Importer(tempfile::TempDir);

/// The outcome of one import.
#[derive(Debug)]
struct Imported {
    /// The arguments of the stored jobs, in order.
    arguments: Vec<String>,
    stderr: String,
    status: Option<i32>,
}

impl Importer {
    fn new() -> Self {
        Self(database())
    }

    fn import(&self, name: &str, content: impl AsRef<[u8]>, flags: &[&str]) -> Imported {
        let temp = self.0.path();
        let db = rusqlite::Connection::open(temp.join("meshwork.db")).unwrap();
        let last: i64 =
            db.query_row("SELECT coalesce(max(seq), 0) FROM jobs", [], |row| row.get(0)).unwrap();
        fs::write(temp.join(name), content).unwrap();
        let (_, stderr, status) = run(temp, &[&["enqueue", "--from", name], flags].concat());
        let mut new = db.prepare("SELECT arguments FROM jobs WHERE seq > ?1 ORDER BY seq").unwrap();
        let arguments = new.query_map([last], |row| row.get(0)).unwrap();
        Imported { arguments: arguments.map(Result::unwrap).collect(), stderr, status }
    }

    #[track_caller]
    fn assert_stores(&self, name: &str, content: impl AsRef<[u8]>, expected: &[&str]) {
        let it = self.import(name, &content, &["a"]);
        let content = String::from_utf8_lossy(content.as_ref());
        assert_eq!(it.arguments, expected, "{content:?}: {}", it.stderr);
        assert_eq!(it.status, Some(0), "{content:?}: {}", it.stderr);
    }
}

fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes).collect()
}

/// Returns `text` in each supported combination of encoding and line ends that programs commonly write.
fn encodings(text: &str) -> [Vec<u8>; 6] {
    let windows = format!("\u{feff}{}\r\n\r\n", text.replace('\n', "\r\n"));
    [
        text.into(),
        text.trim_end().into(),
        text.replace('\n', "\r").into(),
        utf16(&windows, u16::to_le_bytes),
        utf16(&windows, u16::to_be_bytes),
        windows.into(),
    ]
}

#[test]
fn every_form_of_json_gives_the_same_jobs() {
    let arguments = [r#"{"a":[{"b":1.5},{}],"c":"Zoë 🦀"}"#, r#"["} \" ]","\\"," "]"#, "7"];
    let jobs =
        arguments.map(|it| json!({ "arguments": serde_json::from_str::<Value>(it).unwrap() }));
    let pretty: String = jobs.iter().map(|job| format!("{job:#}\n")).collect();
    let importer = Importer::new();
    for text in [to_lines(&jobs), format!("{:#}\n", json!(jobs))] {
        for bytes in encodings(&text) {
            importer.assert_stores("in", bytes, &arguments);
        }
    }
    for text in [
        pretty.lines().map(|line| format!("{}\n", line.trim_start())).collect(),
        pretty,
        json!(jobs).to_string(),
        format!("\n [\n{},\n{},\n{}\n]", jobs[0], jobs[1], jobs[2]),
        format!("[{}]\n[]\n[{}, {}]", jobs[0], jobs[1], jobs[2]),
        format!("{},\n{:#}\n\u{feff}{}", jobs[0], jobs[1], jobs[2]),
    ] {
        importer.assert_stores("misnamed.csv", text, &arguments);
    }
    for empty in ["", " \n\n", "[]", "\u{feff}"] {
        importer.assert_stores("in", empty, &[]);
    }
}

#[test]
fn every_form_of_csv_gives_the_same_jobs() {
    let arguments = [
        r#"{"name":"Zoë","note":"a;b,\n\"c\"","zip":"007"}"#,
        r#"{"name":"Al","note":"","zip":"1.5"}"#,
    ];
    let table = |delimiter: &str| {
        "name^note^zip\nZoë^\"a;b,\n\"\"c\"\"\"^007\nAl^^1.5\n".replace('^', delimiter)
    };
    let importer = Importer::new();
    let line_ends = [r"\n", r"\n", r"\r", r"\r\n", r"\r\n", r"\r\n"];
    for (bytes, line_end) in encodings(&table(",")).into_iter().zip(line_ends) {
        importer.assert_stores(
            "in",
            bytes,
            &[&arguments[0].replace(r"\n", line_end), arguments[1]],
        );
    }
    for text in [
        table(";"),
        table("\t"),
        table("|"),
        format!("sep=;\n{}", table(";")),
        format!("Customers,,\n,,\n{},,\n \n", table(",")),
        format!("Customers\n\n{}", table(";")),
        format!("# exported today\n{}", table("\t")),
        format!("# exported Monday, by Bob, Sales\n#\n# a;b\n{}", table(",")),
        format!("Customers\n\n# Monday, March, 2030\n{}", table(",")),
        format!("Customers, March\n\n{}", table(";")),
        table(",").replace("zip\n", "zip\n\n").replace("007\n", "007\n\n"),
        table(",").replace("zip\n", " \"zip\" ,\n").replace("007\n", " 007 ,\n"),
        table(",").replace("Al", "\u{feff}name,note,zip\nAl"),
    ] {
        importer.assert_stores("in", text, &arguments);
    }
    importer.assert_stores("in", "a;b, net\nx;1,5\n", &[r#"{"a":"x","b, net":"1,5"}"#]);
    importer.assert_stores(
        "in.CSV",
        "tags\na;b\nc;d\n",
        &[r#"{"tags":"a;b"}"#, r#"{"tags":"c;d"}"#],
    );
    importer.assert_stores("in.csv", "a,b\n", &[]);
    importer.assert_stores("in.csv", "# Monday, Bob\nname\nAl\n", &[r#"{"name":"Al"}"#]);
    importer.assert_stores("in", "#,name\n1,Al\n", &[r##"{"#":"1","name":"Al"}"##]);
    let flags = ["a", "--format", "csv", "--encoding", "windows-1252"];
    assert_eq!(importer.import("in", b"2030\n\x80 5\n", &flags).arguments, [r#"{"2030":"€ 5"}"#]);
}

#[test]
fn quoted_csv_values_are_unchanged() {
    let parts = ["", "a", " ", "\t", "\r", "\n", "\"", ",", ";", "\u{feff}", "é"];
    let pairs = parts.iter().flat_map(|a| parts.map(|b| format!("{a}{b}")));
    let mut values: Vec<String> = pairs.flat_map(|it| [format!("x{it}y"), it]).collect();
    // These values span the reader's buffer boundaries, and come after the lines used for format
    // detection.
    values.extend((0..4).map(|n| "x".repeat(n) + &"\r\n".repeat(120_000)));
    let expected: Vec<_> =
        values.iter().map(|it| json!({ "a": it, "b": it }).to_string()).collect();
    let importer = Importer::new();
    for (delimiter, line_end) in [(",", "\r\n"), (" ; ", "\n"), ("\t", "\r")] {
        let row = |value: &String| {
            let quoted = format!("\"{}\"", value.replace('"', "\"\""));
            format!("{quoted}{delimiter}{quoted}{delimiter}x{line_end}")
        };
        let rows: String = values.iter().map(row).collect();
        let text = format!("a{delimiter}b{delimiter}c{line_end}{rows}");
        let it = importer.import("in.csv", text, &["a"]);
        assert_eq!((it.arguments.len(), it.status), (values.len(), Some(0)), "{}", it.stderr);
        for (found, expected) in it.arguments.iter().zip(&expected) {
            assert!(
                found.replace(r#","c":"x""#, "") == *expected,
                "{found:.99} for {expected:.99}"
            );
        }
    }
    importer.assert_stores("in", "a,b\n1, \"big\" TV\n", &[r#"{"a":"1","b":"\"big\" TV"}"#]);
    let blanks = [r#"{"a":" ","b":"\t"}"#, r#"{"a":" a ","b":"b\n"}"#];
    importer.assert_stores("in", "a,b\n\" \",\"\t\"\n\" a \",\"b\n\"\n", &blanks);
}

#[test]
fn unmatched_quote_after_a_space_or_in_a_comment_does_not_merge_csv_rows() {
    let importer = Importer::new();
    let dittos = [r#"{"a":"x","b":"\"","c":"2"}"#, r#"{"a":"y","b":"\"","c":"3"}"#];
    for end in ["\n", "\r\n", "\r"] {
        importer.assert_stores("in", ["a, b, c", "x, \", 2", "y, \", 3"].join(end), &dittos);
    }
    for comment in ["# columns: id, \"name", "# columns: id,\"name"] {
        let it = importer.import("in.csv", format!("{comment}\nid,name\n1,Al\n"), &["a"]);
        assert_eq!(it.arguments, [r#"{"id":"1","name":"Al"}"#], "{it:?}");
    }
}

#[test]
fn csv_rows_that_look_like_totals_or_units_stop_the_import_unless_taken_or_skipped() {
    let importer = Importer::new();
    for (text, expected) in [
        ("item,price\npen,2\nink,3\nTotal,5\n", &[(4, "totals")][..]),
        (
            "id,item,price\n1,pen,2\n,North total,2\n2,ink,3\n\n,GRAND TOTAL:,5\n",
            &[(3, "totals"), (6, "totals")],
        ),
        ("item,price\npen,2\nTotal (1 item),\n", &[(3, "totals")]),
        ("item;price\npen;1.000,50 €\nink;2,25 €\n;1.002,75 €\n", &[(4, "totals")]),
        ("item,n\npen,2\nink,3\ncap,4\nYhteensä,9\n", &[(5, "totals")]),
        ("name,area,share\n,m2,%\nhall,30,n/a\nden,12.5,7\n", &[(2, "units")]),
        ("t,mass\ns,kg\n1,4\n2,6\nall,10\n", &[(2, "units"), (5, "totals")]),
        ("name,unit,n\nAl,EUR,10\nBo,EUR,25\nTotal,EUR,35\n", &[(4, "totals")]),
        ("item,n\nA,10 EUR\nB,25 EUR\nTotal,35 EUR\n", &[(4, "totals")]),
        (
            "area,name,n\nN,Al,1\nN,Bo,5\nN,Subtotal,6\nS,Cy,7\nS,Subtotal,7\nW,Di,2\n",
            &[(4, "totals"), (6, "totals")],
        ),
        ("name,n\nA,10\nB,25\nC,3\n,38\nExported today,\n", &[(5, "totals")]),
        ("sample,c\n,mol/L\nA,1.2e-3\nB,3.4e-3\nC,<LOD\nD,5\n", &[(2, "units")]),
        ("t,ratio,temp\ns,1,degC\n1,0.2,1.2\n2,0.3,3.4\n5,0.1,4.4\n", &[(2, "units")]),
        ("file,width,height\n,-,-\na,100,75\nb,640,480\n", &[(2, "units")]),
        ("file,width,height\nc,-,-\na,100,75\nb,640,480\n", &[]),
        ("id,film\n1,Total Recall\n2,Up\n3,Heat\n", &[]),
        ("name,city,age\nAl,Rome,n/a\nTotal,Paris,3\nBo,,0\n", &[]),
        ("id,zip\n1,EC1A\n2,10115\n3,75001\n", &[]),
    ] {
        let import = |flags: &[&str]| importer.import("in.csv", text, &[&["a"], flags].concat());
        let lines = text.lines().zip(1..).skip(1).filter(|(row, _)| !row.is_empty());
        let lines: Vec<u32> = lines.map(|(_, line)| line).collect();
        let taken = import(&["--suspect-rows", "take"]);
        let outcome = (taken.arguments.len(), &*taken.stderr, taken.status);
        assert_eq!(outcome, (lines.len(), "", Some(0)), "{text:?}");

        let named = expected.iter().map(|(n, kind)| format!("line {n} looks like a row of {kind}"));
        let named: Vec<_> = named.collect();
        let is_job = |line: &u32| expected.iter().all(|(n, _)| n != line);
        let jobs = taken.arguments.into_iter().zip(lines).filter(|(_, line)| is_job(line));
        let jobs: Vec<_> = jobs.map(|(job, _)| job).collect();
        let skipped = import(&["--suspect-rows", "skip"]);
        assert_eq!((&skipped.arguments, skipped.status), (&jobs, Some(0)), "{text:?}");
        let notes: String =
            named.iter().map(|it| format!("note: {it}, and is left out\n")).collect();
        assert_eq!(skipped.stderr, notes, "{text:?}");

        let Imported { arguments, stderr, status } = import(&[]);
        let error = format!("error: --from: {}; {REMEDY}\n", named.join(", "));
        let outcome = if named.is_empty() {
            (jobs, String::new(), Some(0))
        } else {
            (vec![], error, Some(1))
        };
        assert_eq!((arguments, stderr, status), outcome, "{text:?}");
    }
}

#[test]
fn error_names_the_first_suspect_rows_and_skipping_names_them_all() {
    let importer = Importer::new();
    // The table is longer than a batch.
    let text = format!("a,n\n,kg\n{}", format!("{}Subtotal,50\n", "x,1\n".repeat(50)).repeat(25));
    let it = importer.import("in.csv", &text, &["a"]);
    assert_eq!((it.arguments.len(), it.stderr.matches("looks like").count()), (0, 10), "{it:?}");
    assert!(it.stderr.contains("--from: line 2 looks like a row of units, line 53 "), "{it:?}");
    assert!(it.stderr.ends_with(&format!("for 26 rows in all; {REMEDY}\n")), "{it:?}");
    let it = importer.import("in.csv", &text, &["a", "--suspect-rows", "skip"]);
    assert_eq!(it.arguments, [r#"{"a":"x","n":"1"}"#; 1_250]);
    assert_eq!((it.stderr.lines().count(), it.status), (26, Some(0)), "{}", it.stderr);
}

#[test]
fn declared_encoding_applies_unless_there_is_a_byte_order_mark() {
    let importer = Importer::new();
    for text in ["{\"arguments\":{\"a\":\"é\",\"b\":\"🦀\"}}\n", "a,b\né,🦀\n"] {
        let marked = format!("\u{feff}{text}");
        for (bytes, encoding) in [
            (text.into(), "utf-8"),
            (utf16(text, u16::to_le_bytes), "utf-16le"),
            (utf16(text, u16::to_be_bytes), "utf-16be"),
            (utf16(&marked, u16::to_be_bytes), "utf-8"),
            (marked.into(), "windows-1252"),
        ] {
            let it = importer.import("in", bytes, &["a", "--encoding", encoding]);
            assert_eq!(it.arguments, [r#"{"a":"é","b":"🦀"}"#], "{encoding}: {it:?}");
        }
    }
}

#[test]
fn invalid_bytes_are_never_stored_as_replacement_characters() {
    let importer = Importer::new();
    for (text, stored) in [
        ("a,b\n1,2\n3,x^y\n4,5\n", &[][..]),
        ("[\n{},\n{\"arguments\":\"x^y\"}\n]\n", &[]),
        ("{\"arguments\":1}\n\n{\"arguments\":\"x^y\"}\n{\"arguments\":2}\n", &["1", "2"]),
    ] {
        let (before, after) = text.split_once('^').unwrap();
        let around = |invalid: &[u8]| [before.as_bytes(), invalid, after.as_bytes()].concat();
        let wide = |text| utf16(text, u16::to_le_bytes);
        let lone_surrogate = [vec![0xff, 0xfe], wide(before), vec![0, 0xd8], wide(after)].concat();
        for (bytes, flags) in [
            (around(b"\xe9"), &["a"][..]),
            (around(b"\xe9"), &["a", "--encoding", "utf-8"]),
            (around(b"\xff"), &["a", "--encoding", "shift_jis"]),
            ([b"\xef\xbb\xbf", &around(b"\xe9")[..]].concat(), &["a"]),
            (lone_surrogate, &["a"]),
            (around("\u{fffd}".as_bytes()), &["a"]),
        ] {
            let it = importer.import("in", bytes, flags);
            assert_eq!(it.arguments, stored, "{text:?} {flags:?}: {it:?}");
            assert_eq!((it.stderr.lines().count(), it.status), (1, Some(1)), "{it:?}");
            assert!(it.stderr.contains("line 3: the text is not valid Unicode"), "{it:?}");
            assert!(it.stderr.contains("--encoding"), "{it:?}");
        }
    }
    let cut = utf16("\u{feff}a,b\n1,23", u16::to_le_bytes);
    let it = importer.import("in", &cut[..cut.len() - 1], &["a"]);
    assert!(it.stderr.contains("line 2: the text is not valid Unicode"), "{it:?}");
    importer.assert_stores("in", r#"{"arguments":"\ufffd"}"#, &[r#""\ufffd""#]);
}

#[test]
fn every_line_end_counts_as_one_line() {
    let importer = Importer::new();
    // The decoder's first read returns three bytes, so it ends within the first CRLF.
    let lines = ["{}", "", "{", "}", &"x".repeat(3 << 20), "x", "{}"];
    for end in ["\n", "\r\n", "\r"] {
        let it = importer.import("in", lines.join(end), &["a"]);
        let skipped: Vec<_> = it.stderr.lines().map(|it| it.split(':').next().unwrap()).collect();
        assert_eq!((it.arguments.len(), skipped), (3, vec!["line 5", "line 6"]), "{end:?}");
    }
}

#[test]
fn line_with_own_traceparent_does_not_inherit_tracestate() {
    let (importer, parent) = (Importer::new(), |n| format!("00-{n:032}-{n:016}-01"));
    let lines = format!("{{\"handler\": \"a\"}}\n{{\"traceparent\": \"{}\"}}\n", parent(2));
    let it = importer.import(
        "in.jsonl",
        lines,
        &["a", "--traceparent", &parent(1), "--tracestate", "v=1"],
    );
    assert_eq!(it.arguments.len(), 2, "{it:?}");
    let (listed, ..) = run(importer.0.path(), &["jobs", "--json"]);
    let with_state: Vec<_> = listed.lines().filter(|line| line.contains("v=1")).collect();
    assert_matches!(with_state[..], [line] if line.contains(&parent(1)), "{listed}");
}

#[test]
fn json_within_a_csv_cell_is_text() {
    let importer = Importer::new();
    for body in ["see\n{}\nend", "\n{\n\"a\": 1\n}", "\"x\"\n\n{}\n[\n"] {
        let text = format!("name,body\n5\" disk,\"{}\"\nb,c\n", body.replace('"', "\"\""));
        let first = format!(r#"{{"name":"5\" disk","body":{}}}"#, json!(body));
        importer.assert_stores("in", text, &[&first, r#"{"name":"b","body":"c"}"#]);
    }
}

#[test]
fn a_csv_file_with_an_ambiguous_header_is_refused() {
    let importer = Importer::new();
    for (text, lower) in [
        ("Orders, March\n\nfile,width\na.png,100\n", 3),
        ("Orders, March\n,\nfile,width\n", 3),
        ("Orders\n\nfile\na.png\n", 3),
        ("Orders\nMarch\n\nfile;width\na.png;100\n", 4),
        ("name\nAlice\nBob\n\nSmith; John\nDoe; Jane\n", 5),
    ] {
        let it = importer.import("in.csv", text, &["a"]);
        assert_eq!((it.arguments.len(), it.status), (0, Some(1)), "{text:?}: {it:?}");
        assert!(it.stderr.contains(&format!("could be line 1 or line {lower};")), "{it:?}");
    }
    let it = importer.import("in.csv", "name\nAlice\nBob\nSmith; John\nDoe; Jane\n", &["a"]);
    assert_eq!((it.arguments.len(), it.status), (4, Some(0)), "{it:?}");
}

#[test]
fn import_accepts_a_multiline_object_after_invalid_lines() {
    let text = format!("{{'a'}}\n{{'b'}}\n{:#}", json!({ "arguments": vec![0; 200] }));
    let it = Importer::new().import("in", text, &["a"]);
    assert_eq!((it.arguments.len(), it.stderr.lines().count()), (1, 2), "{it:?}");
}

#[test]
fn unsupported_input_is_reported_once_and_stores_nothing() {
    let importer = Importer::new();
    let (letter, rows) = ("Dear database,\n".repeat(300), "1,2\n".repeat(1_500));
    let (late, endless) =
        (format!("a,b\n{rows}3\n"), format!("a,b\n1,\"{}", "x\n".repeat(2 << 20)));
    let (python, script) = ("{'arguments': 1}\n".repeat(300), "{\n  arguments: 1\n}\n".repeat(300));
    let unknown = "the input is not JSON objects, a JSON array, or CSV";
    for (content, error) in [
        (letter.as_bytes(), unknown),
        (b"- handler: a\n  arguments: 1\n", unknown),
        (b"a.png\nb.png\n", unknown),
        (python.as_bytes(), "the input is not JSON: the object on line 1"),
        (script.as_bytes(), "the input is not JSON: the object on line 1"),
        (b"\n{\"arguments\": True}\n{\"arguments\": None}", "not JSON: the object on line 2"),
        (b"// jobs\n[\n{},\n{}\n]\n", "other text precedes the JSON array"),
        (b"```csv\na,b\n1,2\n```\n", "Markdown code fence"),
        (b"\x1f\x8b\x08\0", "unpack a compressed file"),
        (b"PK\x03\x04\x14\0", "save a workbook as CSV"),
        (b"\xff\xfe\0\0{\0\0\0", "convert UTF-32"),
        (&utf16("{}\n{}\n", u16::to_le_bytes), "--encoding utf-16le"),
        (&utf16("\na,b\n1,2\n", u16::to_le_bytes), "--encoding utf-16le"),
        (&utf16("[{}]", u16::to_be_bytes), "--encoding utf-16le"),
        (b"[\n{},\n{}\n", "invalid JSON array: EOF while parsing a list"),
        (b"[\n{}\n{}\n]", "invalid JSON array: expected `,` or `]` at line 3"),
        (b"[{}] x", "invalid JSON array"),
        (b"[1, 2]", "expected objects"),
        (b"[\n{\"arguments\":\"\xe9\"}]", "line 2: the text is not valid Unicode"),
        (b"[\r\r\n{\"arguments\":\r\"\xe9\"}]", "line 4: the text is not valid Unicode"),
        (late.as_bytes(), "line 1502: the number of values is 1, but the header on line 1 names 2"),
        (b"a,b\n1,2\n\n1,2,3\n", "line 4: the number of values is 3"),
        (b"a,b\n1,2\n3,\"4\n5,6\n", "line 3: a double quote is not closed"),
        (b"a,b\r1,\"x\r\ny\"\r3,\"the 27\" screen\"\r", "line 4: text follows the closing quote"),
        (b"a\tb\n\"Al\" Smith\t2\n", "line 2: text follows the closing quote"),
        (b"a,b\n1,2\n3,\xe9\n", "line 3: the text is not valid Unicode"),
        (b"a,a\n1,2\n", "names the column \"a\" twice"),
        (b"a,,b\n1,2,3\n", "line 2: column 2 has no name"),
        (b"a.png,100\nb.png,200\n", "CSV needs a header row"),
    ] {
        let Imported { arguments, stderr, status } = importer.import("in", content, &["a"]);
        assert_eq!((arguments.len(), stderr.lines().count(), status), (0, 1, Some(1)), "{stderr}");
        assert!(stderr.contains(error) && stderr.ends_with("; nothing was stored\n"), "{stderr}");
    }
    assert!(importer.import("in.csv", endless, &["a"]).stderr.contains("line 2: the row exceeds"));
    assert!(importer.import("in", "a,b\n1,2\n", &[]).stderr.contains("rows need a handler"));
}

#[test]
fn import_skips_only_the_invalid_job_wherever_it_is_in_the_file() {
    let importer = Importer::new();
    let invalid: [&[u8]; 12] = [
        b"a,\"cut",
        b"{'arguments': 1}",
        b"{\n  \"arguments\": 1,",
        b"{\n  \"arguments\": {\n    \"a\": [1],",
        b"a, b",
        b"[INFO] done",
        b"{\"arguments\":",
        b"{\"after\":[",
        b"{\"arguments\":\"cut",
        b"{\"arguments\":\"\xe9\"}",
        b"{\n  \"arguments\": [\n    {}\n  \n}",
        b"{\n  \"priority\": \"high\"\n}",
    ];
    for text in invalid {
        for at in 0..3 {
            let mut lines = vec![&b"{\"arguments\":1}"[..], b"{\"arguments\":2}"];
            lines.insert(at, text);
            let it = importer.import("in", lines.join(&b'\n'), &["a"]);
            assert_eq!(it.arguments, ["1", "2"], "{it:?}");
            assert_eq!((it.stderr.lines().count(), it.status), (1, Some(1)), "{it:?}");
            assert!(it.stderr.starts_with(&format!("line {}: ", at + 1)), "{it:?}");
        }
    }
    let it = importer.import("in", "[{},\n{\n\"priority\": \"high\"}, {}]", &["a"]);
    assert_eq!((it.arguments.len(), it.status), (2, Some(1)));
    assert!(it.stderr.starts_with("item 2 (line 2): invalid type"), "{it:?}");
}

#[test]
fn an_import_does_not_depend_on_the_order_of_its_lines() {
    import_dependencies(&[]);
}

#[test]
fn reversed_dependency_chain_is_stored_completely_or_not_at_all() {
    let importer = Importer::new();
    let mut chain: Vec<_> = (1..=2_100).rev().map(|n| job(n, &[n - 1])).collect();
    let it = importer.import("in", to_lines(&chain), &["a"]);
    assert_eq!((it.arguments.len(), it.stderr.lines().count()), (0, 101));
    assert!(it.stderr.ends_with("because of a missing prerequisite: 2000\n"), "{}", it.stderr);
    chain.push(job(0, &[]));
    assert_eq!(importer.import("in", to_lines(&chain), &["a"]).arguments.len(), 2_101);
    assert_eq!(ids(importer.0.path(), &["--status", "due,cancelled"]), [id(0)]);
}

#[test]
fn reimported_job_counts_as_a_duplicate_even_if_its_prerequisite_is_missing() {
    let importer = Importer::new();
    let temp = importer.0.path();
    run_ok(temp, &["enqueue", "a", "--id", &id(2)]);
    fs::write(temp.join("in"), to_lines(&[job(2, &[9])])).unwrap();
    assert_eq!(run_ok(temp, &["enqueue", "a", "--from", "in"]), "stored: 0, duplicates: 1\n");
}

#[test]
fn interrupted_import_reports_skipped_jobs_and_where_to_resume() {
    let temp = database();
    let mut import = meshwork(temp.path(), &["enqueue", "a", "--from", "-"]);
    import.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut import = import.spawn().unwrap();
    let mut stdin = import.stdin.take().unwrap();
    // A job is stored as soon as it has arrived, even if it is pretty-printed and encoded in
    // UTF-16.
    let text = format!("\u{feff}{{}}\n{}\n{{\n}}\n{{\n", job(1, &[2]));
    stdin.write_all(&utf16(&text, u16::to_le_bytes)).unwrap();
    while ids(temp.path(), &[]).len() < 2 {}
    kill_process(Pid::from_child(&import), Signal::INT).unwrap();
    let (stdout, stderr, status) = decode_output(&import.wait_with_output().unwrap());
    assert_eq!((&*stdout, status), ("stored: 2, skipped: 1\n", Some(130)));
    let held = "line 2: after: the import stopped while this job was held back";
    assert_eq!(stderr, format!("{held}\nerror: interrupted; resume after line 4\n"));
}

#[test]
fn interrupted_import_reports_a_dependent_job_that_was_being_stored() {
    let temp = database();
    let db = rusqlite::Connection::open(temp.path().join("meshwork.db")).unwrap();
    let full = "CREATE TRIGGER full BEFORE INSERT ON jobs WHEN new.arguments = '\"held\"'
                BEGIN SELECT RAISE(ABORT, 'no disk'); END";
    db.execute_batch(full).unwrap();
    let mut import = meshwork(temp.path(), &["enqueue", "a", "--from", "-"]);
    import.env("RUST_LOG", "off").stdin(Stdio::piped()).stdout(Stdio::null());
    let mut import = import.stderr(Stdio::piped()).spawn().unwrap();
    let (mut stdin, mut held) = (import.stdin.take().unwrap(), job(1, &[2]));
    held["arguments"] = "held".into();
    stdin.write_all(to_lines(&[held, job(3, &[])]).as_bytes()).unwrap();
    while ids(temp.path(), &[]).is_empty() {}
    stdin.write_all(to_lines(&[job(2, &[])]).as_bytes()).unwrap();
    let (mut stderr, mut text) = (BufReader::new(import.stderr.take().unwrap()), String::new());
    stderr.read_line(&mut text).unwrap();
    kill_process(Pid::from_child(&import), Signal::INT).unwrap();
    stderr.read_to_string(&mut text).unwrap();
    assert_eq!(import.wait().unwrap().code(), Some(130));
    assert!(text.contains("\nline 1: the import stopped while storing this job"), "{text}");
    assert!(text.contains("resume after line 2; lines 3 to 3 may"), "{text}");
}
