//! Numbered optional fields, by which a record can grow without a new variant.
//!
//! A struct that `optional_fields!` declares is encoded as a list of the fields that are present,
//! each after its number. A field's number is its position in the declaration, from 0. For example,
//! a struct that has only its third field, with the value 7, takes the bytes `1 2 7`. An absent
//! field takes no space, so a new field at the end changes the bytes of no existing record.
//!
//! A reader refuses an unknown number, because it would drop that field when it writes the record
//! again. So a new field needs a new [level](crate::level).

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::CodecError;

/// Declares a struct of optional fields. Each line has the form `Name => field: Type`, where `Name`
/// stands for the field in JSON. Fields are only added at the end, and never removed or changed.
macro_rules! optional_fields {
    (
        $(#[$attribute:meta])*
        pub struct $name:ident {
            $($(#[$doc:meta])* $variant:ident => $field:ident: $type:ty,)+
        }
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct $name {
            $($(#[$doc])* pub $field: Option<$type>,)+
        }

        const _: () = {
            use serde::de::{Error, SeqAccess, Visitor};
            use serde::ser::SerializeSeq;
            use serde::{Deserialize, Deserializer, Serialize, Serializer};

            #[derive(Serialize)]
            enum BorrowedField<'a> {
                $($variant(&'a $type),)+
            }

            #[derive(Deserialize)]
            enum Field {
                $($variant($type),)+
            }

            impl Serialize for $name {
                fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                    let fields = [$(self.$field.as_ref().map(BorrowedField::$variant),)+];
                    let present = fields.iter().flatten();
                    let mut list = serializer.serialize_seq(Some(present.clone().count()))?;
                    for field in present {
                        list.serialize_element(field)?;
                    }
                    list.end()
                }
            }

            struct FieldsVisitor;

            impl<'de> Deserialize<'de> for $name {
                fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                    deserializer.deserialize_seq(FieldsVisitor)
                }
            }

            impl<'de> Visitor<'de> for FieldsVisitor {
                type Value = $name;

                fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                    f.write_str("a list of optional fields")
                }

                fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<$name, A::Error> {
                    let mut record = $name::default();
                    while let Some(field) = list.next_element::<Field>()? {
                        match field {
                            $(Field::$variant(value) => {
                                if record.$field.replace(value).is_some() {
                                    return Err(Error::duplicate_field(stringify!($field)));
                                }
                            })+
                        }
                    }
                    Ok(record)
                }
            }
        };
    };
}

pub(crate) use optional_fields;

/// Appends optional fields to an encoded row. If none is present, the row keeps the bytes that
/// releases without optional fields have written.
pub(crate) fn append<T: Serialize + Default + PartialEq>(fields: &T, row: Vec<u8>) -> Vec<u8> {
    if *fields == T::default() {
        return row;
    }
    // Postcard only fails for lists without a known length.
    postcard::to_extend(fields, row).unwrap_or_else(|error| panic!("fields always encode: {error}"))
}

/// Decodes the bytes that follow the fixed fields of a row.
pub(crate) fn decode<T: DeserializeOwned + Default>(rest: &[u8]) -> Result<T, CodecError> {
    if rest.is_empty() {
        return Ok(T::default());
    }
    match postcard::take_from_bytes(rest) {
        Ok((fields, [])) => Ok(fields),
        Ok((_, rest)) => Err(CodecError::followed_by(rest)),
        Err(error) => Err(CodecError::Damaged(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    optional_fields! {
        /// A record as one release declares it.
        pub struct Earlier {
            /// The first field.
            Size => size: u32,
            /// The second field.
            Label => label: String,
        }
    }

    optional_fields! {
        /// The same record in the next release.
        pub struct Later {
            /// The first field.
            Size => size: u32,
            /// The second field.
            Label => label: String,
            /// The new field.
            Count => count: u8,
        }
    }

    #[test]
    fn a_new_field_changes_no_existing_record() {
        let earlier = Earlier {
            size: None,
            label: Some("a".into()),
        };
        let later = Later {
            label: Some("a".into()),
            ..Later::default()
        };
        let bytes = append(&earlier, Vec::new());
        assert_eq!(bytes, [1, 1, 1, b'a']);
        assert_eq!(append(&later, Vec::new()), bytes);
        assert_eq!(decode(&bytes), Ok(later));
    }

    #[test]
    fn absent_fields_take_no_space() {
        assert_eq!(append(&Later::default(), vec![9]), [9]);
        assert_eq!(decode(&[]), Ok(Later::default()));
    }

    #[test]
    fn unknown_repeated_and_incomplete_fields_are_refused() {
        assert_eq!(decode::<Later>(&[1, 2, 7]).unwrap().count, Some(7));
        for bytes in [&[1, 2, 7][..], &[2, 0, 1, 0, 1], &[1, 0], &[1, 0, 1, 0]] {
            assert!(decode::<Earlier>(bytes).is_err(), "{bytes:?}");
        }
    }
}
