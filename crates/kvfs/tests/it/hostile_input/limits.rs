//! Requests that must not end a server or use up its memory.

use harness::scenario;

use crate::scripts::{BOTO3, python};

#[test]
fn nested_json_gets_an_error_at_every_entry_point() {
    scenario::run(&[BOTO3], python("limits.py nested_json"));
}

#[test]
fn unfinished_requests_take_little_memory_on_every_route() {
    scenario::run(&[BOTO3], python("limits.py unfinished_requests"));
}

#[test]
fn only_surplus_bodies_of_unknown_callers_get_503() {
    scenario::run(&[BOTO3], python("limits.py surplus_requests"));
}

#[test]
fn forms_with_many_fields_take_little_memory() {
    scenario::run(&[BOTO3], python("limits.py short_fields"));
}

#[test]
fn oversized_requests_are_refused_unread() {
    scenario::run(&[BOTO3], python("limits.py early_refusals"));
}

#[test]
fn newer_elements_of_aws_get_501() {
    scenario::run(&[BOTO3], python("limits.py newer_elements"));
}
