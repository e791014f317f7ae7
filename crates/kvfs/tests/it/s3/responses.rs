//! Details of responses that programs rely on.

use harness::scenario;

use crate::scripts::{BENCHMARK, BOTO3, benchmark, python};

#[test]
fn defaults_neither_decrypt_nor_reveal() {
    scenario::run(&[BOTO3], python("safe_access.py"));
}

#[test]
fn responses_are_as_programs_expect() {
    scenario::run(&[BOTO3], python("expected_responses.py"));
}

#[test]
#[ignore = "soak test"]
fn range_costs_the_same_with_many_parts_timed_soak() {
    let script = "expected_responses.py ranges";
    scenario::run(&[BOTO3, BENCHMARK], benchmark(script));
}
