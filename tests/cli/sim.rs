//! Tests the `meshwork sim` command.

use std::process::Stdio;

use meshwork_test_support::program;
use serde_json::Value;

/// Runs `meshwork sim`, and returns its exit status, stdout and stderr.
fn sim(args: &[&str]) -> (Option<i32>, String, String) {
    let mut command = program::meshwork();
    let output = command.arg("sim").args(args).env_remove("RUST_LOG").stdin(Stdio::null()).output();
    let output = output.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code(), text(output.stdout), text(output.stderr))
}

fn json(args: &[&str]) -> Value {
    let (status, out, err) = sim(&[args, &["--json"]].concat());
    assert_eq!((status, err.as_str()), (Some(0), ""));
    serde_json::from_str(&out).unwrap()
}

#[test]
fn sim_reports_statistics_and_is_reproducible_by_seed() {
    let args = ["--nodes", "20", "--runs", "2", "--loss", "0.05", "--partition", "0.5"];
    let mut figures = json(&args);
    let number = |name: &str| figures[name].as_f64().unwrap_or_else(|| panic!("{name}: {figures}"));
    assert!((0.1..10.0).contains(&number("full_membership_periods")));
    assert!((0.1..6.0).contains(&number("detect_first_periods_mean")));
    assert!(number("detect_first_periods_mean") < number("disseminate_periods_p99"));
    assert!(number("healed_periods") < 150.0);
    assert_eq!((number("false_positives"), number("false_positives_healthy")), (0.0, 0.0));
    assert!(number("bytes_per_node_per_s") > 20.0 * number("messages_per_node_per_s"));
    assert!(number("wall_s") > 0.0);
    if cfg!(target_os = "linux") {
        assert!(number("peak_mb") > 1.0);
    }
    let mut again = json(&args);
    for name in ["wall_s", "peak_mb"] {
        figures[name].take();
        again[name].take();
    }
    assert_eq!(figures, again);
    assert_ne!(
        json(&[&args[..], &["--seed", "7"]].concat())["joining_bytes_per_node"],
        again["joining_bytes_per_node"]
    );
}

#[test]
fn sim_prints_table_and_writes_svg() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("mesh.svg");
    let (status, out, err) = sim(&["--nodes", "5", "--runs", "1", "--svg", path.to_str().unwrap()]);
    assert_eq!((status, err.as_str()), (Some(0), ""), "no bar where nobody looks");
    for text in [
        "5 members",
        "500 ms",
        "full membership reached",
        "crash first suspected",
        "bytes sent per member",
    ] {
        assert!(out.contains(text), "{out}");
    }
    assert!(!out.contains("partition"), "none was asked for: {out}");
    let svg = std::fs::read_to_string(path).unwrap();
    assert!(svg.starts_with("<svg") && svg.trim_end().ends_with("</svg>"));
}

#[test]
fn invalid_sim_arguments_are_reported() {
    for (args, says) in [
        (&["--nodes", "1"][..], "2..=5000"),
        (&["--nodes", "5001"], "2..=5000"),
        (&["--loss", "5"], "expected a fraction from 0 to 0.9, such as 0.05 for 5%"),
        (&["--stalled", "-0.1"], "'--stalled <SHARE>'"),
        (&["--churn", "NaN"], "'--churn <SHARE>'"),
        (&["--runs", "0"], "'--runs <N>'"),
        (&["--period-ms", "9"], "'--period-ms <MS>'"),
    ] {
        let (status, _, err) = sim(args);
        assert_eq!(status, Some(2), "{args:?}");
        assert!(err.contains(says), "{args:?}: {err}");
    }
    let (status, out, err) =
        sim(&["--nodes", "2", "--runs", "1", "--svg", "/no/such/folder/x.svg"]);
    assert_eq!((status, out.as_str()), (Some(1), ""));
    assert!(err.starts_with("error: /no/such/folder/x.svg: "), "{err}");
}
