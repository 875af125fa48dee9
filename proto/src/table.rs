//! Enums whose variants have fixed words or numbers.

/// Declares an enum with a value beside each variant, the method that returns this value, and the list `ALL`.
macro_rules! table {
    (
        $(#[$meta:meta])* pub enum $name:ident { $($(#[$variant_meta:meta])* $variant:ident => $value:expr,)+ }
        $(#[$method_meta:meta])* $visibility:vis fn $method:ident(self) -> $type:ty;
    ) => {
        $(#[$meta])*
        pub enum $name { $($(#[$variant_meta])* $variant,)+ }

        impl $name {
            /// All variants, in the order of their declaration.
            pub const ALL: [Self; [$($name::$variant),+].len()] = [$(Self::$variant),+];

            $(#[$method_meta])*
            #[must_use]
            $visibility fn $method(self) -> $type {
                match self { $(Self::$variant => $value,)+ }
            }
        }
    };
}

pub(crate) use table;
