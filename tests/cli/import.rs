//! Tests the formats and the dependency rules of `meshwork enqueue --from`.

use std::fs;
use std::io::Write;
use std::process::Stdio;

use meshwork_test_support::cli::import::{id, import_dependencies, job, to_lines};
use meshwork_test_support::cli::jobs::{database, ids, meshwork, run, said, tell};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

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

/// Returns `text` in each supported combination of encoding and line ends that programs commonly write.
fn encodings(text: &str) -> [Vec<u8>; 8] {
    let utf16 =
        |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
    let windows = format!("\u{feff}{}\r\n\r\n", text.replace('\n', "\r\n"));
    [
        text.into(),
        text.trim_end().into(),
        text.replace('\n', "\r").into(),
        utf16(&windows, u16::to_le_bytes),
        utf16(&windows, u16::to_be_bytes),
        utf16(text, u16::to_le_bytes),
        utf16(text, u16::to_be_bytes),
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
    for bytes in encodings(&table(",")) {
        importer.assert_stores("in", bytes, &arguments);
    }
    for text in [
        table(";"),
        table("\t"),
        table("|"),
        format!("sep=;\n{}", table(";")),
        format!("Customers,,\n,,\n{},,\n \n", table(",")),
        format!("Customers\n\n{}", table(";")),
        format!("# exported today\n{}", table("\t")),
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
    let flags = ["a", "--format", "csv", "--encoding", "windows-1252"];
    assert_eq!(importer.import("in", b"2030\n\x80 5\n", &flags).arguments, [r#"{"2030":"€ 5"}"#]);
}

#[test]
fn other_input_is_named_once_and_stores_nothing() {
    let importer = Importer::new();
    let (letter, rows) = ("Dear database,\n".repeat(300), "1,2\n".repeat(1_500));
    let (late, endless) =
        (format!("a,b\n{rows}3\n"), format!("a,b\n1,\"{}", "x\n".repeat(2 << 20)));
    let unknown = "the input is not JSON objects, a JSON array, or CSV";
    for (content, error) in [
        (letter.as_bytes(), unknown),
        (b"- handler: a\n  arguments: 1\n", unknown),
        (b"a.png\nb.png\n", unknown),
        (b"// jobs\n[\n{},\n{}\n]\n", "other text precedes the JSON array"),
        (b"```csv\na,b\n1,2\n```\n", "Markdown code fence"),
        (b"\x1f\x8b\x08\0", "compressed with gzip"),
        (b"PK\x03\x04", "save it as CSV"),
        (b"\xff\xfe\0\0{\0\0\0", "UTF-32"),
        (b"[\n{},\n{}\n", "invalid JSON array: EOF while parsing a list"),
        (b"[\n{}\n{}\n]", "invalid JSON array: expected `,` or `]` at line 3"),
        (b"[{}] x", "invalid JSON array"),
        (b"[1, 2]", "expected objects"),
        (b"[\n{\"arguments\":\"\xe9\"}]", "line 2: the text is not valid Unicode"),
        (late.as_bytes(), "line 1502: the number of values is 1, but the header on line 1 names 2"),
        (b"a,b\n1,2\n\n1,2,3\n", "line 4: the number of values is 3"),
        (b"a,b\n1,2\n3,\"4\n5,6\n", "line 3: a double quote is not closed"),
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
fn an_invalid_job_is_skipped_alone_wherever_it_is() {
    let importer = Importer::new();
    let invalid: [&[u8]; 8] = [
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
fn a_long_chain_in_reverse_is_stored_whole_or_not_at_all() {
    let importer = Importer::new();
    let mut chain: Vec<_> = (1..=2_100).rev().map(|n| job(n, &[n - 1])).collect();
    let it = importer.import("in", to_lines(&chain), &["a"]);
    assert_eq!((it.arguments.len(), it.stderr.lines().count()), (0, 101));
    assert!(it.stderr.ends_with("because of a missing prerequisite: 2000\n"), "{}", it.stderr);
    chain.push(job(0, &[]));
    assert_eq!(importer.import("in", to_lines(&chain), &["a"]).arguments.len(), 2_101);
    assert_eq!(ids(importer.0.path(), &["--state", "queued,cancelled"]), [id(0)]);
}

#[test]
fn a_stored_job_is_a_duplicate_even_if_its_prerequisite_is_missing() {
    let importer = Importer::new();
    let temp = importer.0.path();
    tell(temp, &["enqueue", "a", "--id", &id(2)]);
    fs::write(temp.join("in"), to_lines(&[job(2, &[9])])).unwrap();
    assert_eq!(tell(temp, &["enqueue", "a", "--from", "in"]), "stored: 0, duplicates: 1\n");
}

#[test]
fn an_interrupted_import_resumes_before_the_first_held_job() {
    let temp = database();
    let mut import = meshwork(temp.path(), &["enqueue", "a", "--from", "-"]);
    import.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut import = import.spawn().unwrap();
    let mut stdin = import.stdin.take().unwrap();
    // A pretty-printed job in UTF-16 is stored as soon as it has arrived, too.
    let text = format!("{{}}\n{}\n{{\n}}\n{{\n", job(1, &[2]));
    stdin.write_all(&text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    while ids(temp.path(), &[]).len() < 2 {}
    kill_process(Pid::from_child(&import), Signal::INT).unwrap();
    let (stdout, stderr, status) = said(&import.wait_with_output().unwrap());
    assert_eq!((&*stdout, status), ("stored: 2\n", Some(130)));
    let resume = "resume after line 1; lines 2 to 4 may already be stored";
    assert_eq!(stderr, format!("error: interrupted; {resume}\n"));
}
