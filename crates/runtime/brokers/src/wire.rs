//! Reads the big-endian fields that both protocols consist of.
//!
//! A length or a count from a broker never decides the size of an allocation. Strings are slices of
//! the frame, and arrays are read element by element until the frame ends.

/// The bytes are not what the protocol allows at this place.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Malformed;

/// The unread rest of a frame.
pub(crate) struct Fields<'a>(pub &'a [u8]);

impl<'a> Fields<'a> {
    pub fn take(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        self.0.split_off(..count).ok_or(Malformed)
    }

    pub fn u8(&mut self) -> Result<u8, Malformed> {
        self.fixed().map(u8::from_be_bytes)
    }

    pub fn u16(&mut self) -> Result<u16, Malformed> {
        self.fixed().map(u16::from_be_bytes)
    }

    pub fn u32(&mut self) -> Result<u32, Malformed> {
        self.fixed().map(u32::from_be_bytes)
    }

    pub fn u64(&mut self) -> Result<u64, Malformed> {
        self.fixed().map(u64::from_be_bytes)
    }

    /// Reads a string with a length of one byte, as AMQP has it.
    pub fn short(&mut self) -> Result<&'a [u8], Malformed> {
        let length = self.u8()?;
        self.take(length.into())
    }

    /// Reads a string with a length of two bytes, as Kafka has it. Null counts as empty.
    pub fn string(&mut self) -> Result<&'a [u8], Malformed> {
        match self.u16()? {
            u16::MAX => Ok(&[]),
            length => self.take(length.into()),
        }
    }

    /// Reads a string with a length of four bytes.
    pub fn long(&mut self) -> Result<&'a [u8], Malformed> {
        let length = self.u32()?;
        self.take(length as usize)
    }

    fn fixed<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        self.take(N)?.try_into().map_err(|_| Malformed)
    }
}

/// Writes the fields of a frame. The callers keep each string short enough for its length.
#[derive(Default)]
pub(crate) struct Builder(pub Vec<u8>);

impl Builder {
    pub fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    pub fn u8(self, value: u8) -> Self {
        self.raw(&[value])
    }

    pub fn u16(self, value: u16) -> Self {
        self.raw(&value.to_be_bytes())
    }

    pub fn u32(self, value: u32) -> Self {
        self.raw(&value.to_be_bytes())
    }

    pub fn u64(self, value: u64) -> Self {
        self.raw(&value.to_be_bytes())
    }

    /// See [`Fields::short`].
    pub fn short(self, text: &str) -> Self {
        debug_assert!(u8::try_from(text.len()).is_ok());
        self.u8(text.len() as u8).raw(text.as_bytes())
    }

    /// See [`Fields::string`].
    pub fn string(self, text: &str) -> Self {
        debug_assert!(i16::try_from(text.len()).is_ok());
        self.u16(text.len() as u16).raw(text.as_bytes())
    }

    /// See [`Fields::long`].
    pub fn long(self, bytes: &[u8]) -> Self {
        self.u32(bytes.len() as u32).raw(bytes)
    }
}
