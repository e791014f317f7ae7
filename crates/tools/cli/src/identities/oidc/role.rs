//! The role that `kvfs oidc add` creates for a group or a subject.

use anyhow::{Context, Result, ensure};
use bootstrap::shell;
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::errors::WrongUsage;
use crate::identities::iam::Iam;
use crate::identities::iam::permissions::{self, BucketPermissions, GrantMode, Holder};
use crate::identities::iam::surplus::{Listed, Surplus, inline_has};
use crate::identities::iam::trust::{Members, Trust};
use crate::output::terminal::OneLine;

/// The longest session of a role for people: a working day, in seconds.
const WORKING_DAY_S: &str = "28800";

/// The longest name of a role, in characters.
const MAX_NAME: usize = 64;

/// A role for the tokens in which a claim has a value.
pub(super) struct Role<'a> {
    claim: &'a str,
    value: &'a str,
    buckets: BucketPermissions,
    policies: Vec<(String, String)>,
}

/// The result of setting up a role.
pub(super) enum Outcome {
    /// The role with this name is new.
    Created(String),
    /// The role has existed, and now has only the listed permissions.
    Updated,
    /// The role has another trust policy, and is unchanged. These shell lines replace that policy.
    TrustsOthers(String),
}

impl<'a> Role<'a> {
    pub fn parse(claim: &'a str, text: &'a str, all: &[(String, String)]) -> Result<Self> {
        let wrong = || format!("expected NAME=PERMISSIONS, such as staff=readonly, not {text:?}");
        let (value, list) = text
            .rsplit_once('=')
            .filter(|parts| !parts.0.is_empty())
            .with_context(wrong)?;
        let (mut read, mut write, mut names) = (Vec::new(), Vec::new(), Vec::new());
        for permission in list.split(',').map(str::trim) {
            match permission.split_once(':') {
                Some(("read", place)) => read.push(place.into()),
                Some(("write", place)) => write.push(place.into()),
                _ => names.push(permission.into()),
            }
        }
        Ok(Self {
            claim,
            value,
            buckets: permissions::bucket_permissions(&read, &write)?,
            policies: permissions::resolve(all, &names)?,
        })
    }

    /// Adds this role to `roles`. A group or subject that is named twice gets both lists.
    pub fn add_to(self, roles: &mut Vec<Self>) {
        let is_same = |known: &&mut Self| known.claim == self.claim && known.value == self.value;
        let Some(known) = roles.iter_mut().find(is_same) else {
            return roles.push(self);
        };
        permissions::merge(&mut known.buckets, &self.buckets);
        known.policies.extend(self.policies);
    }

    /// Returns whether the condition on the claim is a pattern, and its value.
    fn condition(&self) -> (bool, String) {
        let value = self.value.replace('$', "${$}");
        let parts: Vec<_> = value.split("\\*").collect();
        if !parts.iter().any(|part| part.contains('*')) {
            return (false, parts.join("*"));
        }
        // Do not treat a lone `*` as a pattern. A public provider gives tokens to anybody, who
        // could then assume the role.
        if value.chars().all(|character| character == '*') {
            eprintln!(
                "warning: {value} alone is not a pattern, because it would trust all tokens of the \
                 provider. Add a fixed part, as in repo:ORG/*"
            );
            return (false, value);
        }
        let parts: Vec<_> = parts.iter().map(|part| part.replace('?', "${?}")).collect();
        (true, parts.join("${*}"))
    }

    /// Returns the usual name of the role, and a fallback name that is unique to this claim value.
    fn names(&self) -> [String; 2] {
        let name = self
            .value
            .trim_start_matches("system:serviceaccount:")
            .trim_start_matches('/');
        let name = name.replace(
            |character: char| !character.is_ascii_alphanumeric() && !".@_-".contains(character),
            "-",
        );
        let end = |text: &str| text[text.len().saturating_sub(MAX_NAME)..].to_string();
        let hash = domain::id::hex(&Sha256::digest(self.value)[..4]);
        let stem = Some(name.trim_matches('-')).filter(|stem| !stem.is_empty());
        [
            end(&name),
            end(&format!("{}-{hash}", stem.unwrap_or("role"))),
        ]
    }

    /// Fails if the server would refuse the permissions for buckets.
    pub async fn check(&self, iam: &Iam) -> Result<()> {
        let [_, name] = &self.names();
        let role = Holder { kind: "Role", name };
        permissions::check_buckets(iam, &role.granting(&self.buckets, GrantMode::Replace)).await
    }

    /// Creates the role for the tokens of a provider's client, and gives it its permissions.
    pub async fn set_up(
        self,
        iam: &mut Iam,
        account: &str,
        provider: &str,
        client_id: &str,
    ) -> Result<Outcome> {
        let (is_pattern, value) = self.condition();
        let trust = Trust {
            client_id: client_id.into(),
            members: Members {
                provider: provider.into(),
                claim: self.claim.into(),
                value,
                is_pattern,
            },
        };

        // Different groups or subjects can map to the same role name. Recognize the roles that this
        // command has created, for this one or for another.
        let is_own =
            |known: &Value| Trust::parse(known).is_some_and(|known| known.has_value_of(&trust));
        let is_for_another =
            |known: &Value| Trust::parse(known).is_some_and(|known| known.has_claim_of(&trust));
        let [usual, unique] = self.names();
        let of_usual = trust_of(iam, &usual).await?;
        let of_unique = trust_of(iam, &unique).await?;
        let has_unique = of_unique.as_ref().is_some_and(is_own);
        let keeps_usual = match &of_usual {
            Some(known) => is_own(known) || !(has_unique || is_for_another(known)),
            None => self.value.is_ascii() && of_unique.is_none(),
        };
        let (name, known) = if keeps_usual {
            (&usual, of_usual)
        } else {
            (&unique, of_unique)
        };
        let role = Holder { kind: "Role", name };

        let policy = trust.to_json();
        let text = policy.to_string();
        let outcome = match known {
            None => {
                let what = format!("create the role arn:aws:iam::{account}:role/{name}");
                // The role's name may not show who can assume the role, so its description does.
                let description: String = format!("{}: {}", self.claim, self.value)
                    .chars()
                    .filter(|character| !character.is_control())
                    .take(255)
                    .collect();
                let pairs = [
                    role.pair(),
                    ("AssumeRolePolicyDocument", &text),
                    ("MaxSessionDuration", WORKING_DAY_S),
                    ("Description", &description),
                ];
                iam.change(what, "CreateRole", &pairs).await?;
                Outcome::Created(name.clone())
            }
            // With another trust policy, the subjects that the role already trusts would get the
            // new permissions.
            Some(known) if known != policy => {
                return Ok(Outcome::TrustsOthers(replacement(name, &known, &text)));
            }
            Some(_) => {
                // A trust policy that release 0.3 has stored sees only the top-level claims of a
                // token. Saving it again, unchanged, lets it match nested claims too.
                let pairs = [role.pair(), ("PolicyDocument", text.as_str())];
                iam.call("UpdateAssumeRolePolicy", &pairs).await?;
                self.remove_other_policies(iam, role).await?;
                Outcome::Updated
            }
        };
        role.attach(iam, &self.policies).await?;
        let buckets = role.granting(&self.buckets, GrantMode::Replace);
        permissions::change_buckets(iam, &buckets).await?;
        Ok(outcome)
    }

    /// Detaches the policies that the command line does not name. The command line cannot name an
    /// inline policy, and its text exists nowhere else, so this fails if one allows something.
    async fn remove_other_policies(&self, iam: &mut Iam, role: Holder<'_>) -> Result<()> {
        for name in role.inline_names(iam).await? {
            ensure!(
                name == permissions::BUCKETS || !inline_has(iam, role, &name, "Allow").await?,
                WrongUsage(format!(
                    "the {role} would keep what its inline policy {name} allows. Remove that \
                     policy in the console or with `aws iam`, or turn it into a managed policy and \
                     list that"
                ))
            );
        }
        let listed = Listed {
            policies: Some(&self.policies),
            ..Listed::default()
        };
        let surplus = Surplus::find(iam, role, listed).await?;
        surplus.remove(iam, role).await
    }
}

/// Returns the shell lines that describe a role's trust policy `known`, and replace it with `text`.
fn replacement(name: &str, known: &Value, text: &str) -> String {
    let trusted = match Trust::parse(known) {
        Some(Trust { client_id, members }) => format!(
            "trusts {}, from the client {client_id} of {}",
            members.describe(),
            members.host()
        ),
        None => format!(
            "was not created by this command. Check it first: aws iam get-role --role-name={name}"
        ),
    };
    format!(
        "# The role {name} {}\naws iam update-assume-role-policy --role-name={name} \
         --policy-document {}",
        OneLine(trusted),
        shell::quote(text)
    )
}

/// Returns the trust policy of a role, or `None` if there is no such role.
async fn trust_of(iam: &Iam, name: &str) -> Result<Option<Value>> {
    let found = iam.find("GetRole", &[("RoleName", name)]).await?;
    let text = found.map(|result| result.child("Role").policy("AssumeRolePolicyDocument"));
    Ok(text.map(|text| serde_json::from_str(&text)).transpose()?)
}
