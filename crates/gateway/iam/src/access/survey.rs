//! Finds out what a caller may do in a bucket and in its folders, by asking the same function that
//! authorizes real requests.

use std::collections::BTreeSet;

use admin_api::buckets::summary::{Folder, Holder, HolderKind, ObjectPermissions, Reach};

use super::acl::Permission;
use super::policy::{bucket_actions, has_value};
use super::{
    AccessRequest, BucketRules, Budget, Caller, Case, MemberKind, Scope, Verdict, authorize,
};

/// Maximum number of folders for which a caller's permissions are listed separately.
const MAX_FOLDERS: usize = 100;

/// A prefix that no policy is expected to name. Its permissions stand for those of all object keys
/// outside of the listed folders.
const ELSEWHERE: &str = "\u{10ffff}";

/// The fields of [`ObjectPermissions`], with their actions.
const VERBS: [(&str, &str); 4] = [
    ("list", "s3:ListBucket"),
    ("read", "s3:GetObject"),
    ("write", "s3:PutObject"),
    ("delete", "s3:DeleteObject"),
];

/// A survey of one caller's permissions in one bucket.
#[derive(Clone, Copy)]
#[expect(missing_docs)]
pub struct Survey<'a> {
    pub bucket: &'a str,
    pub rules: BucketRules<'a>,
    pub caller: &'a Caller,
    /// Limits the work. Once the budget is spent, each result is [`Reach::Some`].
    pub budget: &'a Budget,
}

/// The rule that gives a permission.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PermissionSource {
    text: String,
    is_in_bucket_policy: bool,
}

impl<'a> Survey<'a> {
    /// Returns the permissions of the caller, and their sources.
    pub fn holder(self) -> Holder {
        let permissions = self.permissions("");
        let mut folders = Vec::new();
        let mut outside = permissions;
        if reaches(permissions).contains(&Reach::Some) {
            outside = self.permissions(ELSEWHERE);
            folders = self.folders(outside);
        }
        let mut text = describe(permissions, outside, &folders);
        if folders.len() == MAX_FOLDERS {
            text += "; perhaps more in further folders";
        }

        let mut because: BTreeSet<PermissionSource> = BTreeSet::new();
        for prefix in folders.iter().map(|folder| &*folder.prefix).chain([""]) {
            because.extend(VERBS.iter().filter_map(|verb| self.source(verb.1, prefix)));
        }
        if text.is_empty() {
            // The caller can neither list, read, write nor delete, so report its other actions.
            // They matter, because a caller who may change the policy or the ACL can grant itself
            // everything.
            let others = self.actions("");
            because.extend(others.iter().filter_map(|action| self.source(action, "")));
            text = others.join(", ");
        }

        let in_policy = because.iter().filter(|source| source.is_in_bucket_policy);
        let policy_statements = in_policy.map(|source| source.text.clone()).collect();

        let (kind, name) = match self.caller.member().map(|member| member.kind) {
            Some(MemberKind::User) => (HolderKind::User, self.caller.name()),
            Some(MemberKind::Role) => (HolderKind::Role, self.caller.name()),
            None if self.caller.account().is_some() => (HolderKind::Account, self.caller.name()),
            None => (HolderKind::Public, "public".into()),
        };
        Holder {
            kind,
            name,
            permissions,
            folders,
            text,
            because: because.into_iter().map(|source| source.text).collect(),
            policy_statements,
        }
    }

    /// Returns the folders in which the caller has permissions. The empty prefix stands for the
    /// whole bucket, and is listed if the permissions are not limited to the listed folders.
    pub fn places(self) -> Vec<Folder> {
        let whole = self.permissions("");
        let mut outside = whole;
        let mut places = Vec::new();
        if reaches(whole).contains(&Reach::Some) {
            outside = self.permissions(ELSEWHERE);
            places = self.folders(outside);
        }

        // Leave out the permissions that the caller has only in these folders.
        let has_all = (1..MAX_FOLDERS).contains(&places.len()) && !self.budget.is_spent();
        let [list, read, write, delete] = std::array::from_fn(|at| match reaches(outside)[at] {
            Reach::None if has_all => Reach::None,
            _ => reaches(whole)[at],
        });
        let permissions = ObjectPermissions {
            list,
            read,
            write,
            delete,
        };
        if permissions != ObjectPermissions::default() {
            let prefix = String::new();
            let bucket = Folder {
                prefix,
                permissions,
            };
            places.insert(0, bucket);
        }
        places
    }

    /// Returns the actions that can be allowed for the bucket, or for a key with a prefix.
    pub fn actions(self, prefix: &str) -> Vec<String> {
        let all = bucket_actions().map(|(action, _)| action);
        let possible = all.filter(|action| self.reach(action, prefix) != Reach::None);
        possible.map(String::from).collect()
    }

    /// Returns whether an action is allowed for all, some or none of the keys with a prefix.
    pub fn reach(self, action: &str, prefix: &str) -> Reach {
        match self.decide(action, prefix, Case::Best) {
            Verdict::TooCostly => Reach::Some,
            best if !best.is_allowed() => Reach::None,
            _ if self.decide(action, prefix, Case::Worst).is_allowed() => Reach::All,
            _ => Reach::Some,
        }
    }

    fn permissions(self, prefix: &str) -> ObjectPermissions {
        let [list, read, write, delete] = VERBS.map(|verb| self.reach(verb.1, prefix));
        ObjectPermissions {
            list,
            read,
            write,
            delete,
        }
    }

    fn folders(self, outside: ObjectPermissions) -> Vec<Folder> {
        let caller = self.caller;
        let values = |key: &str, _| caller.value(key, &self.rules.acl.owner);
        let own = caller.policies().iter().map(|named| &named.policy);
        let limit = caller.session().and_then(|session| session.policy.as_ref());
        let policies = own.chain(limit).chain(self.rules.policy);
        let prefixes: BTreeSet<_> = policies
            .flat_map(|policy| policy.prefixes(self.bucket, &values))
            .collect();

        let mut folders: Vec<Folder> = Vec::new();
        for prefix in prefixes.into_iter().filter(|prefix| !prefix.is_empty()) {
            if folders.len() == MAX_FOLDERS || self.budget.is_spent() {
                break;
            }
            let parent = folders
                .iter()
                .rfind(|folder| prefix.starts_with(&folder.prefix));
            let permissions = self.permissions(&prefix);
            if exceeds(
                permissions,
                parent.map_or(outside, |parent| parent.permissions),
            ) {
                folders.push(Folder {
                    prefix,
                    permissions,
                });
            }
        }
        folders
    }

    fn source(self, action: &str, prefix: &str) -> Option<PermissionSource> {
        let is_owner =
            self.caller.member().is_none() && self.caller.account() == Some(&self.rules.acl.owner);
        let mut is_in_bucket_policy = false;
        let text = match self.decide(action, prefix, Case::Best) {
            verdict if verdict.is_allowed() && is_owner => "it owns the bucket".into(),
            Verdict::AllowedBy(it) => {
                let of_bucket = self.rules.policy;
                is_in_bucket_policy = of_bucket.is_some_and(|own| std::ptr::eq(own, it.policy));
                format!("{} of {}", it.policy.describe(it.statement), it.label)
            }
            Verdict::AllowedByAcl => "the ACL of the bucket".into(),
            _ => return None,
        };
        Some(PermissionSource {
            text,
            is_in_bucket_policy,
        })
    }

    fn decide(self, action: &str, prefix: &str, case: Case) -> Verdict<'a> {
        let mut resource = format!("arn:aws:s3:::{}", self.bucket);
        if bucket_actions().any(|known| known == (action, true)) {
            resource = format!("{resource}/{prefix}");
        }
        let values = |key: &str, _| {
            (key == "s3:prefix" && has_value(action, key)).then(|| vec![prefix.to_string()])
        };
        let access = AccessRequest {
            caller: self.caller,
            action,
            resource: &resource,
            grant: permission_in_acl(action).map(|permission| (self.rules.acl, permission)),
            case,
            values: &values,
            budget: self.budget,
        };
        authorize(Scope::Bucket(self.rules), &access)
    }
}

/// Returns whether one of the permissions covers more keys than the same permission in `other`.
pub fn exceeds(permissions: ObjectPermissions, other: ObjectPermissions) -> bool {
    reaches(permissions)
        .into_iter()
        .zip(reaches(other))
        .any(|(own, other)| own > other)
}

/// Returns the permission with which the ACL of a bucket can allow an action.
pub fn permission_in_acl(action: &str) -> Option<Permission> {
    match action {
        "s3:GetBucketAcl" => Some(Permission::ReadAcp),
        "s3:PutBucketAcl" => Some(Permission::WriteAcp),
        "s3:PutObject" | "s3:DeleteObject" | "s3:AbortMultipartUpload" => Some(Permission::Write),
        "s3:GetBucketLocation" => Some(Permission::Read),
        _ => action
            .starts_with("s3:ListBucket")
            .then_some(Permission::Read),
    }
}

fn reaches(permissions: ObjectPermissions) -> [Reach; 4] {
    [
        permissions.list,
        permissions.read,
        permissions.write,
        permissions.delete,
    ]
}

/// Returns a text such as `list, read; write in site/`. Empty without any permission.
fn describe(whole: ObjectPermissions, outside: ObjectPermissions, folders: &[Folder]) -> String {
    let whole = reaches(whole);
    let outside = reaches(outside);
    let mut parts = Vec::new();
    let mut add = |fits: &dyn Fn(usize) -> bool, place: &str| {
        let verbs: Vec<_> = (0..VERBS.len())
            .filter(|at| fits(*at))
            .map(|at| VERBS[at].0)
            .collect();
        if !verbs.is_empty() {
            parts.push(verbs.join(", ") + place);
        }
    };

    let limited = " (for some keys, or under conditions)";
    let is_only_in_folders = |at: usize| {
        outside[at] == Reach::None
            && folders
                .iter()
                .any(|folder| reaches(folder.permissions)[at] > Reach::None)
    };
    add(&|at| whole[at] == Reach::All, "");
    add(
        &|at| whole[at] == Reach::Some && !is_only_in_folders(at),
        limited,
    );
    for Folder {
        prefix,
        permissions,
    } in folders
    {
        for (reach, end) in [(Reach::All, ""), (Reach::Some, limited)] {
            let fits = |at: usize| reaches(*permissions)[at] == reach && reach > outside[at];
            add(&fits, &format!(" in {prefix}{end}"));
        }
    }
    parts.join("; ")
}
