//! The `rows!` macro, which declares attributes, and the traits that connect them to the fields of the model.

use super::attribute::Attribute;
use super::setting::Setting;

/// The source of a [`Model`]'s values. It looks up the row by the element being read, because different elements, such
/// as `<vm>` and `<service>`, fill the same model.
pub(super) trait Settings {
    /// The attribute; none if it is missing or invalid.
    fn setting<T: Setting>(&mut self, name: &str) -> Option<T>;
}

/// A part of the model whose fields have rows.
pub(super) trait Model {
    /// The rows, in the order of reading.
    const ROWS: &[Attribute];

    /// Reads an attribute into the field that its row names. The field is unchanged if the attribute is missing or
    /// invalid.
    fn read(&mut self, name: &str, values: &mut impl Settings);

    /// Reads all rows that name a field.
    fn read_all(&mut self, values: &mut impl Settings) {
        Self::ROWS.iter().for_each(|row| self.read(row.name, values));
    }
}

/// Makes the rows of a [`Model`] and its `Default`, or a constant with rows that name no field. [`super::rows`] shows
/// the form.
macro_rules! rows {
    (const $table:ident { $($(#[doc = $help:literal])+ $name:literal $($flag:ident $(($when:expr))?)*: $kind:expr;)+ }) => {
        pub(super) const $table: &[Attribute] = &[$(rows!(@row $name, $kind, [$($help)+], [$($flag $(($when))?)*], ())),+];
    };
    ($model:ident {
        $($(#[doc = $help:literal])+ $name:literal $($flag:ident $(($when:expr))?)*: $kind:expr $(=> $field:ident $(= $default:expr)?)?;)+
    } $(other fields { $($other:ident $(= $start:expr)?),+ })?) => {
        impl Default for $model {
            fn default() -> Self {
                Self { $($($field: rows!(@default $($default)?),)?)+ $($($other: rows!(@default $($start)?)),+)? }
            }
        }

        impl Model for $model {
            const ROWS: &[Attribute] =
                &[$(rows!(@row $name, $kind, [$($help)+], [$($flag $(($when))?)*], ($(Self::default().$field)?))),+];

            #[allow(unused_variables, reason = "no row may name a field")]
            fn read(&mut self, name: &str, values: &mut impl Settings) {
                $($(if name == $name && let Some(value) = values.setting(name) {
                    self.$field = value;
                })?)+
            }
        }
    };
    (@row $name:literal, $kind:expr, [$($help:literal)+], [$($flag:ident $(($when:expr))?)*], $default:expr) => {{
        #[allow(unused_mut, reason = "most rows have no flag")]
        let mut row = Attribute {
            name: $name,
            help: concat!($($help),+),
            required: false,
            new: false,
            inherited: false,
            condition: |_| true,
            kind: $kind,
            #[cfg(test)]
            default: || serde_json::json!($default),
        };
        $(row.$flag = true; $(row.condition = $when;)?)*
        row
    }};
    (@default) => { Default::default() };
    (@default $default:expr) => { $default };
}
pub(super) use rows;
