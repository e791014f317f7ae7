//! The tokens of sessions and links: who has signed in, and until when.
//!
//! A token is signed with the secret that its owner has used to sign in. All gateways know these
//! secrets, so a session works on each of them, and none has to remember it. A token is stored only
//! if it is revoked before its expiry (see [`admin_api::keys::sign_on::SignOn::revoke`]).
//!
//! If a secret changes or is removed, its sessions end. Adding the same secret again must not
//! revive them. So the store counts the changes to its access keys, and records the count, the
//! *revision*, at which a key's sessions were last ended (see [`domain::tombstones`]). A new token
//! contains that revision, unless it is 0. The token is refused once a later revision is recorded
//! for its key.
//!
//! Browsers keep each opened URL in their history. So the URL that `kvfs ui` prints does not
//! contain a session, but a *link*: a token that is valid for two minutes, and that the page
//! exchanges for a session.
//!
//! Example: `kvfs-session.admin.1790000000.5f3a…`.

use domain::id::hex;
use domain::sigv4::hmac;
use subtle::ConstantTimeEq;

/// What a token is for. Its name is the beginning of the token, so that nobody mistakes it for the
/// admin token, and programs that search files for secrets can find it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    /// A token that replaces a person's secret in all requests.
    Session,
    /// A token that can only be exchanged for a session.
    Link,
}

/// Returns whether a bearer token claims to be a session.
pub fn is_session(token: impl AsRef<[u8]>) -> bool {
    token
        .as_ref()
        .starts_with(Kind::Session.prefix().as_bytes())
}

impl Kind {
    /// Returns the beginning of its tokens.
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Session => "kvfs-session.",
            Self::Link => "kvfs-link.",
        }
    }

    /// Returns the lifetime of its tokens.
    pub fn valid_s(self) -> u64 {
        match self {
            Self::Session => 12 * 3600,
            Self::Link => 120,
        }
    }
}

/// Who has signed in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    /// Somebody with the admin token.
    Admin,
    /// Somebody with the root key, the administrator's access key. The page treats this like
    /// [`Self::Admin`], but the session is signed with a different secret.
    Root,
    /// Somebody with the access key of this id.
    Key(String),
    /// A person with temporary credentials, from single sign-on.
    Temporary { id: String, token: String },
}

impl Subject {
    fn text(&self) -> String {
        match self {
            Self::Admin | Self::Root => "admin".into(),
            Self::Key(id) => format!("key.{id}"),
            Self::Temporary { id, token } => format!("role.{id}.{token}"),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        match text.split_once('.') {
            Some(("key", id)) => Some(Self::Key(id.into())),
            Some(("role", rest)) => rest.split_once('.').map(|(id, token)| Self::Temporary {
                id: id.into(),
                token: token.into(),
            }),
            _ => (text == "admin").then_some(Self::Admin),
        }
    }

    /// Returns a new token.
    pub fn issue(&self, kind: Kind, key: &SigningKey, now_s: u64) -> String {
        let text = format!(
            "{}{}.{}",
            kind.prefix(),
            self.text(),
            now_s + kind.valid_s()
        );
        format!("{text}.{}", sign(&key.secret, key.since, &text))
    }
}

/// Signs the tokens of a subject.
#[derive(Clone)]
pub(crate) struct SigningKey {
    pub secret: Vec<u8>,
    /// Tokens from before this revision are no longer valid.
    pub since: u64,
}

impl From<&[u8]> for SigningKey {
    fn from(secret: &[u8]) -> Self {
        Self {
            secret: secret.into(),
            since: 0,
        }
    }
}

/// Returns the subject of a valid token. `key_of` returns the key of a subject, if it still has
/// one.
pub(crate) fn verify(
    token: &str,
    kind: Kind,
    now_s: u64,
    key_of: impl Fn(&Subject) -> Option<SigningKey>,
) -> Option<Subject> {
    let (text, signature) = token.rsplit_once('.')?;
    // The id of an access key can contain dots.
    let (subject, end) = text.strip_prefix(kind.prefix())?.rsplit_once('.')?;
    let (subject, end) = (Subject::parse(subject)?, end.parse::<u64>().ok()?);
    let since = match signature.split_once('_') {
        Some((since, _)) => since.parse().ok()?,
        None => 0,
    };

    let root = (subject == Subject::Admin).then_some(Subject::Root);
    let has_signed = |subject: &Subject| {
        key_of(subject).is_some_and(|key| {
            let expected = sign(&key.secret, since, text);
            bool::from(expected.as_bytes().ct_eq(signature.as_bytes())) && key.since <= since
        })
    };
    let found = [subject].into_iter().chain(root).find(has_signed);
    found.filter(|_| now_s < end)
}

/// Signs the text of a token. That text begins with `kvfs-session.` or `kvfs-link.`, so the
/// signature is not valid for anything else that is signed with the same secret.
fn sign(secret: &[u8], since: u64, text: &str) -> String {
    if since == 0 {
        return hex(&hmac(secret, text.as_bytes()));
    }
    let message = format!("{text} since {since}");
    format!("{since}_{}", hex(&hmac(secret, message.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_belong_to_their_subject_and_end() {
        let key = Subject::Key("a.b".into());
        let issue =
            |subject: &Subject, secret: &[u8]| subject.issue(Kind::Session, &secret.into(), 0);
        let (of_admin, of_key) = (issue(&Subject::Admin, b"one"), issue(&key, b"two"));
        let link = Subject::Admin.issue(Kind::Link, &b"one"[..].into(), 0);
        let renamed = link.replace("kvfs-link", "kvfs-session");
        let secrets = |subject: &Subject| match subject {
            Subject::Admin => Some(b"one"[..].into()),
            Subject::Key(id) => (id == "a.b").then(|| b"two"[..].into()),
            Subject::Root | Subject::Temporary { .. } => None,
        };
        let forged = of_key.replace("key.a.b", "admin");
        let longer = of_admin.replace("43200", "43201");
        let other = issue(&Subject::Key("c".into()), b"two");
        let prefix = Kind::Session.prefix();
        #[rustfmt::skip]
        let cases = [
            ("an administrator", &*of_admin, 0, Some(Subject::Admin)),
            ("an access key", &of_key, 43_199, Some(key)),
            ("at the end", &of_key, 43_200, None),
            ("with another subject", &forged, 0, None),
            ("with another end", &longer, 0, None),
            ("of a key that is gone", &other, 0, None),
            ("cut", &of_admin[..of_admin.len() - 1], 0, None),
            ("a link", &link, 0, None),
            ("a renamed link", &renamed, 0, None),
            ("without parts", prefix, 0, None),
            ("without a prefix", &of_admin[prefix.len()..], 0, None),
            ("empty", "", 0, None),
        ];
        for (case, token, now, subject) in cases {
            assert_eq!(
                verify(token, Kind::Session, now, secrets),
                subject,
                "{case}"
            );
        }
        let changed = verify(&of_admin, Kind::Session, 0, |_| Some(b"new"[..].into()));
        assert_eq!(changed, None);
        let exchanged = verify(&link, Kind::Link, 119, secrets);
        assert_eq!(exchanged, Some(Subject::Admin));
        assert_eq!(verify(&link, Kind::Link, 120, secrets), None);
    }

    #[test]
    fn a_session_does_not_return_with_its_secret() {
        let key = |since| SigningKey {
            secret: b"one".into(),
            since,
        };
        let subject = Subject::Key("a".into());
        let is_valid =
            |token: &str, since| verify(token, Kind::Session, 0, |_| Some(key(since))).is_some();
        let [first, second] = [0, 7].map(|since| subject.issue(Kind::Session, &key(since), 0));
        assert!(is_valid(&first, 0) && !is_valid(&first, 7));
        // The record that the key was removed at revision 7 is dropped after a day, and `since`
        // then returns to 0. The token must stay valid.
        assert!(is_valid(&second, 7) && is_valid(&second, 0) && !is_valid(&second, 8));
        assert!(!is_valid(&second.replace(".7_", ".8_"), 8));
    }
}
