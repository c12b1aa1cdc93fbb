//! A shortcut for the compiler's proofs of `Send` and `Sync`.
//!
//! To prove these traits for a plan, the compiler visits every type that the plan contains, which takes seconds. It
//! repeats the proof in every crate, and in every `#[async_trait]` method that can reach a plan.

/// Declares a struct that implements `Send` and `Sync` explicitly, so that its fields are checked only once.
macro_rules! thread_safe {
    (
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident {
            $($(#[$field_attribute:meta])* $field_visibility:vis $field:ident: $kind:ty,)*
        }
    ) => {
        $(#[$attribute])*
        $visibility struct $name {
            $($(#[$field_attribute])* $field_visibility $field: $kind,)*
        }

        #[allow(unsafe_code)]
        const _: () = {
            const fn require<T: Send + Sync>() {}
            $(require::<$kind>();)*
            // SAFETY: the calls above compile only if every field is `Send`, which is the compiler's own rule.
            unsafe impl Send for $name {}
            // SAFETY: the calls above compile only if every field is `Sync`.
            unsafe impl Sync for $name {}
        };
    };
}

pub(crate) use thread_safe;
