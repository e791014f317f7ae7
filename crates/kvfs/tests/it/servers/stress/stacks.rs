//! Prints the stacks of all threads after a failure.

use std::process::Command;

use harness::Servers;
use rustix::process::Signal;

use crate::stalling::StallingDir;

/// Leaves the servers paused. Errors are ignored, because the test has failed already.
pub fn print(servers: &Servers, mounts: &[StallingDir]) {
    // A debugger cannot attach while a thread waits for a disk. In a paused process, that thread
    // stops as soon as its call returns.
    for process in servers.iter().flat_map(|machine| &machine.process) {
        process.signal(Signal::STOP).ok();
    }
    for mount in mounts {
        mount.resume().ok();
    }

    for machine in servers.iter() {
        let Some(process) = &machine.process else {
            continue;
        };
        let output = Command::new("timeout")
            .args(["120", "gdb", "-batch", "-nx"])
            .args(["-iex", "set debuginfod enabled off"])
            .args(["-ex", "thread apply all backtrace 40"])
            .args(["-p", &process.id().to_string()])
            .output();
        let text = match output {
            Ok(output) => String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into(),
            Err(error) => error.to_string(),
        };
        println!("the stacks of {}:\n{text}", machine.name());
    }
}
