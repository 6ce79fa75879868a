//! Programs that the tests run, and the one way to run them: to their end, with what they said in the failure.

use std::io::{ErrorKind, Write};
use std::process::{Command, Output, Stdio};

/// What it said on stdout; a failure is a failure of the test.
pub fn run(program: &str, arguments: &[&str]) -> String {
    let output = try_run(program, arguments);
    assert!(
        output.status.success(),
        "{program} {arguments:?}: {}\n{}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The same where a failure is an answer.
pub fn try_run(program: &str, arguments: &[&str]) -> Output {
    let output = Command::new(program).args(arguments).output();
    output.unwrap_or_else(|error| panic!("{program}: {error}; it is in apt-packages.txt"))
}

/// Runs the command to its end, with this text on its stdin.
pub fn output_with_input(command: &mut Command, input: &str) -> Output {
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().expect("the program starts");
    let mut stdin = child.stdin.take().expect("a pipe");
    // A program that ends without reading closes the pipe under the writer.
    match stdin.write_all(input.as_bytes()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => panic!("stdin: {error}"),
        _ => drop(stdin),
    }
    child.wait_with_output().expect("the program ends")
}
