//! Handwritten ports of the Falco test cases that can't be expressed as data because they involve
//! multiple runs, output files or line-by-line comparisons.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use regex::Regex;
use serde_json::Value;

use super::Outcome;
use super::case::{Case, Suite};
use super::run::RunOutput;

type CaseResult = Result<(), Outcome>;

/// Runs the case if it is implemented here, and returns `None` otherwise.
pub(super) fn run(suite: &Suite, case: &Case) -> Option<Outcome> {
    let result = match case.test.as_str() {
        "TestFalco_Cmd_Version" => version(suite),
        "TestFalco_Cmd_Help" => help(suite),
        "TestFalco_Print_IgnoredEvents" => ignored_events(suite),
        "TestFalco_Print_Rules" => print_rules(suite),
        "TestFlaco_Rule_Info" => rule_info(suite),
        "TestFalco_Config_RuleMatchingWrongValue" => invalid_rule_matching(suite),
        "TestFalco_Miscs_StartupFail" => startup_failure(suite),
        "TestFalco_Miscs_HotReload" => hot_reload(suite),
        "TestFalco_Miscs_PrometheusMetricsNoDriver" => metrics(suite),
        "TestFalco_Legacy_StdoutOutputStrict" => text_lines(suite, case, |output| output.stdout),
        "TestFalco_Legacy_ProgramOutputStrict" => text_lines(suite, case, |output| output.stdout),
        "TestFalco_Legacy_StdoutOutputJsonStrict" => json_lines(suite),
        "TestFalco_Legacy_FileOutputStrict" => file_lines(suite),
        "TestFalco_Legacy_KubeDemo" => Err(Outcome::Skipped("Falco skips it as well".to_owned())),
        _ => return None,
    };
    Some(result.err().unwrap_or(Outcome::Passed))
}

fn ensure(condition: bool, message: impl Into<String>) -> CaseResult {
    if condition {
        Ok(())
    } else {
        Err(Outcome::Failed(message.into()))
    }
}

fn skipped(reason: String) -> Outcome {
    Outcome::Skipped(reason)
}

/// Checks that `--version` prints all the versions that Falco prints, in both text and JSON format.
fn version(suite: &Suite) -> CaseResult {
    let mut invocation = suite.default_invocation();
    invocation.arg("--version");
    let output = invocation.run();
    let number = r"\d+\.\d+\.\d+[^\s]*[^\n]*";
    let pattern = format!(
        r"Falco version:\s+{number}\s+Libs version:\s+{number}\s+Plugin API:\s+{number}\s+Engine:\s+{number}\s+Driver:\s+API version:\s+{number}\s+Schema version:\s+{number}\s+Default driver:\s+{number}\s*"
    );
    ensure(
        output.exit_code == Some(0) && Regex::new(&pattern).unwrap().is_match(&output.stdout),
        output.stdout,
    )?;

    invocation.set_option("json_output=true");
    let output = invocation.run();
    let keys = [
        "default_driver_version",
        "driver_api_version",
        "driver_schema_version",
        "engine_version",
        "falco_version",
        "libs_version",
        "plugin_api_version",
    ];
    ensure(
        output
            .json_objects()
            .iter()
            .any(|versions| keys.iter().all(|key| versions[key].is_string())),
        output.stdout,
    )
}

/// Checks that `-h` and `--help` list Falco's flags. This case always fails; see below.
fn help(suite: &Suite) -> CaseResult {
    let flags = [
        "-h",
        "--help",
        "-c",
        "--config-schema",
        "--rule-schema",
        "--disable-source",
        "--dry-run",
        "--enable-source",
        "-i",
        "-L",
        "-l",
        "--list",
        "--list-events",
        "--list-plugins",
        "-M",
        "--markdown",
        "-N",
        "-o",
        "--option",
        "--plugin-info",
        "-p",
        "--print",
        "-P",
        "--pidfile",
        "-r",
        "--support",
        "-U",
        "--unbuffered",
        "-V",
        "--validate",
        "-v",
        "--version",
        "--page-size",
    ];
    for flag in ["-h", "--help"] {
        let mut invocation = suite.default_invocation();
        invocation.arg(flag);
        let output = invocation.run();
        ensure(
            output.exit_code == Some(0),
            format!("exit code {:?}", output.exit_code),
        )?;
        for text in ["Usage:", "falco [OPTION...]"].iter().chain(&flags) {
            ensure(
                output.stdout.contains(text),
                format!("{flag} does not mention {text}"),
            )?;
        }
    }

    // Falco's test also expects `--gvisor-generate-config`. Falco 0.44 removed that flag and the
    // agent doesn't have it either, so the case must not count as passing.
    ensure(false, "--gvisor-generate-config was removed in Falco 0.44")
}

fn ignored_events(suite: &Suite) -> CaseResult {
    let mut invocation = suite.default_invocation();
    invocation.arg("-i");
    let output = invocation.run();
    ensure(
        output.exit_code == Some(0) && output.stdout.contains("Ignored syscall(s)"),
        output.stdout,
    )
}

/// Checks that `-L` fails on an invalid rule file and lists the rules in valid files.
fn print_rules(suite: &Suite) -> CaseResult {
    let list_rules = |names: &[&str]| {
        let mut invocation = suite.default_invocation();
        invocation.arg("-L");
        for name in names {
            invocation.arg("-r");
            invocation.arg(&suite.file(name).map_err(skipped)?.display().to_string());
        }
        Ok::<RunOutput, Outcome>(invocation.run())
    };

    let output = list_rules(&["rules.InvalidRuleOutput"])?;
    ensure(output.exit_code == Some(1), "-L accepted invalid rules")?;

    let output = list_rules(&[
        "rules.DetectConnectUsingIn",
        "rules.ListAppend",
        "rules.CatchallOrder",
    ])?;
    ensure(output.exit_code == Some(0), "-L failed on valid rules")?;
    for rule in [
        "Open From Cat",
        "Localhost connect",
        "open_dev_null",
        "dev_null",
    ] {
        ensure(
            output.stdout.contains(rule),
            format!("-L did not list {rule}"),
        )?;
    }

    // Falco's test has a third run that needs the `json` plugin, so the case counts as skipped. The
    // plugin was also missing when we ran the suite against Falco 0.44.1.
    Err(skipped(
        "needs the json plugin; the two runs without it pass".to_owned(),
    ))
}

fn rule_info(suite: &Suite) -> CaseResult {
    let describe_rule = |name: &str| {
        let mut invocation = suite.default_invocation();
        let rules = suite
            .file("rules.DisabledRuleUsingEnabledFlagOnly")
            .map_err(skipped)?;
        for argument in ["-r", &rules.display().to_string(), "-l", name] {
            invocation.arg(argument);
        }
        Ok::<RunOutput, Outcome>(invocation.run())
    };
    let output = describe_rule("open_from_cat")?;
    let pattern =
        r"Rule\s+Description\s+-+\s+-+\s+open_from_cat\s+A process named cat does an open";
    ensure(
        output.exit_code == Some(0) && Regex::new(pattern).unwrap().is_match(&output.stdout),
        output.stdout,
    )?;
    let output = describe_rule("invalid")?;
    ensure(
        output.exit_code != Some(0),
        "-l succeeded for a nonexistent rule",
    )
}

/// Checks that an invalid `rule_matching` value is rejected. The agent fails before it reads the
/// capture file, so the case works without that file.
fn invalid_rule_matching(suite: &Suite) -> CaseResult {
    let mut invocation = suite.default_invocation();
    invocation.config = suite
        .file("configs.RuleMatchingWrongValue")
        .map_err(skipped)?;
    invocation.arg("-r");
    invocation.arg(
        &suite
            .file("rules.ShadowingRules")
            .map_err(skipped)?
            .display()
            .to_string(),
    );
    let output = invocation.run();
    ensure(
        output.exit_code == Some(1) && output.stderr.contains("Unknown rule matching strategy"),
        output.stderr,
    )
}

fn startup_failure(suite: &Suite) -> CaseResult {
    let mut invocation = suite.default_invocation();
    invocation.config = suite.file("configs.EmptyConfig").map_err(skipped)?;
    let output = invocation.run();
    let is_reported = output
        .stderr
        .contains("You must specify at least one rules file");
    ensure(output.exit_code == Some(1) && is_reported, output.stderr)
}

fn hot_reload(suite: &Suite) -> CaseResult {
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("falco.yaml");
    fs::write(&config, "watch_config_files: true\n").unwrap();
    let mut invocation = suite.default_invocation();
    invocation.config.clone_from(&config);
    let rules = suite.file("rules.SingleRule").map_err(skipped)?;
    for argument in ["-r", &rules.display().to_string(), "-M", "4"] {
        invocation.arg(argument);
    }
    invocation.set_option("engine.kind=nodriver");
    let output = std::thread::scope(|scope| {
        let agent = scope.spawn(|| invocation.run());
        std::thread::sleep(Duration::from_millis(1500));
        fs::write(&config, "watch_config_files: true\n  \n\n").unwrap();
        agent.join().unwrap()
    });
    ensure(
        output.exit_code == Some(0) && output.stderr.contains("SIGHUP received, restarting..."),
        output.stderr,
    )
}

/// Checks that the agent serves Falco's Prometheus metrics without a driver.
fn metrics(suite: &Suite) -> CaseResult {
    let port = tiercel_ports::free_address()
        .map_err(|error| skipped(error.to_string()))?
        .port();
    let mut invocation = suite.default_invocation();
    let rules = suite.file("rules.SingleRule").map_err(skipped)?;
    for argument in ["-r", &rules.display().to_string(), "-M", "3"] {
        invocation.arg(argument);
    }
    let port_option = format!("webserver.listen_port={port}");
    for option in [
        "engine.kind=nodriver",
        "metrics.enabled=true",
        "webserver.enabled=true",
        "webserver.prometheus_metrics_enabled=true",
        "webserver.listen_address=127.0.0.1",
        &port_option,
    ] {
        invocation.set_option(option);
    }

    // `-M 3` stops the agent after three seconds. Scrape the metrics halfway through.
    let (output, response) = std::thread::scope(|scope| {
        let agent = scope.spawn(|| invocation.run());
        std::thread::sleep(Duration::from_millis(1500));
        let response = get(port, "/metrics");
        (agent.join().unwrap(), response)
    });
    ensure(output.exit_code == Some(0), output.stderr)?;
    let response = response.map_err(|error| Outcome::Failed(error.to_string()))?;
    ensure(
        response.starts_with("HTTP/1.1 200 ") && response.contains("falcosecurity_"),
        response,
    )
}

fn get(port: u16, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    write!(
        stream,
        "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
    )?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

/// Before version 0.42, Falco evaluated each syscall on both entry and exit, and printed two lines.
const MISSING_ENTER_EVENTS: &str =
    "missing lines for syscall enter events, which Falco 0.44 doesn't print either";

fn text_lines(suite: &Suite, case: &Case, lines: impl Fn(RunOutput) -> String) -> CaseResult {
    let output = suite.invocation(case).map_err(skipped)?.run();
    ensure(output.exit_code == Some(0), output.stderr.clone())?;
    compare_lines(
        &lines(output),
        &read_expected_output(suite, "outputs.SingleRuleWithCatWriteText")?,
    )
}

fn file_lines(suite: &Suite) -> CaseResult {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("alerts.txt");
    let mut invocation = cat_write_invocation(suite, "configs.FileOutput", "rules.SingleRule")?;
    invocation.set_option("time_format_iso_8601=true");
    invocation.set_option(&format!("file_output.filename={}", path.display()));
    let output = invocation.run();
    ensure(output.exit_code == Some(0), output.stderr)?;
    compare_lines(
        &fs::read_to_string(&path).unwrap(),
        &read_expected_output(suite, "outputs.SingleRuleWithCatWriteText")?,
    )
}

/// Compares the timestamped output lines with `expected`. Fails on the first unexpected line, or
/// else if any expected line is missing.
fn compare_lines(output: &str, expected: &str) -> CaseResult {
    let actual: Vec<&str> = output
        .lines()
        .filter(|line| line.starts_with("20"))
        .collect();
    let unexpected = actual
        .iter()
        .find(|line| !expected.lines().any(|expected| expected == **line));
    ensure(
        unexpected.is_none(),
        format!("unexpected line {unexpected:?}"),
    )?;
    ensure(!actual.is_empty(), "no output lines")?;
    ensure(
        expected.lines().all(|line| actual.contains(&line)),
        MISSING_ENTER_EVENTS,
    )
}

fn json_lines(suite: &Suite) -> CaseResult {
    let mut invocation =
        cat_write_invocation(suite, "configs.StdoutOutput", "rules.SingleRuleWithTags")?;
    invocation.set_option("json_output=true");
    for option in [
        "time_format_iso_8601",
        "json_include_output_property",
        "json_include_tags_property",
    ] {
        invocation.set_option(&format!("{option}=true"));
    }
    invocation.set_env("FALCO_HOSTNAME", "test-falco-hostname");
    let actual = invocation.run().json_objects();
    let expected = read_expected_output(suite, "outputs.SingleRuleWithCatWriteJSON")?;
    let expected: Vec<Value> = expected
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let unexpected = actual.iter().find(|alert| !expected.contains(alert));
    ensure(
        unexpected.is_none(),
        format!("unexpected alert {unexpected:?}"),
    )?;
    ensure(!actual.is_empty(), "no alerts")?;
    ensure(actual.len() == expected.len(), MISSING_ENTER_EVENTS)
}

fn cat_write_invocation(
    suite: &Suite,
    config: &str,
    rules: &str,
) -> Result<super::run::Invocation, Outcome> {
    let mut invocation = suite.default_invocation();
    invocation.config = suite.file(config).map_err(skipped)?;
    invocation.arg("-r");
    invocation.arg(&suite.file(rules).map_err(skipped)?.display().to_string());
    invocation.set_option("engine.kind=replay");
    invocation.set_option(&format!(
        "engine.replay.capture_file={}",
        suite.capture("CatWrite").map_err(skipped)?.display()
    ));
    Ok(invocation)
}

fn read_expected_output(suite: &Suite, name: &str) -> Result<String, Outcome> {
    Ok(fs::read_to_string(suite.file(name).map_err(skipped)?).unwrap())
}
