//! The properties of the check of a signed URL.

use domain::urlkey::UrlKeyError::{
    self, BadExp, Expired, Mismatch, MissingExp, MissingSig, UnknownKid,
};
use domain::urlkey::{Presented, UrlKey, sign, verify};

use crate::property::{Checked, Property, case, ensure, note};

pub const PROPERTIES: &[Property] = &[
    Property {
        name: "a link works up to its last second, and no longer",
        reason: "A link cannot be taken back. Its expiry is all that ends it.",
        check: expires,
    },
    Property {
        name: "a link that was changed is refused",
        reason: "Whoever has a link can edit it. The whole signature must fit the whole request.",
        check: changes_are_refused,
    },
    Property {
        name: "a link works as long as the store has its key",
        reason: "A new key must not break old links. Removing a leaked key must.",
        check: keys_rotate,
    },
    Property {
        name: "the error is the first one that applies",
        reason: "Clients get this text, and programs depend on it.",
        check: errors_have_an_order,
    },
];

/// The use of a link that key `v1` has signed for `GET /photo` until second 100.
struct Request {
    keys: &'static [&'static str],
    method: &'static str,
    path: &'static str,
    sig: Option<String>,
    exp: Option<&'static str>,
    kid: Option<&'static str>,
    now: i64,
}

fn expires() -> Checked {
    expect(Ok(()), |request| request.now = 99)?;
    expect(Ok(()), |request| request.now = 100)?;
    expect(Err(Expired), |request| request.now = 101)
}

fn changes_are_refused() -> Checked {
    expect(Err(Mismatch), |request| request.method = "DELETE")?;
    expect(Err(Mismatch), |request| request.path = "/diary")?;
    expect(Err(Mismatch), |request| request.exp = Some("999"))?;

    let good = signature();
    let shorter = (1..good.len()).map(|length| good[..length].to_string());
    let edited = (0..good.len()).map(|at| {
        let digit = if &good[at..=at] == "0" { 1 } else { 0 };
        format!("{}{digit}{}", &good[..at], &good[at + 1..])
    });
    let odd = [format!("{good}0"), good.to_uppercase(), "ü".repeat(32)];
    for sig in shorter.chain(edited).chain(odd) {
        expect(Err(Mismatch), |request| request.sig = Some(sig))?;
    }
    Ok(())
}

fn keys_rotate() -> Checked {
    #[rustfmt::skip]
    let cases: [(&[&str], _, _); 8] = [
        (&["v2", "v1"], Some("v1"), Ok(())),
        (&["v2", "v1"], None,       Ok(())),
        (&["v1", "v2"], None,       Ok(())),
        (&["v2", "v1"], Some("v2"), Err(Mismatch)),
        (&["v2"],       Some("v1"), Err(UnknownKid)),
        (&["v1"],       Some(""),   Err(UnknownKid)),
        (&["v2"],       None,       Err(Mismatch)),
        (&[],           None,       Err(Mismatch)),
    ];
    for (keys, kid, expected) in cases {
        expect(expected, |request| {
            (request.keys, request.kid) = (keys, kid)
        })?;
    }
    Ok(())
}

fn errors_have_an_order() -> Checked {
    #[rustfmt::skip]
    let cases = [
        (None,      None,         MissingSig),
        (Some(""),  Some("100"),  MissingSig),
        (Some("0"), None,         MissingExp),
        (Some("0"), Some(""),     MissingExp),
        (Some("0"), Some("soon"), BadExp),
        (Some("0"), Some("99999999999999999999"), BadExp),
        (Some("0"), Some("-1"),   Expired),
        (Some("0"), Some("100"),  UnknownKid),
    ];
    for (sig, exp, error) in cases {
        let sig = sig.map(String::from);
        expect(Err(error), |request| {
            (request.sig, request.exp, request.kid) = (sig, exp, Some("v9"))
        })?;
    }
    Ok(())
}

fn signature() -> String {
    sign(&secret("v1"), "GET", b"/photo", 100)
}

fn secret(kid: &str) -> Vec<u8> {
    format!("the secret of key {kid}").into()
}

/// Changes a valid request, and verifies it.
fn expect(expected: Result<(), UrlKeyError>, change: impl FnOnce(&mut Request)) -> Checked {
    let mut request = Request {
        keys: &["v1"],
        method: "GET",
        path: "/photo",
        sig: Some(signature()),
        exp: Some("100"),
        kid: Some("v1"),
        now: 50,
    };
    change(&mut request);
    let Request {
        keys,
        method,
        path,
        sig,
        exp,
        kid,
        now,
    } = request;
    let sig = sig.as_deref();

    let query = [("kid", kid), ("exp", exp), ("sig", sig)].into_iter();
    let query: Vec<_> = query
        .filter_map(|(name, value)| Some(format!("{name}={}", value?)))
        .collect();
    case(format!(
        "It is second {now}, and the store has the keys {keys:?}."
    ));
    note(format!(
        "signed: GET /photo?kid=v1&exp=100&sig={}",
        signature()
    ));
    note(format!("sent:   {method} {path}?{}", query.join("&")));

    let key = |kid: &&str| UrlKey {
        kid: kid.to_string(),
        secret: secret(kid),
        primary: *kid == keys[0],
        created_ms: 0,
    };
    let keys: Vec<_> = keys.iter().map(key).collect();
    let found = verify(
        &keys,
        method,
        path.as_bytes(),
        &Presented { sig, exp, kid },
        now,
    );
    ensure!(
        found == expected,
        "Expected {expected:?}, but got {found:?}."
    );
    Ok(())
}
