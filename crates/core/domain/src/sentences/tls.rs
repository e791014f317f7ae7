//! The causes of failed TLS handshakes. A failed connection becomes an error of the admin API, and
//! the servers of all releases exchange those errors as text.

/// A failed handshake that the user of a command can correct.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsProblem {
    /// No trusted certificate authority has signed the server's certificate.
    UnknownCa,
    /// The same for a service outside of the store. The message already names the remedy.
    UnknownOutsideCa,
    /// The server responds without TLS.
    NoTls,
}

impl TlsProblem {
    /// Returns the problem that the message of an error reports.
    pub fn parse_reported(message: &str) -> Option<Self> {
        let mut all = [Self::UnknownCa, Self::UnknownOutsideCa, Self::NoTls].into_iter();
        all.find(|problem| message.contains(problem.phrase()))
    }

    /// Returns the words that the message of this problem must contain.
    pub fn phrase(self) -> &'static str {
        match self {
            Self::UnknownCa => "it is self-signed, or another CA has signed it",
            Self::UnknownOutsideCa => "no trusted CA has signed it",
            Self::NoTls => "it does not speak TLS",
        }
    }
}
