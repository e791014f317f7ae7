//! The tokens of sessions and links: who has signed in, and until when.
//!
//! A token is signed with the secret that its owner has used to sign in. All gateways know these
//! secrets, so a session works on each of them, and none has to remember it. If the secret changes
//! or is removed, its sessions end.
//!
//! Browsers remember the addresses of all pages. So `kvfs ui` does not print a session, but a
//! *link*, for which the page gets a session. It is valid for two minutes.
//!
//! Example: `kvfs-session.admin.1790000000.5f3a…`.

use domain::id::hex;
use domain::sigv4::hmac;
use subtle::ConstantTimeEq;

/// What a token is for. Its name is the beginning of the token, so that nobody mistakes it for the
/// admin token, and programs that search files for secrets can find it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    /// It stands for the secret of a person in all requests.
    Session,
    /// It can only be exchanged for a session.
    Link,
}

impl Kind {
    /// Returns the beginning of its tokens.
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Session => "kvfs-session.",
            Self::Link => "kvfs-link.",
        }
    }

    fn valid_s(self) -> u64 {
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
    /// Somebody with the access key of this id.
    Key(String),
    /// A person with temporary credentials, from single sign-on.
    Temporary { id: String, token: String },
}

impl Subject {
    fn text(&self) -> String {
        match self {
            Self::Admin => "admin".into(),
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

    /// Returns a new token. `secret` is that of the subject.
    pub fn issue(&self, kind: Kind, secret: &[u8], now_s: u64) -> String {
        let text = format!(
            "{}{}.{}",
            kind.prefix(),
            self.text(),
            now_s + kind.valid_s()
        );
        format!("{text}.{}", sign(secret, &text))
    }
}

/// Returns the subject of a valid token. `secret_of` returns the secret of a subject, if it still
/// has one.
pub(crate) fn verify(
    token: &str,
    kind: Kind,
    now_s: u64,
    secret_of: impl Fn(&Subject) -> Option<Vec<u8>>,
) -> Option<Subject> {
    let (text, signature) = token.rsplit_once('.')?;
    // The id of an access key can contain dots.
    let (subject, end) = text.strip_prefix(kind.prefix())?.rsplit_once('.')?;
    let (subject, end) = (Subject::parse(subject)?, end.parse::<u64>().ok()?);
    let expected = sign(&secret_of(&subject)?, text);
    let is_valid = bool::from(expected.as_bytes().ct_eq(signature.as_bytes())) && now_s < end;
    is_valid.then_some(subject)
}

/// Signs the text of a token. No other text that is signed with these secrets begins like it.
fn sign(secret: &[u8], text: &str) -> String {
    hex(&hmac(secret, text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_belong_to_their_subject_and_end() {
        let key = Subject::Key("a.b".into());
        let issue = |subject: &Subject, secret: &[u8]| subject.issue(Kind::Session, secret, 0);
        let (of_admin, of_key) = (issue(&Subject::Admin, b"one"), issue(&key, b"two"));
        let link = Subject::Admin.issue(Kind::Link, b"one", 0);
        let renamed = link.replace("kvfs-link", "kvfs-session");
        let secrets = |subject: &Subject| match subject {
            Subject::Admin => Some(b"one".to_vec()),
            Subject::Key(id) => (id == "a.b").then(|| b"two".to_vec()),
            Subject::Temporary { .. } => None,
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
        let changed = verify(&of_admin, Kind::Session, 0, |_| Some(b"new".to_vec()));
        assert_eq!(changed, None);
        let exchanged = verify(&link, Kind::Link, 119, secrets);
        assert_eq!(exchanged, Some(Subject::Admin));
        assert_eq!(verify(&link, Kind::Link, 120, secrets), None);
    }
}
