//! Compares a statement with all requests for the keys below a prefix, in three-valued logic.
//!
//! A resource or a condition matches all of these requests, none, or perhaps some. In the best case
//! for the caller, an `Allow` counts if it matches some requests, and a `Deny` only if it matches
//! all. In the worst case, it is the other way round. Counting more `Allow` or fewer `Deny`
//! statements never takes a permission away, so the result of each real request lies between these
//! two cases.
//!
//! Statements are compared one by one. So if a policy both allows and denies the same folder, the
//! result for the whole bucket is "perhaps some" and not "none".

use admin_api::buckets::summary::Reach;

use super::condition::Condition;
use super::document::Effect;
use super::statement::Statement;
use super::template::Template;
use super::{Policy, has_value};
use crate::access::{AccessRequest, Caller, Case, MemberKind, Values};

impl Policy {
    /// Returns the prefixes in a bucket that the policy's `Allow` statements name.
    pub fn prefixes(&self, bucket: &str, values: Values<'_>) -> Vec<String> {
        let start = format!("arn:aws:s3:::{bucket}/");
        let mut found = Vec::new();
        for statement in self
            .statements()
            .iter()
            .filter(|statement| statement.effect == Effect::Allow)
        {
            let resources = statement.resources.patterns.iter();
            found.extend(resources.filter_map(|resource| {
                Some(resource.head(values)?.strip_prefix(&start)?.to_string())
            }));
            let lists = statement
                .conditions
                .iter()
                .filter(|condition| condition.key == "s3:prefix");
            let folders = lists
                .flat_map(|condition| &condition.expected)
                .filter(|template| template.text().ends_with('*'));
            found.extend(folders.filter_map(|folder| folder.head(values)));
        }
        found
    }
}

impl Statement {
    /// Returns whether the statement's resources and conditions match in the best or the worst
    /// case, whichever `access` asks for.
    pub(super) fn counts_for_prefix(
        &self,
        access: &AccessRequest<'_, '_>,
        values: Values<'_>,
    ) -> bool {
        let conditions = self
            .conditions
            .iter()
            .map(|condition| self.of_condition(condition, access, values));
        match conditions.fold(self.of_resources(access, values), Reach::min) {
            Reach::None => false,
            Reach::Some => (self.effect == Effect::Allow) == (access.case == Case::Best),
            Reach::All => true,
        }
    }

    fn of_resources(&self, access: &AccessRequest<'_, '_>, values: Values<'_>) -> Reach {
        let if_missing = certain(self.resources.is_negated && self.effect == Effect::Allow);
        let of_one = |template: &Template| {
            if varies(template, access.caller) {
                let widest = Template::parse(&template.widened(), true, &|_| None).ok();
                let reach =
                    widest.and_then(|widest| widest.reach(access.resource, values, access.budget));
                return reach
                    .unwrap_or(Reach::Some)
                    .max(if_missing)
                    .min(Reach::Some);
            }
            template.judge_values(
                self.resources_restrict(),
                values,
                access.budget,
                &|values| {
                    let reach = if access.resource.contains('/') {
                        template.reach(access.resource, values, access.budget)
                    } else {
                        template
                            .matches(access.resource, values, access.budget)
                            .map(certain)
                    };
                    reach.unwrap_or(if_missing)
                },
            )
        };
        let reach = self
            .resources
            .patterns
            .iter()
            .map(of_one)
            .max()
            .unwrap_or_default();
        match reach {
            Reach::All if self.resources.is_negated => Reach::None,
            Reach::None if self.resources.is_negated => Reach::All,
            _ => reach,
        }
    }

    fn of_condition(
        &self,
        it: &Condition,
        access: &AccessRequest<'_, '_>,
        values: Values<'_>,
    ) -> Reach {
        let is_prefix = it.key == "s3:prefix";
        if it
            .expected
            .iter()
            .any(|template| varies(template, access.caller))
        {
            Reach::Some
        } else if is_fixed(&it.key, access.caller)
            || is_prefix && !has_value(access.action, &it.key)
        {
            certain(it.holds(values, self.effect, access.budget))
        } else if is_prefix && it.is_pattern() {
            let prefix = values(&it.key, false).unwrap_or_default().concat();
            let is_denial = self.effect == Effect::Deny;
            let reaches = it.expected.iter().filter_map(|template| {
                template.judge_values(is_denial, values, access.budget, &|values| {
                    template.reach(&prefix, values, access.budget)
                })
            });
            reaches.max().unwrap_or_default()
        } else {
            Reach::Some
        }
    }
}

fn certain(fits: bool) -> Reach {
    if fits { Reach::All } else { Reach::None }
}

fn varies(template: &Template, caller: &Caller) -> bool {
    template.variables().any(|key| !is_fixed(key, caller))
}

/// Returns whether a condition key has the same value in all requests of a caller.
fn is_fixed(key: &str, caller: &Caller) -> bool {
    if key == "aws:userid" || key.starts_with("jwt:") {
        let is_role = caller
            .member()
            .is_some_and(|member| member.kind == MemberKind::Role);
        return !is_role || caller.session().is_some();
    }
    #[rustfmt::skip]
    let keys = [
        "aws:principalaccount", "aws:principalarn", "aws:principaltype", "aws:resourceaccount",
        "aws:username", "s3:resourceaccount",
    ];
    keys.contains(&key)
}
