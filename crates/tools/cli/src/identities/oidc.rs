//! `kvfs oidc`: the providers whose tokens can assume roles.

mod provider;
mod role;

use std::io::{self, Write};
use std::path::PathBuf;

use admin_api::endpoints::requests::Nothing;
use admin_api::endpoints::{ISSUERS, REMOVE_ISSUER};
use admin_api::keys::sign_on::{IssuerInfo, WhichIssuer};
use anyhow::Result;
use clap::{Args, Subcommand};
use iam::oidc::discovery::{address_in, address_of};
use iam::rows::host_of;

use self::role::{Outcome, Role};
use crate::identities::iam::trust::{Admitted, Members};
use crate::identities::iam::{Iam, permissions};
use crate::identities::user::show_changes;
use crate::output::Column::Left;
use crate::output::Table;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Providers for single sign-on and service accounts: add, list, remove.
#[derive(Subcommand)]
pub enum Oidc {
    /// Let servers contact a provider, and create roles for its groups or subjects.
    #[command(after_help = "\
PERMISSIONS lists, with commas: readonly, readwrite, admin, the name of a managed policy, \
read:BUCKET and write:BUCKET. The command can be repeated. It removes no role, but PERMISSIONS \
replaces the earlier permissions of that group or subject.
It keeps the console's client, secret and scopes, unless you give a secret or scopes for another \
client. --allow-http must be repeated.
In a GROUP or SUBJECT, * stands for any text, and \\* for the character itself.
At the provider, allow the redirect URI https://YOUR-SERVER/ui/
Examples:
  kvfs oidc add https://id.example.org --client-id kvfs --group storage-admins=admin
  kvfs oidc add http://keycloak:8080/realms/staff/.well-known/openid-configuration \\
      --allow-http --client-id kvfs --group analysts=read:logs
  kvfs oidc add https://kubernetes.example.org --client-id kvfs --no-console \\
      --subject system:serviceaccount:logs:loki=write:logs
  kvfs oidc add https://token.actions.githubusercontent.com --client-id kvfs --no-console \\
      --subject 'repo:ORG/REPO:*=write:builds'")]
    Add(Add),
    /// List the providers that servers may contact.
    List,
    /// Remove a provider. All credentials that were issued for its tokens stop working. Its roles
    /// stay.
    Remove {
        /// The URL of the provider.
        url: String,
    },
}

/// The arguments of `kvfs oidc add`.
#[derive(Args)]
pub struct Add {
    /// The URL of the issuer, as in the claim `iss` of its tokens, or of its discovery document.
    /// A document may be at an internal address, and then determines the issuer.
    url: String,
    /// Require that the discovery document states this issuer. This also lets you change the
    /// address of a provider that the store already knows.
    #[arg(long, value_name = "URL")]
    issuer: Option<String>,
    /// Let servers reach the provider over plain HTTP. Anybody who can change that traffic can
    /// sign in as any person.
    #[arg(long)]
    allow_http: bool,
    /// The client id that this store has at the provider. Tokens must have it as their audience.
    #[arg(long)]
    client_id: String,
    /// Read the secret of the client from this file, if the provider requires one. An empty file
    /// removes the stored secret.
    #[arg(long, value_name = "FILE", conflicts_with = "client_secret_env")]
    client_secret_file: Option<PathBuf>,
    /// Read the secret of the client from the environment variable with this name.
    #[arg(long, value_name = "NAME")]
    client_secret_env: Option<String>,
    /// The scopes that the console requests besides `openid`. Some providers need `groups`.
    /// Default: the stored scopes, or else `profile email`.
    #[arg(long)]
    scopes: Option<String>,
    /// Do not use this client on the console's sign-in page. If the console uses it now, that
    /// sign-in ends.
    #[arg(long)]
    no_console: bool,
    /// Create a role for the members of a group.
    #[arg(long, value_name = "GROUP=PERMISSIONS")]
    group: Vec<String>,
    /// The claim that lists a person's groups. Write a nested claim with dots, as in
    /// `realm_access.roles`.
    #[arg(long, value_name = "CLAIM", default_value = "groups")]
    groups_claim: String,
    /// Create a role for one subject, such as a service account.
    #[arg(long, value_name = "SUBJECT=PERMISSIONS")]
    subject: Vec<String>,
}

impl Oidc {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let gateway = session.gateway_admin()?;
        let issuers = match self {
            Self::Add(add) => return add.run(session).await,
            Self::List => gateway.fetch(&ISSUERS).await?,
            Self::Remove { url } => {
                let url = address_in(&url).into();
                gateway
                    .call(&REMOVE_ISSUER, &WhichIssuer { url }, &Nothing {})
                    .await?
            }
        };
        session.show(&issuers, |out, issuers| table(out, issuers))
    }
}

impl Add {
    async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let mut iam = Iam::new(session.s3()?);
        let outcome = self.set_up(session, &mut iam).await;
        // A later step may have failed after the console's settings were changed.
        if !iam.changes.is_empty() {
            show_changes(session, &iam)?;
        }
        outcome
    }

    async fn set_up(&self, session: &Session<'_>, iam: &mut Iam) -> Result<()> {
        let all = permissions::all_policies(iam).await?;
        let groups = self
            .group
            .iter()
            .map(|text| Role::parse(&self.groups_claim, text, &all));
        let subjects = self
            .subject
            .iter()
            .map(|text| Role::parse("sub", text, &all));
        let mut roles = Vec::new();
        for role in groups.chain(subjects) {
            role?.add_to(&mut roles);
        }
        for role in &roles {
            role.check(iam).await?;
        }
        let url = self.put_issuer(session, &mut iam.changes).await?;

        let identity = iam.call("GetCallerIdentity", &[]).await?;
        let (account, host) = (identity.get("Account"), host_of(&url));
        let provider = format!("arn:aws:iam::{account}:oidc-provider/{host}");
        let which = ("OpenIDConnectProviderArn", &*provider);
        if iam
            .find("GetOpenIDConnectProvider", &[which])
            .await?
            .is_none()
        {
            iam.call("CreateOpenIDConnectProvider", &[("Url", &url)])
                .await?;
        }
        iam.call(
            "AddClientIDToOpenIDConnectProvider",
            &[which, ("ClientID", &self.client_id)],
        )
        .await?;

        let mut moves = Vec::new();
        let mut created = Vec::new();
        for role in roles {
            match role
                .set_up(iam, account, &provider, &self.client_id)
                .await?
            {
                Outcome::Created(name) => created.push(name),
                Outcome::Updated => {}
                Outcome::TrustsOthers(commands) => moves.push(commands),
            }
        }
        warn_about_second_roles(iam, &created).await?;
        // The old trust policy may still be in use, so only the operator can decide to replace it.
        if !moves.is_empty() {
            eprintln!("{}", moves.join("\n"));
            anyhow::bail!(
                "the roles above exist with another trust policy. To replace it, run those \
                 commands with the AWS CLI set up for this store, and then repeat this command"
            );
        }
        Ok(())
    }
}

/// Warns about each new role whose group already has a role under another spelling.
async fn warn_about_second_roles(iam: &Iam, created: &[String]) -> Result<()> {
    if created.is_empty() {
        return Ok(());
    }
    let admitted = Admitted::read(iam).await?;
    for name in created {
        for (other, members) in admitted.others(name, Members::is_same) {
            eprintln!(
                "warning: the role {other} trusts {}, which may be the same group as that of the \
                 new role {name}. If {other} is unused, delete it with `aws iam`, because revoking \
                 it does not end the sessions of {name}",
                OneLine(members.describe())
            );
        }
    }
    Ok(())
}

fn table(out: &mut dyn Write, issuers: &[IssuerInfo]) -> io::Result<()> {
    let mut table = Table::new(&[
        Left("ISSUER"),
        Left("CLIENT OF THE CONSOLE"),
        Left("ADDRESS"),
    ]);
    for IssuerInfo { issuer, .. } in issuers {
        let client = issuer.client_id.as_deref().unwrap_or("-");
        table.row(&[&issuer.url, &client, &address_of(issuer)]);
    }
    table.write(out)
}
